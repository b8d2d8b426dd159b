//! Appends entries with unique payloads. About half of the entries are idempotent, and are sent again until
//! their outcome is known; the rest are sent once. Some go to all streams in one transaction.

use rand::Rng;
use rivermark_oracle::Operation;
use rivermark_oracle::operation::Idempotence;

use super::running::Actor;
use super::streams::STREAMS;
use crate::client::CallResult;
use crate::transaction::TRANSACTION_EVERY;

/// After this many attempts, the outcome stays unknown.
const SENDS_MAX: u32 = 20;

pub fn act(actor: &mut Actor) {
    let number = actor.iterations.to_string();
    let producer = format!("producer-{}", actor.number);
    let payload = format!("{}-{number}", actor.number);
    if actor.iterations.is_multiple_of(TRANSACTION_EVERY) {
        return actor.client.transact(&actor.key, STREAMS, &payload);
    }
    let idempotence = actor.random.random_bool(0.5).then_some(Idempotence { producer, number });
    let sends = if idempotence.is_some() { SENDS_MAX } else { 1 };
    for _ in 0..sends {
        let add = Operation::Xadd {
            key: actor.key.clone(),
            payload: payload.clone(),
            idempotence: idempotence.clone(),
            max_len: None,
        };
        match actor.client.call(add) {
            CallResult::Unknown | CallResult::Unsent => {}
            CallResult::Reply(_) | CallResult::Refused(_) => return,
        }
    }
}
