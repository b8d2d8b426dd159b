//! Advice on the number of shards, and that of `doctor` on throughput. The cluster never reshards by itself, because more shards on the same CPUs are slower.

use std::collections::BTreeMap;

use rivermark_inspect::status::{ClusterStatus, Finding, Kind, ShardStatus};
use rivermark_output::human;
use rivermark_wire::peer::{NodeStatus, Workload};

/// A node that uses this much of its CPU limit is CPU-bound.
const CPU_BOUND_PERCENT: u64 = 80;
/// With fewer writes, something else keeps the node busy.
const WRITES_PER_SECOND_MIN: u64 = 100;
/// Fewer take a small share of even one connection's time.
const AVOIDABLE_WAITS_PER_SECOND_MIN: u64 = 20;
/// With more writes for each wait between shards, the waits are a small part of the load.
const WRITES_PER_WAIT_MAX: u64 = 20;
/// One shard applies its writes on one thread, which can take several times as many.
const ONE_SHARD_WRITES_PER_SECOND_MAX: u64 = 100_000;

pub(super) fn hints(status: &ClusterStatus, workloads: &[&Workload]) -> Vec<Finding> {
    // Shards and leaders are about to change.
    if status.goal.is_some() {
        return Vec::new();
    }
    let hot = status.nodes.iter().filter_map(|node| hot_slot(node, &status.shards, workloads));
    let layout = idle_node(status, workloads).or_else(|| many_shards(status, workloads));
    let mut hints: Vec<Finding> = layout.into_iter().chain(hot).collect();
    if hints.is_empty() {
        hints.extend(saturated_shards(workloads));
    }
    hints.extend(ordered_pipelines(workloads));
    hints
}

/// For a shard that no change of the layout would help.
fn saturated_shards<'a>(workloads: &'a [&Workload]) -> impl Iterator<Item = Finding> + 'a {
    let saturated = workloads.iter().flat_map(|of| of.saturated_shards.iter().map(|shard| (of.node, *shard)));
    saturated.map(|(node, shard)| {
        let what = format!("shard {shard} applies writes or runs scripts nearly all the time, and more cores cannot speed that up");
        let advice = "look for slow commands and scripts with SLOWLOG GET. To use more shards, give the keys that a script or a \
            transaction uses together one hash tag, and run `rivermark cluster reshard`";
        Finding::new(Kind::ShardSaturated, what, advice).on(node).of(shard)
    })
}

/// The hint about a node that stores nothing for lack of shards. It needs no workloads, so the status has it too.
pub(super) fn empty_node(status: &ClusterStatus) -> Option<Finding> {
    if status.goal.is_some() {
        return None;
    }
    let stores_nothing = |node: &&NodeStatus| !stream_shards(status).any(|shard| has_replica(shard, node));
    let empty = status.nodes.iter().filter(|node| !node.is_draining && !node.is_dead).find(stores_nothing)?;
    few_shards(status, &format!("node {} stores no streams", empty.id))
}

/// The hint about a CPU that more shards would put to work.
fn idle_node(status: &ClusterStatus, workloads: &[&Workload]) -> Option<Finding> {
    // A command that needs several slots on one shard would fail after a split.
    if workloads.iter().any(|of| of.colocation.is_some()) || empty_node(status).is_some() {
        return None;
    }
    let nodes = || status.nodes.iter().filter(|node| !node.is_draining);
    let busy = nodes().find(|node| {
        is_cpu_bound(node, workloads)
            && led_writes(node, workloads) >= WRITES_PER_SECOND_MIN
            && hot_slot(node, &status.shards, workloads).is_none()
    })?;
    let idle = nodes().find(|node| {
        node.reachable
            && !is_cpu_bound(node, workloads)
            && !stream_shards(status).any(|shard| node.leads.contains(&shard.id))
    })?;
    few_shards(status, &format!("node {} is CPU-bound while node {} leads no streams", busy.id, idle.id))
}

/// `None` if each node could have a shard already.
fn few_shards(status: &ClusterStatus, reason: &str) -> Option<Finding> {
    let count = status.nodes.iter().filter(|node| !node.is_draining).count();
    let shards = status.slot_owners();
    let what = format!("there are fewer shards ({shards}) than nodes ({count}), and {reason}");
    let advice = format!(
        "if your scripts, pipelines and transactions each keep to one stream or hash tag, run `rivermark cluster reshard {count}`"
    );
    (1..count).contains(&shards).then(|| Finding::new(Kind::FewShards, what, advice))
}

/// The cluster pays for crossing shards, and needs them neither for its disks nor for its rate.
fn many_shards(status: &ClusterStatus, workloads: &[&Workload]) -> Option<Finding> {
    let waits: u64 = workloads.iter().map(|of| of.cross_shard_waits_per_second).sum();
    let writes: u64 = workloads.iter().flat_map(|of| &of.shards).map(|load| load.writes_per_second).sum();
    let pays = waits >= AVOIDABLE_WAITS_PER_SECOND_MIN && writes <= waits * WRITES_PER_WAIT_MAX;
    let is_everywhere = |shard| status.nodes.iter().all(|node| node.is_draining || has_replica(shard, node));
    let needs_shards = writes > ONE_SHARD_WRITES_PER_SECOND_MAX || !stream_shards(status).all(is_everywhere);
    if status.slot_owners() <= 1 || !pays || needs_shards {
        return None;
    }
    let what = format!(
        "pipelines and transactions wait for one shard after another {} times per second, and every node stores all streams anyway",
        human::count(waits)
    );
    Some(Finding::new(
        Kind::ManyShards,
        what,
        "one shard would spare them these waits: run `rivermark cluster reshard 1`",
    ))
}

fn stream_shards(status: &ClusterStatus) -> impl Iterator<Item = &ShardStatus> {
    status.shards.iter().filter(|shard| !shard.slots.is_empty())
}

fn has_replica(shard: &ShardStatus, node: &NodeStatus) -> bool {
    shard.replicas.iter().any(|replica| replica.node == node.id)
}

/// A shard uses only a few cores, so a large machine may be bound although most of it is idle.
fn is_cpu_bound(node: &NodeStatus, workloads: &[&Workload]) -> bool {
    if workloads.iter().any(|of| of.node == node.id && !of.saturated_shards.is_empty()) {
        return true;
    }
    let Some(usage) = node.usage else { return false };
    usage
        .cpu_limit_millicores
        .is_some_and(|limit| usage.cpu_millicores * 100 >= limit.saturating_mul(CPU_BOUND_PERCENT))
}

fn led_writes(node: &NodeStatus, workloads: &[&Workload]) -> u64 {
    let led = workloads.iter().flat_map(|of| &of.shards).filter(|load| node.leads.contains(&load.shard));
    led.map(|load| load.writes_per_second).sum()
}

fn ordered_pipelines(workloads: &[&Workload]) -> Option<Finding> {
    let waits: u64 = workloads.iter().map(|of| of.avoidable_waits_per_second).sum();
    let what = format!(
        "pipelines with EXPIRE or XTRIM wait for another shard {} times per second",
        human::count(waits)
    );
    let advice = "if those need not be ordered with commands for other streams, run `CONFIG SET pipeline-order relaxed`";
    (waits >= AVOIDABLE_WAITS_PER_SECOND_MIN).then(|| Finding::new(Kind::OrderedPipelines, what, advice))
}

fn hot_slot(node: &NodeStatus, shards: &[ShardStatus], workloads: &[&Workload]) -> Option<Finding> {
    if !is_cpu_bound(node, workloads) {
        return None;
    }
    // A slot counts only where it is its shard's busiest, so its share is never overestimated.

    let mut by_slot = BTreeMap::<(u32, u32), u64>::new();
    for load in workloads.iter().flat_map(|of| &of.shards).filter(|load| node.leads.contains(&load.shard)) {
        *by_slot.entry((load.shard, load.busiest_slot)).or_default() += load.busiest_slot_writes_per_second;
    }
    let ((shard, slot), writes) = by_slot.into_iter().max_by_key(|(_, writes)| *writes)?;
    let total = led_writes(node, workloads);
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
    Some(Finding::new(Kind::HotSlot, what, advice).on(node.id).of(shard))
}

#[cfg(test)]
mod tests {
    use rivermark_wire::peer::ShardLoad;

    use super::*;
    use crate::health::checks::tests::status;
    use rivermark_inspect::status::GoalStatus;
    use rivermark_wire::peer::NodeUsage;

    /// Three nodes that hold all shards. Node 1 leads them.
    fn with_shards(count: u32) -> ClusterStatus {
        let mut status = status();
        let shard = |id: u32| ShardStatus { id, slots: format!("{id}0-{id}9"), ..status.shards[0].clone() };
        status.shards = (1..=count).map(shard).collect();
        for node in &mut status.nodes {
            node.leads.clear();
        }
        status.nodes[0].leads = (1..=count).collect();
        status
    }

    fn load(writes_per_second: u64, cross_shard_waits_per_second: u64) -> Workload {
        let shards = vec![ShardLoad { shard: 1, writes_per_second, ..ShardLoad::default() }];
        Workload { shards, cross_shard_waits_per_second, ..Workload::default() }
    }

    fn advice(status: &ClusterStatus, workload: &Workload) -> String {
        empty_node(status)
            .into_iter()
            .chain(hints(status, &[workload]))
            .map(|hint| hint.what + ": " + &hint.advice)
            .collect()
    }

    #[test]
    fn more_shards_are_advised_only_with_a_reason() {
        let mut status = with_shards(1);
        assert_eq!(advice(&status, &load(5000, 0)), "");

        status.nodes[0].usage =
            Some(NodeUsage { cpu_millicores: 900, cpu_limit_millicores: Some(1000), ..NodeUsage::default() });
        let text = advice(&status, &load(5000, 0));
        assert!(
            text.contains("node 1 is CPU-bound while node 2 leads no") && text.contains("reshard 3"),
            "{text}"
        );
        assert_eq!(advice(&status, &load(99, 0)), "", "something else keeps the node busy");
        assert_eq!(advice(&status, &Workload { colocation: Some(Default::default()), ..load(5000, 0) }), "");

        status.shards[0].replicas.pop();
        assert!(advice(&status, &load(0, 0)).contains("node 3 stores no streams"));
        assert_eq!(
            advice(&ClusterStatus { goal: Some(GoalStatus::default()), ..status.clone() }, &load(0, 0)),
            ""
        );
        status.nodes[2].is_draining = true;
        assert_eq!(advice(&status, &load(0, 0)), "");
    }

    #[test]
    fn a_saturated_shard_is_noticed_on_a_machine_that_is_mostly_idle() {
        let mut status = with_shards(1);
        status.nodes[0].usage = Some(NodeUsage {
            cpu_millicores: 3000,
            cpu_limit_millicores: Some(32_000),
            ..NodeUsage::default()
        });
        assert_eq!(advice(&status, &load(5000, 0)), "");
        let saturated = Workload { node: 1, saturated_shards: vec![1], ..load(5000, 0) };
        assert!(advice(&status, &saturated).contains("node 1 is CPU-bound while node 2 leads no"));
        let text = advice(&status, &Workload { colocation: Some(Default::default()), ..saturated });
        assert!(text.contains("shard 1 applies writes or runs scripts nearly all the time"), "{text}");
    }

    #[test]
    fn one_shard_is_advised_to_a_cluster_that_pays_for_more_and_does_not_need_them() {
        let mut status = with_shards(3);
        assert!(advice(&status, &load(400, 20)).contains("reshard 1"));
        for (writes, waits) in [(100, 19), (401, 20), (100_001, 50_000)] {
            assert_eq!(advice(&status, &load(writes, waits)), "", "{writes} writes, {waits} waits");
        }
        assert_eq!(advice(&with_shards(1), &load(400, 20)), "");
        status.shards[0].replicas.pop();
        assert_eq!(advice(&status, &load(400, 20)), "", "the shards divide the data");
    }

    #[test]
    fn a_slot_is_hot_with_over_half_the_writes_of_a_cpu_bound_leader() {
        // Each load comes from another node: the shard, its writes, its busiest slot, and the writes of that.
        let advise = |cpu_millicores, slots: &str, loads: &[(u32, u64, u32, u64)]| {
            let mut status = status();
            (status.nodes[0].leads, status.shards[0].slots) = (vec![1, 2], slots.to_owned());
            status.nodes[0].usage = Some(NodeUsage {
                memory_resident_bytes: 0,
                memory_retained_bytes: 0,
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
