//! The values in a shard's status, and the finding if one of them keeps dead letters from their stream.

use std::collections::BTreeMap;

use rivermark_inspect::status::{Finding, Kind, Message, ValueTotals, WaitingDeadLetters};
use rivermark_output::{human, printable};
use rivermark_wire::peer as wire;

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
        Some(WaitingDeadLetters {
            database: *database,
            key: printable(name),
            raw_key: name.clone(),
            count: waiting.count,
        })
    };
    replica.waiting_dead_letters.iter().filter_map(of_key).collect()
}

pub(super) fn finding(waiting: &WaitingDeadLetters) -> Finding {
    let WaitingDeadLetters { database, key, count, .. } = waiting;
    let place = if *database == 0 { String::new() } else { format!(" in database {database}") };
    let what = Message::from("the key ").and(Message::naming(waiting.name(), key)).and(format!(
        "{place} is a DEADLETTER but holds a value; dead letters that wait for it: {}",
        human::count(*count)
    ));
    let advice = "stop the program that writes that key, and rename or delete the key. Then they arrive";
    Finding::new(Kind::DeadLettersWaiting, what, advice)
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
