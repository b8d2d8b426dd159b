//! Health checks: derives the cluster's health and findings from the status of its nodes.

pub(crate) mod clients;
pub mod copies;
pub(super) mod credentials;
mod goal;
pub(crate) mod goal_files;
pub(crate) mod leaders;
mod limits;
pub(crate) mod pins;
mod redundancy;
pub(crate) mod refusals;
mod replicas;
mod stalls;
mod time;
pub(crate) mod zones;

use std::collections::BTreeSet;

use rivermark_cluster::Topology;
use rivermark_inspect::status::{
    ClusterStatus, Finding, HISTORY_DAMAGED, Health, Kind, Message, Name, ReplicaReport, ShardStatus,
};
use rivermark_output::human;
use rivermark_output::shell::quote;
use rivermark_types::{ShardId, versions};
use rivermark_wire::peer::{LostFile, NodeStatus, OtherCluster};

pub use self::redundancy::is_membership_settled;

pub fn check_health(status: &ClusterStatus) -> (Health, Vec<Finding>) {
    let mut findings: Vec<Finding> = status.nodes.iter().flat_map(|node| check_node(status, node)).collect();
    findings.extend(status.nodes.iter().flat_map(|node| pressure_findings(status, node.id)));
    findings.extend(status.routers.iter().flat_map(|router| router.findings.clone()));
    findings.extend(status.has_unfinished_restore.then(|| unfinished_restore(status)));
    findings.extend(status.standby.iter().flat_map(super::standby::findings));
    // A site that has become a standby cannot be archived until it is promoted again.
    findings.extend(
        status.archive.iter().filter(|_| status.standby.is_none()).flat_map(super::archive::findings),
    );
    findings.extend(status.nodes.iter().filter_map(|node| refused_writes(node, &status.shards)));
    findings.extend(redundancy::check_links(status));
    let versions: BTreeSet<&str> =
        status.nodes.iter().filter(|node| node.reachable).map(|node| node.version.as_str()).collect();
    if versions.len() > 1 {
        findings.push(Finding::new(
            Kind::Versions,
            format!("nodes run different versions: {}", Vec::from_iter(versions).join(", ")),
            "finish the upgrade",
        ));
    }
    // If a new shard does not form, its goal is blocked.
    let active = || status.shards.iter().filter(|shard| shard.state.is_active());
    findings.extend(active().flat_map(check_shard));
    findings.extend(active().filter_map(|shard| copies::check_shard(status, shard)));
    findings.extend(status.shards.iter().filter_map(copies::check_retired));
    findings.extend(active().filter_map(time::check_shard));
    findings.extend(zones::check(status));
    findings.retain(|finding| !goal::explains(status, finding));
    findings.extend(goal::check(status));
    let has = |kind| findings.iter().any(|finding| finding.kind == kind);
    let lacks_leader = status.shards.is_empty() || active().any(|shard| shard.leader.is_none());
    let is_down = lacks_leader || has(Kind::ShardStalled.name());
    let refuses_writes = has(Kind::WritesRefused.name());
    findings.retain(|finding| !refusals::is_explained(finding, status, is_down, refuses_writes));
    let health = match () {
        () if is_down => Health::Down,
        () if findings.is_empty() => Health::Healthy,
        () => Health::Degraded,
    };
    (health, findings)
}

/// The reasons why a node should avoid leadership.
pub fn pressure_findings(status: &ClusterStatus, id: u64) -> Vec<Finding> {
    let own = status.nodes.iter().find(|node| node.id == id).and_then(|node| node.vitals);
    let others: Vec<_> =
        status.nodes.iter().filter(|node| node.id != id).filter_map(|node| node.vitals).collect();
    own.map_or_else(Vec::new, |own| super::pressure::findings(&own, id, &others))
}

/// The hint for a cluster whose operator has not finished the upgrade.
pub(crate) fn unfinished_upgrade(topology: &Topology) -> Option<Finding> {
    if topology.version() >= versions::PROTOCOL_VERSION {
        return None;
    }
    let what = "the cluster still has the version of an earlier release";
    let advice = "once all nodes and routers are upgraded, run `rivermark cluster finish-upgrade`. \
        After that, nodes cannot go back to an earlier release";
    topology.cluster_id().map(|_| Finding::new(Kind::UpgradeUnfinished, what, advice))
}

fn unfinished_restore(status: &ClusterStatus) -> Finding {
    let (restore, place) = match status.standby {
        Some(_) => ("a restore into the standby's source", " at the source"),
        None => ("a restore", ""),
    };
    let what = format!("{restore} is unfinished, so streams may be missing or incomplete");
    let advice = format!(
        "if `rivermark restore` is no longer running, run the same command again to resume it, or abandon it{place} with \
         `rivermark restore --abandon`"
    );
    Finding::new(Kind::RestoreUnfinished, what, advice)
}

/// The writes that are refused because of this node's memory or disk. A shortage of either comes first, because raising
/// `maxmemory` would make it worse.
fn refused_writes(node: &NodeStatus, shards: &[ShardStatus]) -> Option<Finding> {
    let id = node.id;
    let lacks_memory = node.vitals.is_some_and(|vitals| vitals.lacks_memory);
    let is_short = lacks_memory || node.storage.is_some_and(|storage| storage.is_disk_short);
    let refuses = |shard: &&ShardStatus| {
        if is_short {
            shard.id != ShardId::METADATA.get() && shard.replicas.iter().any(|replica| replica.node == id)
        } else {
            shard.is_full && shard.leader == Some(id)
        }
    };
    let refusing: Vec<String> = shards
        .iter()
        .filter(|shard| shard.state.is_active())
        .filter(refuses)
        .map(|shard| shard.id.to_string())
        .collect();
    let effect = match &refusing[..] {
        [] if is_short || node.exceeds_maxmemory => "it refuses writes from its clients".to_owned(),
        [] => return None,
        [shard] => format!("shard {shard} refuses writes"),
        shards => format!("shards {} refuse writes", shards.join(", ")),
    };
    let (cause, remedy) = if lacks_memory {
        ("is low on memory", "give its machine or container more memory".to_owned())
    } else if is_short {
        ("has a nearly full disk", disk_remedy(node))
    } else {
        ("has reached maxmemory", "raise `maxmemory` on every node".to_owned())
    };
    let value_bytes = shards.iter().flat_map(|shard| shard.values.values()).map(|totals| totals.bytes).sum();
    let advice = format!("{}, or {remedy}", super::values::what_to_delete(value_bytes));
    let mut what = Message::from(format!("node {id} {cause}, so {effect}"));
    if !node.largest_data.is_empty() {
        what = what.and(": ").and(super::sharing::mark_prefix(&node.largest_data));
    }
    Some(Finding::new(Kind::WritesRefused, what, advice).on(id))
}

fn disk_remedy(node: &NodeStatus) -> String {
    const MIB: u64 = 1 << 20;
    let storage = node.storage.unwrap_or_default();
    // Earlier releases do not report it.
    if storage.disk_missing_bytes == 0 {
        return "enlarge the disk, or raise `maxdisk` if it is set".to_owned();
    }
    let missing = storage.disk_missing_bytes.div_ceil(MIB);
    let snapshot = human::bytes(storage.next_snapshot_bytes);
    format!(
        "enlarge the disk, or raise `maxdisk` if it is set, by {missing} MiB. Its next snapshot takes {snapshot}"
    )
}

fn check_node(status: &ClusterStatus, node: &NodeStatus) -> Vec<Finding> {
    let id = node.id;
    if !node.reachable {
        return vec![copies::unreachable(status, node)];
    }
    let mut findings = Vec::from_iter(stalls::check_disk(node));
    findings.extend(time::check_clock(status, node));
    for other in &node.detours {
        let what = format!("node {id} reaches node {other} only through a relay");
        let advice = "check the network between the two nodes: the direct connection is down in at least one direction";
        findings.push(Finding::new(Kind::Detour, what, advice));
    }
    if node.is_draining {
        let advice = format!(
            "put it back into service with `rivermark cluster undrain {id}`, or remove it with `rivermark cluster \
             remove-node {id}`"
        );
        let what = format!("node {id} is drained and accepts no new replicas");
        findings.push(Finding::new(Kind::Drained, what, advice));
    }
    if node.is_stopping {
        let what = format!("node {id} is shutting down");
        findings.push(Finding::new(Kind::NodeStopping, what, "restart it before you stop another node"));
    }
    findings.extend(node.findings.iter().cloned().map(Finding::from));
    findings.extend(node.lost_files.iter().map(|file| lost_writes(id, file)));
    findings.extend(node.other_clusters.iter().map(|other| cluster_conflict(id, other)));
    findings.into_iter().map(|finding| finding.on(id)).collect()
}

fn cluster_conflict(node: u64, OtherCluster { id, addresses }: &OtherCluster) -> Finding {
    let what =
        format!("node {node} is also a member of cluster {id}, whose nodes run at {}", addresses.join(", "));
    let advice = "find out which cluster has your data, and back up both. If it is the other one, start this node with a new, empty \
        data-dir, and it joins that cluster. Otherwise stop those nodes, or remove this node from their cluster";
    Finding::new(Kind::ClusterConflict, what, advice)
}

fn lost_writes(node: u64, LostFile { shard, path }: &LostFile) -> Finding {
    let path = quote(path);
    let what = format!("shard {shard} has lost acknowledged writes, which node {node} has saved in {path}");
    let advice = format!(
        "the shard was recovered, or a data directory was restored from a copy. On node {node}, `rivermark lost-writes {path}` prints \
         the writes. Resend the ones you need, then move the file away to clear this finding"
    );
    Finding::new(Kind::WritesLost, what, advice).of(*shard)
}

fn check_shard(shard: &ShardStatus) -> Vec<Finding> {
    let mut findings = Vec::from_iter(shard.leader.is_none().then(|| copies::no_leader(shard)));
    let check_replica = |replica: &ReplicaReport| {
        stalls::check_replica(shard, replica)
            .or_else(|| Some(replicas::check(shard.id, replica)?.on(replica.node)))
    };
    findings.extend(shard.replicas.iter().filter_map(check_replica));
    // Their nodes delete them as soon as the move is over, so only a failure or a stall means anything.
    let failing =
        shard.outgoing.iter().filter(|replica| !replica.failure.is_empty() || replica.stall.is_some());
    findings.extend(failing.filter_map(check_replica));
    if findings.is_empty() {
        findings.extend(redundancy::check_shard(shard));
    }
    let damaged = shard.replicas.iter().filter(|replica| replica.failure_kind == HISTORY_DAMAGED);
    findings.extend(damaged.map(|ReplicaReport { node, failure, advice, .. }| {
        let place = Message::from(format!("shard {} on node {node}: ", shard.id));
        Finding::new(Kind::HistoryDamaged, place.and(Message::naming(Name::AnyKey, failure)), advice)
            .on(*node)
    }));
    findings.extend(shard.waiting_dead_letters.iter().map(super::values::finding));
    findings.into_iter().map(|finding| finding.of(shard.id)).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use rivermark_inspect::status::ShardState;
    use rivermark_wire::peer::ResourcePressure;
    use rivermark_wire::peer::StorageStatus;

    /// A healthy cluster of three nodes.
    pub(crate) fn status() -> ClusterStatus {
        let node = |id| {
            serde_json::json!({
                "id": id, "resp_address": "", "rpc_address": "", "http_address": "", "reachable": true,
                "version": "1", "uptime_ms": 1, "clients": 0, "leads": []
            })
        };
        let replica = |node, role| {
            serde_json::json!({
                "node": node, "role": role, "last_log": 9, "committed": 9, "applied": 9, "snapshot": 0,
                "log_bytes": 0, "lag": 0
            })
        };
        let replicas = [replica(1, "leader"), replica(2, "follower"), replica(3, "follower")];
        let shard = serde_json::json!({ "id": 1, "slots": "", "leader": 1, "term": 1, "replicas": replicas });
        let status = serde_json::json!({
            "cluster_id": "", "epoch": 1, "healthy": true, "nodes": [node(1), node(2), node(3)], "shards": [shard]
        });
        serde_json::from_value(status).expect("the format of earlier releases")
    }

    type Fault = fn(&mut ClusterStatus);

    #[test]
    fn refused_writes_are_reported_on_the_node_that_causes_them() {
        let cases: [(&[&str], Fault); 7] = [
            (&[], |_| {}),
            // As with a leader of an earlier release, which reports nothing itself.
            (&["node 1 has reached maxmemory, so shard 2 refuses writes"], |status| {
                status.shards[2].is_full = true
            }),
            (&["node 1 has reached maxmemory, so shards 1, 2 refuse writes"], |status| {
                status.nodes[0].exceeds_maxmemory = true;
                for shard in &mut status.shards[1..] {
                    shard.is_full = true;
                }
            }),
            (&["node 2 has reached maxmemory, so it refuses writes from its clients"], |status| {
                status.nodes[1].exceeds_maxmemory = true;
            }),
            (&["node 3 is low on memory, so shards 1, 2 refuse writes"], |status| {
                status.nodes[2].exceeds_maxmemory = true;
                status.nodes[2].vitals =
                    Some(ResourcePressure { lacks_memory: true, ..ResourcePressure::default() });
            }),
            (&["node 2 has a nearly full disk, so shards 1, 2 refuse writes"], |status| {
                status.nodes[1].storage =
                    Some(StorageStatus { is_disk_short: true, ..StorageStatus::default() });
            }),
            (&["node 3 is low on memory, so shard 2 refuses writes"], |status| {
                status.shards[1].replicas.pop();
                status.nodes[2].vitals =
                    Some(ResourcePressure { lacks_memory: true, ..ResourcePressure::default() });
            }),
        ];
        for (expected, inject) in cases {
            let mut status = status();
            status.shards = (0..3).map(|id| ShardStatus { id, ..status.shards[0].clone() }).collect();
            inject(&mut status);
            let findings =
                check_health(&status).1.into_iter().filter(|finding| finding.kind == "writes-refused");
            assert_eq!(findings.map(|finding| finding.what).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn only_an_active_shard_needs_its_replicas_and_a_leader() {
        for (state, expected) in [
            (ShardState::Forming, Health::Healthy),
            (ShardState::Retired, Health::Healthy),
            (ShardState::Active, Health::Down),
        ] {
            let mut status = status();
            let mut shard = ShardStatus { id: 2, leader: None, state, ..status.shards[0].clone() };
            for replica in &mut shard.replicas {
                replica.role = "missing".to_owned();
            }
            status.shards.push(shard);
            assert_eq!(check_health(&status).0, expected, "{state:?}");
        }
    }

    #[test]
    fn damaged_history_hides_no_other_finding_of_its_replica() {
        let mut status = status();
        let replica = &mut status.shards[0].replicas[1];
        replica.failure = "entries 1-1 to 2-1".to_owned();
        replica.failure_kind = HISTORY_DAMAGED.to_owned();
        let kinds = |status: &ClusterStatus| -> Vec<String> {
            check_health(status).1.into_iter().map(|finding| finding.kind).collect()
        };
        assert_eq!(kinds(&status), ["history-damaged"]);
        status.shards[0].replicas[1].lag = Some(5_000);
        assert_eq!(kinds(&status), ["replica-behind", "history-damaged"]);
    }

    #[test]
    fn a_cluster_is_healthy_only_without_findings() {
        assert_eq!(check_health(&status()), (Health::Healthy, Vec::new()));
        let cases: [(&str, Health, Fault); 16] = [
            ("the disk of node 2 hangs: a sync of /f does not return", Health::Degraded, |status| {
                status.nodes[1].disk_stall = Some("a sync of /f".to_owned());
            }),
            ("node 1 is also a member of cluster 7, whose nodes run at a:1", Health::Degraded, |status| {
                status.nodes[0]
                    .other_clusters
                    .push(OtherCluster { id: "7".to_owned(), addresses: vec!["a:1".to_owned()] });
            }),
            ("node 2 is unreachable", Health::Degraded, |status| status.nodes[1].reachable = false),
            ("nodes run different versions: 1, 2", Health::Degraded, |status| {
                status.nodes[1].version = "2".to_owned()
            }),
            ("node 2 is shutting down", Health::Degraded, |status| status.nodes[1].is_stopping = true),
            (
                "shard 1 has lost acknowledged writes, which node 3 has saved in /f",
                Health::Degraded,
                |status| {
                    status.nodes[2].lost_files.push(LostFile { shard: 1, path: "/f".to_owned() });
                },
            ),
            ("node 3 is drained", Health::Degraded, |status| status.nodes[2].is_draining = true),
            ("the clock of node 1 is 600.0 s behind", Health::Degraded, |status| {
                status.nodes[0].clock_ahead_ms = -600_000;
            }),
            ("node 1 reaches node 3 only through a relay", Health::Degraded, |status| {
                status.nodes[0].detours = vec![3];
            }),
            ("shard 1 on node 3 is still a learner, 7 log entries remaining", Health::Degraded, |status| {
                let replica = &mut status.shards[0].replicas[2];
                replica.role = "learner".to_owned();
                replica.lag = Some(7);
            }),
            ("shard 1 on node 2 is behind, 5000 log entries remaining", Health::Degraded, |status| {
                status.shards[0].replicas[1].lag = Some(5_000);
            }),
            (
                "shard 1 on node 2 is behind, 3 log entries remaining, 30 MB: 15 s at 2.0 MB/s",
                Health::Degraded,
                |status| {
                    let replica = &mut status.shards[0].replicas[1];
                    replica.lags = true;
                    replica.lag = Some(3);
                    replica.missing_bytes = Some(30_000_000);
                    replica.bytes_per_second = Some(2_000_000);
                },
            ),
            (
                "shard 1 on node 2 is behind, 3 log entries remaining, 500 kB, and it is not catching up",
                Health::Degraded,
                |status| {
                    let replica = &mut status.shards[0].replicas[1];
                    replica.lags = true;
                    replica.lag = Some(3);
                    replica.missing_bytes = Some(500_000);
                    replica.bytes_per_second = Some(0);
                },
            ),
            ("shard 1 on node 2: corrupt", Health::Degraded, |status| {
                status.shards[0].replicas[1].failure = "corrupt".to_owned();
            }),
            ("a restore is unfinished", Health::Degraded, |status| status.has_unfinished_restore = true),
            ("shard 1 has no leader", Health::Down, |status| status.shards[0].leader = None),
        ];
        for (what, health, inject) in cases {
            let mut status = status();
            inject(&mut status);
            let (actual, findings) = check_health(&status);
            assert_eq!((actual, findings.len()), (health, 1), "{what}: {findings:?}");
            assert!(findings[0].what.starts_with(what), "{findings:?}");
            assert!(!findings[0].kind.is_empty() && !findings[0].advice.is_empty(), "{findings:?}");
        }
    }
}
