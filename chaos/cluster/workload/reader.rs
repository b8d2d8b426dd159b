//! Reads a stream with bounded reads: its length, its newest entries, and the entries after a known one.

use rand::Rng;
use rivermark_oracle::Operation;
use rivermark_oracle::operation::{ReadFrom, Reply, Wait};
use rivermark_types::EntryId;

use super::running::Actor;
use crate::client::CallResult;

/// The most entries that a read returns: a read's size must not grow with the stream.
const COUNT_MAX: usize = 20;

/// Reads the newest entries, then reads once more in one of four ways.
pub fn act(actor: &mut Actor) {
    let (key, count) = (actor.key.clone(), actor.random.random_range(1..=COUNT_MAX));
    let newest =
        Operation::Xrevrange { key: key.clone(), start: EntryId::MIN, end: EntryId::MAX, count: Some(count) };
    let CallResult::Reply(Reply::Entries { entries }) = actor.client.call(newest) else { return };
    let (Some(last), Some(first)) = (entries.first(), entries.last()) else { return };
    let (first, last, count) = (first.id, last.id, Some(COUNT_MAX));
    let next = match actor.random.random_range(0..4) {
        0 => Operation::Xlen { key },
        1 => Operation::Xrange { key, start: first, end: EntryId::MAX, count },
        2 => Operation::Xrange { key, start: first, end: last, count },
        _ => Operation::Xread { key, from: ReadFrom::After(last), count, wait: Wait::Block },
    };
    actor.client.call(next);
}
