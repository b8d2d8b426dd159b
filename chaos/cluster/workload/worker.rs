//! A group consumer: it reads new entries, acks most of them, and claims those that other consumers left pending.

use std::time::Duration;

use anyhow::{Result, bail};
use rand::Rng;
use rivermark_oracle::Operation;
use rivermark_oracle::operation::{Acknowledgement, ClaimForm, Delivery, GroupFrom, Reply, Wait};
use rivermark_types::EntryId;

use super::running::Actor;
use super::streams::GROUP;
use crate::client::{CallResult, Client};

const COUNT_MAX: usize = 20;
/// Entries that are idle for this long are claimed. A live worker has acked its entries by then.
const IDLE: Duration = Duration::from_secs(2);
const DRAIN_COUNT: usize = 100;
/// Draining fails after this many attempts without a reply.
const DRAIN_FAILURES_MAX: u32 = 100;

/// Reads or claims entries, and acks them.
pub fn act(actor: &mut Actor) {
    let consumer = format!("worker-{}", actor.number);
    let (key, count) = (actor.key.clone(), actor.random.random_range(1..=COUNT_MAX));
    let take = if actor.random.random_ratio(1, 8) {
        Operation::Xautoclaim {
            key,
            group: GROUP.to_owned(),
            consumer,
            min_idle_ms: u64::try_from(IDLE.as_millis()).expect("seconds"),
            start: EntryId::MIN,
            count,
            form: ClaimForm::Entries,
        }
    } else {
        let wait = if actor.random.random_bool(0.3) { Wait::Block } else { Wait::No };
        read_new(&actor.key, consumer, count, wait)
    };
    let taken = match actor.client.call(take) {
        CallResult::Reply(Reply::Deliveries { entries } | Reply::Claimed { entries, .. }) => entries,
        _ => return,
    };
    if !taken.is_empty() && actor.random.random_bool(0.9) {
        actor.client.call(ack(&actor.key, &taken));
    }
}

/// Reads and acks the group's new entries until there are none left. Returns how many there were.
pub fn drain(client: &mut Client, key: &str) -> Result<usize> {
    let (mut drained, mut failures) = (0, 0);
    loop {
        match client.call(read_new(key, "drain".to_owned(), DRAIN_COUNT, Wait::No)) {
            CallResult::Reply(Reply::Deliveries { entries }) if entries.is_empty() => return Ok(drained),
            CallResult::Reply(Reply::Deliveries { entries }) => {
                drained += entries.len();
                client.call(ack(key, &entries));
            }
            other => {
                failures += 1;
                if failures == DRAIN_FAILURES_MAX {
                    bail!("draining {key}: {other:?}");
                }
            }
        }
    }
}

fn read_new(key: &str, consumer: String, count: usize, wait: Wait) -> Operation {
    Operation::Xreadgroup {
        key: key.to_owned(),
        group: GROUP.to_owned(),
        consumer,
        from: GroupFrom::New,
        count: Some(count),
        wait,
        acknowledgement: Acknowledgement::Expected,
    }
}

fn ack(key: &str, taken: &[Delivery]) -> Operation {
    let ids = taken.iter().map(|delivery| delivery.id).collect();
    Operation::Xack { key: key.to_owned(), group: GROUP.to_owned(), ids }
}
