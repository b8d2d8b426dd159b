//! Holds back the outcomes of commands that have published, until the leader has sent their messages. Whatever their client publishes
//! next then comes later. Only that client waits, and not the others whose commands share a part with it.

use std::sync::Arc;

use rivermark_commands::{Outcome, Query};

use super::replica_reads::ReplicaReads;
use super::submitted::{Unavailable, WaitForMessages};

pub(super) fn waiter(reads: Arc<ReplicaReads>) -> WaitForMessages {
    Box::new(|outcomes| Box::pin(wait(reads, outcomes)))
}

/// The numbers of the messages that the outcomes wait for, in order.
fn numbers_in(outcomes: &[Outcome]) -> Vec<u64> {
    let mut numbers = Vec::new();
    for outcome in outcomes {
        match outcome {
            Outcome::Published(number) => numbers.push(*number),
            Outcome::Script(script) => numbers.extend(script.report.last_message),
            Outcome::Transaction(steps) => numbers.extend(numbers_in(steps)),
            _ => {}
        }
    }
    numbers
}

/// Replaces the number of each PUBLISH by its receivers.
///
/// # Errors
/// No leader could send the messages in time. The commands are applied, and the messages may still arrive.
async fn wait(reads: Arc<ReplicaReads>, mut outcomes: Vec<Outcome>) -> Result<Vec<Outcome>, Unavailable> {
    let numbers = numbers_in(&outcomes);
    if numbers.is_empty() {
        return Ok(outcomes);
    }
    let answer = reads.forward([Query::Published(numbers)].into()).await;
    let Ok(Some(Outcome::Integers(receivers))) = answer.map(|mut answers| answers.pop()) else {
        return Err(Unavailable::OutcomeUnknown);
    };
    insert(&mut outcomes, &mut receivers.into_iter());
    Ok(outcomes)
}

fn insert(outcomes: &mut [Outcome], receivers: &mut dyn Iterator<Item = i64>) {
    for outcome in outcomes {
        match outcome {
            Outcome::Published(_) => *outcome = Outcome::Integer(receivers.next().unwrap_or(0)),
            Outcome::Script(script) if script.report.last_message.is_some() => _ = receivers.next(),
            Outcome::Transaction(steps) => insert(steps, receivers),
            _ => {}
        }
    }
}
