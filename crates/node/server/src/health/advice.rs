//! The advice of `doctor` on throughput. The cluster never reshards by itself, because more shards on the same CPUs are slower.

use std::collections::BTreeMap;

use rivermark_output::human;
use rivermark_wire::peer::Workload;

use crate::health::Finding;
use crate::health::status::{ClusterStatus, NodeStatus, ShardStatus};

/// A node that uses this much of its CPU limit is CPU-bound.
const CPU_BOUND_PERCENT: u64 = 80;
/// With fewer writes, something else keeps the node busy.
const WRITES_PER_SECOND_MIN: u64 = 100;
/// Fewer take a small share of even one connection's time.
const AVOIDABLE_WAITS_PER_SECOND_MIN: u64 = 20;

pub(super) fn hints(status: &ClusterStatus, workloads: &[&Workload]) -> Vec<Finding> {
    // Shards and leaders are about to change.
    if status.goal.is_some() {
        return Vec::new();
    }
    let hot = status.nodes.iter().filter_map(|node| hot_slot(node, &status.shards, workloads));
    few_shards(status).into_iter().chain(hot).chain(ordered_pipelines(workloads)).collect()
}

fn few_shards(status: &ClusterStatus) -> Option<Finding> {
    let nodes = status.nodes.iter().filter(|node| !node.is_draining).count();
    let shards = status.slot_owners();
    let what =
        format!("there are fewer shards ({shards}) than nodes ({nodes}), so some nodes lead no streams");
    let advice = format!("have one shard for each node: run `rivermark cluster reshard {nodes}`");
    (shards < nodes).then(|| Finding::new("few-shards", what, advice))
}

fn ordered_pipelines(workloads: &[&Workload]) -> Option<Finding> {
    let waits: u64 = workloads.iter().map(|of| of.avoidable_waits_per_second).sum();
    let what = format!(
        "pipelines with EXPIRE or XTRIM wait for another shard {} times per second",
        human::count(waits)
    );
    let advice = "if those need not be ordered with commands for other streams, run `CONFIG SET pipeline-order relaxed`";
    (waits >= AVOIDABLE_WAITS_PER_SECOND_MIN).then(|| Finding::new("ordered-pipelines", what, advice))
}

fn hot_slot(node: &NodeStatus, shards: &[ShardStatus], workloads: &[&Workload]) -> Option<Finding> {
    let usage = node.usage?;
    if usage.cpu_millicores * 100 < usage.cpu_limit_millicores?.saturating_mul(CPU_BOUND_PERCENT) {
        return None;
    }
    // A slot counts only where it is its shard's busiest, so its share is never overestimated.
    let (mut total, mut by_slot) = (0, BTreeMap::<(u32, u32), u64>::new());
    for load in workloads.iter().flat_map(|of| &of.shards).filter(|load| node.leads.contains(&load.shard)) {
        total += load.writes_per_second;
        *by_slot.entry((load.shard, load.busiest_slot)).or_default() += load.busiest_slot_writes_per_second;
    }
    let ((shard, slot), writes) = by_slot.into_iter().max_by_key(|(_, writes)| *writes)?;
    if total < WRITES_PER_SECOND_MIN || writes * 2 <= total {
        return None;
    }
    let what = format!(
        "node {} is CPU-bound, and slot {slot} of shard {shard} gets {}% of the {} writes per second that it leads",
        node.id,
        writes * 100 / total,
        human::count(total)
    );
    let is_alone = shards.iter().any(|known| known.id == shard && known.slots == slot.to_string());
    let advice = if is_alone {
        "the slot already has its own shard: spread its load over several streams with different hash tags"
    } else {
        "find its stream with `rivermark top` and CLUSTER KEYSLOT, and give it its own shard with `rivermark cluster isolate KEY`"
    };
    Some(Finding::new("hot-slot", what, advice).on(node.id).of(shard))
}

#[cfg(test)]
mod tests {
    use rivermark_wire::peer::ShardLoad;

    use super::*;
    use crate::health::checks::tests::status;
    use crate::health::status::GoalStatus;
    use crate::health::usage::NodeUsage;

    #[test]
    fn fewer_shards_than_nodes_are_worth_a_hint() {
        let mut status = status();
        let shard = |id, slots: &str| ShardStatus { id, slots: slots.to_owned(), ..status.shards[0].clone() };
        status.shards = vec![shard(0, ""), shard(1, "0-9"), shard(2, "10-16383"), shard(3, "")];
        let [hint] = &hints(&status, &[])[..] else { panic!("one hint") };
        assert!(
            hint.what.contains("shards (2) than nodes (3)") && hint.advice.contains("reshard 3"),
            "{hint:?}"
        );
        assert_eq!(hints(&ClusterStatus { goal: Some(GoalStatus::default()), ..status.clone() }, &[]), []);
        status.nodes[0].is_draining = true;
        assert_eq!(hints(&status, &[]), []);
    }

    #[test]
    fn a_slot_is_hot_with_over_half_the_writes_of_a_cpu_bound_leader() {
        // Each load comes from another node: the shard, its writes, its busiest slot, and the writes of that.
        let advise = |cpu_millicores, slots: &str, loads: &[(u32, u64, u32, u64)]| {
            let mut status = status();
            (status.nodes[0].leads, status.shards[0].slots) = (vec![1, 2], slots.to_owned());
            status.nodes[0].usage = Some(NodeUsage {
                memory_resident_bytes: 0,
                memory_limit_bytes: None,
                stored_bytes: 0,
                maxmemory_bytes: None,
                cpu_millicores,
                cpu_limit_millicores: Some(2000),
            });
            let reported = loads.iter().map(|&(shard, writes_per_second, busiest_slot, writes)| {
                let load = ShardLoad {
                    shard,
                    writes_per_second,
                    busiest_slot,
                    busiest_slot_writes_per_second: writes,
                };
                Workload { shards: vec![load], ..Workload::default() }
            });
            let reported: Vec<Workload> = reported.collect();
            let hint = hot_slot(&status.nodes[0], &status.shards, &Vec::from_iter(&reported));
            hint.map(|hint| format!("{}: {}", hint.what, hint.advice)).unwrap_or_default()
        };
        let hot = [(1, 500, 7, 300), (1, 500, 7, 300), (3, 9000, 99, 10)];
        let text = advise(1600, "0-9", &hot);
        assert!(
            text.contains("slot 7 of shard 1 gets 60% of the 1,000 writes") && text.contains("isolate"),
            "{text}"
        );
        assert!(advise(1600, "7", &hot).contains("already has its own shard"));
        assert_eq!(advise(1599, "0-9", &hot), "", "it has CPU to spare");
        assert_eq!(advise(2000, "0-9", &[(1, 500, 7, 500), (2, 500, 20, 1)]), "", "half is not enough");
        assert_eq!(advise(2000, "0-9", &[(1, 500, 7, 400), (1, 500, 8, 400)]), "", "different slots");
        assert_eq!(advise(2000, "0-9", &[(1, 99, 7, 99)]), "", "hardly any writes");
    }
}
