//! Appends entries with unique payloads. About half of the entries are idempotent, and are sent again until
//! their outcome is known; the rest are sent once. Some go to all streams in one transaction.

use rand::Rng;
use rivermark_oracle::Operation;
use rivermark_oracle::operation::Idempotence;

use super::running::Turn;
use super::streams::STREAMS;
use crate::client::Answer;
use crate::transaction::TURNS_A_TRANSACTION;

/// After this many attempts, the outcome stays unknown.
const SENDS_MAX: u32 = 20;

pub fn act(turn: &mut Turn) {
    let number = turn.turns.to_string();
    let producer = format!("producer-{}", turn.number);
    let payload = format!("{}-{number}", turn.number);
    if turn.turns.is_multiple_of(TURNS_A_TRANSACTION) {
        return turn.client.transact(&turn.key, STREAMS, &payload);
    }
    let idempotence = turn.random.random_bool(0.5).then_some(Idempotence { producer, number });
    let sends = if idempotence.is_some() { SENDS_MAX } else { 1 };
    for _ in 0..sends {
        let add = Operation::Xadd {
            key: turn.key.clone(),
            payload: payload.clone(),
            idempotence: idempotence.clone(),
            max_len: None,
        };
        match turn.client.call(add) {
            Answer::Unknown | Answer::Unsent => {}
            Answer::Reply(_) | Answer::Refused(_) => return,
        }
    }
}
