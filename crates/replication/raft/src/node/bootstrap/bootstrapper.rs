//! Bootstraps a cluster: once, and only if no data can be lost by it.
//!
//! A node with an empty directory cannot know whether it is new or has lost everything. So a cluster is bootstrapped
//! only if every initial node has reported that it is empty, and no member of an existing cluster has called
//! ([`crate::node::bootstrap::discovery`]). The first initial node decides, and persists the ids of the reported directories
//! before it announces the decision. A node whose current directory is among them takes part. Any other node came
//! later, and joins the cluster like a new one. So one directory's votes and acknowledgements are never attributed to
//! another.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_types::{NodeId, ReplicaId, ShardId};

use crate::error::{FatalError, ReplicaError};
use crate::node::bootstrap::discovery::Discovery;
use crate::node::data_directory::DataDirectory;
use crate::node::options::InitialCluster;
use crate::node::peers::node_info::{NodeInfo, upgrade_required_error};
use crate::node::starter::ReplicaStarter;

const LISTENING: &str =
    "waiting in case members of an existing cluster contact this node (bootstrap-delay-ms)";

#[derive(Debug, PartialEq, Eq)]
enum Decision {
    /// Bootstrap the cluster with these directories.
    Bootstrap(Vec<u64>),
    /// Keep waiting, for these human-readable reasons.
    Wait(Vec<String>),
}

/// Decides whether a node with an empty directory takes part in bootstrapping a cluster. `veto` is a reason not to
/// start a bootstrap although all initial nodes are empty.
fn decide(
    own: NodeId,
    version: u32,
    directory: u64,
    initial: &BTreeSet<NodeId>,
    reported: &BTreeMap<NodeId, NodeInfo>,
    veto: Option<String>,
) -> Decision {
    if let Some(decided_by) = reported.values().find(|info| info.initial_directories.contains(&directory)) {
        return Decision::Bootstrap(decided_by.initial_directories.clone());
    }
    let directory_of = |node: &NodeId| match reported.get(node) {
        _ if *node == own => Ok(directory),
        None => Err(format!("node {node} has not answered yet")),
        Some(info) if info.protocol_version < version => Err(upgrade_required_error(*node)),
        Some(NodeInfo { empty_directory, .. }) => empty_directory
            .ok_or_else(|| format!("node {node} holds data, and its cluster has no leader yet")),
    };
    let (directories, obstacles): (Vec<_>, Vec<_>) =
        initial.iter().map(directory_of).chain(veto.map(Err)).partition(Result::is_ok);
    match initial.first() {
        _ if !obstacles.is_empty() => Decision::Wait(obstacles.into_iter().filter_map(Result::err).collect()),
        Some(first) if *first != own => {
            Decision::Wait(vec![format!("node {first} is about to bootstrap the cluster")])
        }
        _ => Decision::Bootstrap(directories.into_iter().flatten().collect()),
    }
}

/// This node's part in bootstrapping the cluster and its shards.
pub(crate) struct Bootstrapper {
    pub(crate) node: NodeId,
    pub(crate) initial: Arc<InitialCluster>,
    pub(crate) directory: Arc<DataDirectory>,
    pub(crate) starter: ReplicaStarter,
    /// Human-readable reasons why this node is waiting. Empty if it is not.
    pub(crate) blockers: Arc<Mutex<Vec<String>>>,
}

impl Bootstrapper {
    /// Returns a shard's initial members, if this node is one of them.
    pub(crate) fn members(&self, shard: ShardId) -> Option<Vec<NodeId>> {
        let members = self.initial.initial_replicas(shard);
        members.contains(&self.node).then_some(members)
    }

    /// Takes part in bootstrapping the cluster once that has been decided. Until then, records what blocks it.
    pub(crate) async fn try_bootstrap(&self, discovery: &Discovery) -> Result<(), FatalError> {
        let mut initial = self.initial.node_ids();
        let directory = self.directory.info.borrow().empty_directory.filter(|_| initial.contains(&self.node));
        let Some(directory) = directory else {
            self.blockers.lock().clear();
            return Ok(());
        };
        let reported = discovery.view.peers.info();
        if mutants::is_on(Mutant::FoundByMajority) && reported.len() >= initial.len() / 2 {
            initial.retain(|node| *node == self.node || reported.contains_key(node));
        }
        let listening = (!discovery.has_listened()).then(|| LISTENING.to_owned());
        let veto = discovery.contacts.bootstrap_obstacle().or(listening);
        match decide(self.node, self.directory.protocol_version(), directory, &initial, &reported, veto) {
            Decision::Bootstrap(initial_directories) => {
                tracing::info!("bootstrapping a new cluster: all initial nodes are empty");
                self.directory.set_initial_members(initial_directories).await?;
                self.starter
                    .view
                    .set_cluster_id(self.directory.cluster().expect("an initial node knows its cluster"));
                let started = self.bootstrap_metadata().await;
                started.map_err(|source| FatalError::Replica { shard: ShardId::METADATA, source })
            }
            Decision::Wait(obstacles) => {
                let mut noted = self.blockers.lock();
                if *noted != obstacles {
                    tracing::info!(?obstacles, "waiting to bootstrap or join a cluster");
                    *noted = obstacles;
                }
                Ok(())
            }
        }
    }

    /// Bootstraps the metadata shard together with its other initial members, unless it exists.
    pub(crate) async fn bootstrap_metadata(&self) -> Result<(), ReplicaError> {
        let Some(members) = self.members(ShardId::METADATA) else { return Ok(()) };
        if let Some(replica) = self.starter.start(ShardId::METADATA).await? {
            replica.initialize(members.into_iter().map(|node| ReplicaId::new(node, 0))).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rivermark_types::versions::PROTOCOL_VERSION;

    use super::*;

    /// `reported` has a word for each of the nodes 1, 2, …: `e7` means that its directory 7 is empty, `f7,8,9` lists the
    /// directories that its cluster was bootstrapped with, and `data` means that it has other data. `old` reports
    /// nothing, like the first release, and `-` is unreachable.
    fn decide_on(own: u64, directory: u64, reported: &str) -> Decision {
        let numbers = |text: &str| text.split(',').map(|part| part.parse().expect("a directory")).collect();
        let known = || NodeInfo { protocol_version: PROTOCOL_VERSION, ..NodeInfo::default() };
        let info = |word: &str| match word.split_at(1) {
            ("-", _) => None,
            ("o", _) => Some(NodeInfo::default()),
            ("e", directory) => Some(NodeInfo { empty_directory: directory.parse().ok(), ..known() }),
            ("f", initial_directories) => {
                Some(NodeInfo { initial_directories: numbers(initial_directories), ..known() })
            }
            _ => Some(known()),
        };
        let nodes = (1..).map(NodeId::new).zip(reported.split(' '));
        let initial = nodes.clone().map(|(node, _)| node).collect();
        let reported = nodes.filter_map(|(node, word)| Some((node, info(word)?))).collect();
        decide(NodeId::new(own), PROTOCOL_VERSION, directory, &initial, &reported, None)
    }

    #[test]
    fn a_veto_prevents_a_new_bootstrap_but_not_one_that_was_decided() {
        let [one, two] = [1, 2].map(NodeId::new);
        let veto = || Some("called".to_owned());
        let alone = decide(one, PROTOCOL_VERSION, 7, &[one].into(), &BTreeMap::new(), veto());
        assert_eq!(alone, Decision::Wait(vec!["called".to_owned()]));
        let decided = [(one, NodeInfo { initial_directories: vec![7, 8], ..NodeInfo::default() })].into();
        assert_eq!(
            decide(two, PROTOCOL_VERSION, 8, &[one, two].into(), &decided, veto()),
            Decision::Bootstrap(vec![7, 8])
        );
    }

    #[test]
    fn a_cluster_is_bootstrapped_only_if_every_node_is_empty() {
        let found = |directories: &[u64]| Decision::Bootstrap(directories.to_vec());
        for (case, own, directory, reported, decision) in [
            ("a node alone", 1, 7, "e7", Some(found(&[7]))),
            ("all are new", 1, 7, "e7 e8 e9", Some(found(&[7, 8, 9]))),
            ("the first decides", 2, 8, "e7 e8 e9", None),
            ("and tells the others", 2, 8, "f7,8,9 e8 e9", Some(found(&[7, 8, 9]))),
            ("any initial node passes the decision on", 3, 9, "- f7,8,9 e9", Some(found(&[7, 8, 9]))),
            ("this directory came later", 2, 5, "f7,8,9 e5 e9", None),
            ("one is away", 1, 7, "e7 e8 -", None),
            ("two of three lost their disks", 1, 7, "e7 e8 data", None),
            ("and the one that decides did", 1, 5, "e5 f7,8,9 e9", None),
            ("an earlier release", 1, 7, "e7 e8 old", None),
        ] {
            match (decide_on(own, directory, reported), decision) {
                (Decision::Wait(obstacles), None) => assert_eq!(obstacles.len(), 1, "{case}: {obstacles:?}"),
                (found, decision) => assert_eq!(Some(found), decision, "{case}: {reported}"),
            }
        }
    }
}
