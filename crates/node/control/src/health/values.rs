//! The values in a shard's status, and the finding if one of them keeps dead letters from their stream.

use std::collections::BTreeMap;

use rivermark_output::{human, printable};
use rivermark_wire::peer as wire;
use serde::{Deserialize, Serialize};

use crate::health::Finding;

/// The values of one type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValueTotals {
    pub keys: u64,
    /// As `maxmemory` counts them.
    pub bytes: u64,
}

/// Dead letters that were sent to a key which holds a value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingDeadLetters {
    pub database: u32,
    /// Escaped for printing.
    pub key: String,
    pub count: u64,
}

pub(super) fn totals(replica: &wire::ReplicaStatus) -> BTreeMap<String, ValueTotals> {
    replica
        .values
        .iter()
        .map(|it| (it.type_name.clone(), ValueTotals { keys: it.keys, bytes: it.bytes }))
        .collect()
}

pub(super) fn waiting_dead_letters(replica: &wire::ReplicaStatus) -> Vec<WaitingDeadLetters> {
    let of_key = |waiting: &wire::WaitingDeadLetters| {
        let wire::Key { database, name } = waiting.key.as_ref()?;
        Some(WaitingDeadLetters { database: *database, key: printable(name), count: waiting.count })
    };
    replica.waiting_dead_letters.iter().filter_map(of_key).collect()
}

impl WaitingDeadLetters {
    pub(super) fn finding(&self) -> Finding {
        let Self { database, key, count } = self;
        let place = if *database == 0 { String::new() } else { format!(" in database {database}") };
        let what = format!(
            "the key {key}{place} is a DEADLETTER but holds a value; dead letters that wait for it: {}",
            human::count(*count)
        );
        let advice = "stop the program that writes that key, and rename or delete the key. Then they arrive";
        Finding::new("dead-letters-waiting", what, advice)
    }
}

/// Advice for a cluster that is out of space.
pub(super) fn what_to_delete(value_bytes: u64) -> String {
    let streams = "trim or delete streams (`rivermark streams --sort bytes` lists the largest)";
    match value_bytes {
        0 => streams.to_owned(),
        bytes => format!(
            "delete values, which take {} (`rivermark keys --sort bytes` lists the largest keys), {streams}",
            human::bytes(bytes)
        ),
    }
}
