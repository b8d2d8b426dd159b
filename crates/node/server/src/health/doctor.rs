//! Examines the cluster: collects the findings of the status, and compares the replicas of each shard.

use futures_util::future::join_all;
use rivermark_raft::Comparison;
use rivermark_types::LogIndex;
use serde::{Deserialize, Serialize};

use crate::cluster::handle::ClusterView;
use crate::health::Finding;
use crate::health::monitor::Lookout;

/// What `GET /v1/doctor` and `rivermark doctor` show.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DoctorReport {
    /// Whether there are no findings.
    pub is_sound: bool,
    /// Whether two replicas of a shard differ, which must never happen.
    pub replicas_differ: bool,
    pub findings: Vec<Finding>,
    /// What could be improved, although nothing is wrong.
    #[serde(default)]
    pub hints: Vec<Finding>,
    /// Ordered by id.
    pub shards: Vec<ShardComparison>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardComparison {
    pub id: u32,
    /// The log entry up to which the replicas were compared.
    pub index: Option<u64>,
    pub replicas: Vec<ReplicaDigest>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaDigest {
    pub node: u64,
    /// 16 hexadecimal digits.
    pub digest: Option<String>,
    /// Why there is no digest. Empty if there is one.
    pub reason: String,
}

pub async fn examine(cluster: &ClusterView, lookout: &Lookout) -> DoctorReport {
    let topology = cluster.topology();
    let compared =
        join_all(topology.shards().keys().map(|shard| cluster.raft.compare_replicas(*shard))).await;
    let status = lookout.gather().await;
    let open: Vec<_> = status.nodes.iter().filter(|node| node.open_to_all).map(|node| node.id).collect();
    let mut findings = status.findings;
    findings.extend(compared.iter().flat_map(of_comparison));
    if topology.cluster_id().is_none() {
        let what = "this node has not joined its cluster";
        findings.push(Finding::new("not-joined", what, "look at its log and at initial-nodes"));
    }
    DoctorReport {
        is_sound: findings.is_empty(),
        replicas_differ: compared.iter().any(Comparison::differs),
        findings,
        hints: (!open.is_empty()).then(|| of_open_ports(&open)).into_iter().collect(),
        shards: compared.iter().map(shown).collect(),
    }
}

fn of_open_ports(nodes: &[u64]) -> Finding {
    let nodes: Vec<String> = nodes.iter().map(u64::to_string).collect();
    let what = format!("whoever reaches the RPC port of node {} can speak as a node", nodes.join(", "));
    let advice = "add the same line to the configuration of every node, `cluster-secret = \"…\"` with what `rivermark secret` \
                  prints, as docs/security.md says for a running cluster";
    Finding::new("open-port", what, advice)
}

fn of_comparison(comparison: &Comparison) -> Vec<Finding> {
    let shard = comparison.shard;
    let mut findings = Vec::new();
    if let Err(reason) = &comparison.index {
        let what = format!("the replicas of shard {shard} were not compared ({reason})");
        findings.push(Finding::new("not-compared", what, "it needs a leader for that"));
    }
    if comparison.differs() {
        let what = format!("replicas of shard {shard} differ");
        let advice = "keep the data folders of all its nodes, and report this as a defect";
        findings.push(Finding::new("replicas-differ", what, advice));
    }
    if comparison.index.is_ok() {
        for (node, digest) in &comparison.digests {
            if let Err(reason) = digest {
                let what = format!("shard {shard} on node {node} gave no digest ({reason})");
                findings.push(Finding::new("no-digest", what, "examine again once it answers"));
            }
        }
    }
    findings
}

fn shown(comparison: &Comparison) -> ShardComparison {
    let replicas = comparison.digests.iter().map(|(node, digest)| ReplicaDigest {
        node: node.get(),
        digest: digest.as_ref().ok().map(|digest| format!("{digest:016x}")),
        reason: digest.as_ref().err().cloned().unwrap_or_default(),
    });
    ShardComparison {
        id: comparison.shard.get(),
        index: comparison.index.as_ref().ok().copied().map(LogIndex::get),
        replicas: replicas.collect(),
    }
}
