//! Describes how shards and their slots have changed between two statuses. A migration may begin and end between them, so only the
//! owners of the slots are compared.

use std::collections::BTreeMap;

use rivermark_cluster::{SlotRange, SlotRanges, Topology};
use rivermark_inspect::status::{ClusterStatus, name_slots};

/// The slots of every shard, by its id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotLayout(BTreeMap<u32, SlotRanges>);

impl From<&Topology> for SlotLayout {
    fn from(topology: &Topology) -> Self {
        Self(topology.shards().values().map(|shard| (shard.id.get(), shard.slots.clone())).collect())
    }
}

impl From<&ClusterStatus> for SlotLayout {
    fn from(status: &ClusterStatus) -> Self {
        Self(status.shards.iter().map(|shard| (shard.id, parse_slots(&shard.slots))).collect())
    }
}

impl SlotLayout {
    /// One line for each shard that was created, each transfer of slots, and each shard that was retired.
    pub fn changes_to(&self, now: &Self) -> Vec<String> {
        let created = now.0.keys().filter(|id| !self.0.contains_key(id));
        let mut lines: Vec<String> = created.map(|id| format!("shard {id} was created")).collect();
        let changed = |of: &Self, other: &Self| -> Vec<(u32, SlotRanges)> {
            let differ = of.0.iter().filter(|(id, slots)| other.0.get(id) != Some(slots));
            differ.map(|(id, slots)| (*id, slots.clone())).collect()
        };
        let targets = changed(now, self);
        for (source, had) in changed(self, now) {
            for (target, has) in targets.iter().filter(|(target, _)| *target != source) {
                let moved = intersection(&had, has);
                if !moved.is_empty() {
                    let slots = name_slots(&moved.to_string());
                    lines.push(format!("{slots} migrated from shard {source} to shard {target}"));
                }
            }
            if !had.is_empty() && now.0.get(&source).is_none_or(SlotRanges::is_empty) {
                lines.push(format!("shard {source} was retired"));
            }
        }
        lines
    }
}

fn intersection(one: &SlotRanges, other: &SlotRanges) -> SlotRanges {
    let overlaps = |a: SlotRange| {
        let overlap = move |b: &SlotRange| SlotRange::new(a.first().max(b.first()), a.last().min(b.last()));
        other.as_slice().iter().filter_map(overlap)
    };
    one.as_slice().iter().copied().flat_map(overlaps).collect()
}

fn parse_slots(text: &str) -> SlotRanges {
    let range = |word: &str| {
        let (first, last) = word.split_once('-').unwrap_or((word, word));
        SlotRange::from_numbers(first.parse().ok()?, last.parse().ok()?)
    };
    text.split(' ').filter_map(range).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_follow_from_the_owners_of_the_slots() {
        let layout = |shards: &[(u32, &str)]| {
            SlotLayout(shards.iter().map(|(id, slots)| (*id, parse_slots(slots))).collect())
        };
        let before = layout(&[(0, ""), (1, "0-9"), (2, "10-19 30"), (3, "")]);
        let changes = |now: &[(u32, &str)]| before.changes_to(&layout(now)).join("; ");
        assert_eq!(changes(&[(0, ""), (1, "0-9"), (2, "10-19 30")]), "", "an empty shard is removed");
        assert_eq!(
            changes(&[(0, ""), (1, "0-4 6-9"), (2, "10-19 30"), (4, "5")]),
            "shard 4 was created; slot 5 migrated from shard 1 to shard 4"
        );
        let merged = "slots 10-14 migrated from shard 2 to shard 1; slots 15-19 30 migrated from shard 2 to shard 3; \
            shard 2 was retired";
        assert_eq!(changes(&[(0, ""), (1, "0-14"), (2, ""), (3, "15-19 30")]), merged);
        assert_eq!(changes(&[(0, ""), (1, "0-14"), (3, "15-19 30")]), merged);
    }
}
