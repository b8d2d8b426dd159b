//! Examines the cluster: collects the findings of the status, and compares the replicas of each shard.

use futures_util::future::join_all;
use rivermark_inspect::status::{Finding, Kind, Redactor, active_shards};
use rivermark_raft::Comparison;
use rivermark_server::cluster::handle::ClusterHandle;
use rivermark_types::LogIndex;
use serde::{Deserialize, Serialize};

use crate::health::advice;
use crate::health::monitor::HealthMonitor;
use crate::health::workload::workloads;

const CREDENTIAL_HINTS: [&str; 6] = [
    "ignored-password",
    "open-port",
    "passwords-differ",
    "password-overridden",
    "password-file-unusable",
    "password-file-suspicious",
];

/// The output of `GET /v1/doctor` and `rivermark doctor`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DoctorReport {
    /// Whether there are no findings.
    pub is_sound: bool,
    /// Whether two replicas of a shard differ, which must never happen.
    pub replicas_differ: bool,
    pub findings: Vec<Finding>,
    /// Suggested improvements that do not count as problems.
    #[serde(default)]
    pub hints: Vec<Finding>,
    /// Ordered by id.
    pub shards: Vec<ShardComparison>,
    /// Whether names of keys, channels or users were removed, because the reader may not see them.
    #[serde(default)]
    pub hides_names: bool,
}

impl DoctorReport {
    pub fn redact(&mut self, mut redactor: Redactor<'_>) {
        for finding in self.findings.iter_mut().chain(&mut self.hints) {
            redactor.finding(finding);
        }
        self.hides_names = redactor.has_hidden();
    }

    /// The kinds of its hints that are about mistakes in credentials.
    pub fn credential_hints(&self) -> Vec<&str> {
        let kinds = self.hints.iter().map(|hint| hint.kind.as_str());
        kinds.filter(|kind| CREDENTIAL_HINTS.contains(kind)).collect()
    }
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

pub async fn diagnose(cluster: &ClusterHandle, health_monitor: &HealthMonitor) -> DoctorReport {
    let topology = cluster.topology();
    let compared =
        join_all(active_shards(&topology).map(|shard| cluster.raft.compare_replicas(shard.id))).await;
    let (mut status, responses) = health_monitor.cluster_status_with_workloads().await;
    status.hints.extend(advice::hints(&status, &workloads(responses.iter())));
    let reported = responses.iter().map(|node| (node.id, node.ignored_password.clone()));
    let own = health_monitor.ignored_password().map(|warning| (cluster.id().get(), warning));
    let unprotected = own.into_iter().chain(reported).find(|(_, warning)| !warning.is_empty());
    let warnings = unprotected.map(ignored_password_hint).into_iter();
    let mut findings = status.findings;
    findings.extend(compared.iter().flat_map(check_comparison));
    if topology.cluster_id().is_none() {
        let what = "this node has not joined its cluster";
        findings.push(Finding::new(Kind::NotJoined, what, "check its log and initial-nodes"));
    }
    DoctorReport {
        is_sound: findings.is_empty(),
        replicas_differ: compared.iter().any(Comparison::differs),
        findings,
        hints: warnings.chain(status.hints).collect(),
        shards: compared.iter().map(shard_comparison).collect(),
        hides_names: false,
    }
}

fn ignored_password_hint((node, warning): (u64, String)) -> Finding {
    Finding::new(Kind::IgnoredPassword, format!("WARNING: node {node} requires no password"), warning)
}

fn check_comparison(comparison: &Comparison) -> Vec<Finding> {
    let shard = comparison.shard;
    let mut findings = Vec::new();
    if let Err(reason) = &comparison.index {
        let what = format!("the replicas of shard {shard} could not be compared ({reason})");
        findings.push(Finding::new(Kind::NotCompared, what, "run doctor again when the shard serves"));
    }
    if comparison.differs() {
        let what = format!("replicas of shard {shard} differ");
        let advice = "keep the data directories of all its nodes, and report this as a bug";
        findings.push(Finding::new(Kind::ReplicasDiffer, what, advice));
    }
    if comparison.index.is_ok() {
        for (node, digest) in &comparison.digests {
            if let Err(reason) = digest {
                let what = format!("shard {shard} on node {node} could not be compared ({reason})");
                findings.push(Finding::new(
                    Kind::NoDigest,
                    what,
                    "run doctor again when the node is reachable",
                ));
            }
        }
    }
    findings
}

fn shard_comparison(comparison: &Comparison) -> ShardComparison {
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
