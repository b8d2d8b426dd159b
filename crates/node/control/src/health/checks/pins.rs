//! Names the holders of clones that pin much of a node's disk or memory.

use std::collections::BTreeMap;

use rivermark_inspect::status::{Finding, Kind};
use rivermark_output::human;
use rivermark_raft::Holder;
use rivermark_types::NodeId;

const MIB: u64 = 1 << 20;

/// `pinned` has the bytes of each holder.
pub(crate) fn of_disk(node: NodeId, used: u64, pinned: &BTreeMap<Holder, u64>) -> Option<Finding> {
    let (holder, bytes) = pinned.iter().max_by_key(|(_, bytes)| **bytes)?;
    is_much(*bytes, used).then(|| {
        let what =
            format!("{holder} keeps {} of deleted entries on the disk of node {node}", human::bytes(*bytes));
        Finding::new(Kind::PinnedDisk, what, advice(*holder, "space"))
    })
}

/// Only the process as a whole shows what clones keep in memory, so `pinned` is that of all holders.
pub(crate) fn of_memory(
    node: NodeId,
    used: u64,
    pinned: u64,
    holders: impl FnOnce() -> Vec<Holder>,
) -> Option<Finding> {
    if !is_much(pinned, used) {
        return None;
    }
    let holders = holders();
    let names: Vec<String> = holders.iter().map(Holder::to_string).collect();
    let what = format!(
        "node {node} keeps about {} of deleted and overwritten data in memory for {}",
        human::bytes(pinned),
        names.join(" and ")
    );
    Some(Finding::new(Kind::PinnedMemory, what, advice(*holders.last()?, "memory")))
}

fn is_much(pinned: u64, used: u64) -> bool {
    pinned >= (used / 10).clamp(16 * MIB, 1024 * MIB)
}

fn advice(holder: Holder, resource: &str) -> String {
    let release = match holder {
        Holder::Archiver | Holder::ArchiverOrFollower => {
            "after two more points, so a shorter `--every` frees it sooner"
        }
        Holder::Follower => "after two more points, or a minute after the follower has stopped",
        Holder::Snapshot | Holder::Comparison | Holder::Transfer | Holder::Backup => "when that ends",
    };
    format!("the node takes this {resource} back as soon as it needs it. Otherwise it is freed {release}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_holder_is_named_if_it_pins_a_tenth() {
        let hint = |mib| {
            let pinned = [(Holder::Backup, MIB), (Holder::Archiver, mib * MIB)].into();
            of_disk(NodeId::new(2), 1000 * MIB, &pinned).map(|hint| hint.what)
        };
        assert_eq!(hint(99), None);
        assert!(
            hint(100).is_some_and(|what| what.starts_with("the archiver keeps") && what.ends_with("node 2"))
        );
    }
}
