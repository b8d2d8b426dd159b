//! How a cluster is founded: once, and only where nothing can be lost by it.
//!
//! A node with an empty folder cannot know whether it is new or has lost everything. So a cluster is founded only if every node
//! that it is to begin with has said that it holds nothing, and no member of an existing cluster has called
//! ([`crate::node::bootstrap::discovery`]). The first of these nodes decides, and writes down whose folders it
//! has heard of before it tells anybody. A node whose present folder is among them takes part. Any other node came later, and
//! joins the cluster like a new one. So what one folder promised is never taken for the promise of another.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use rivermark_types::{NodeId, ShardId};

use crate::error::{FatalError, ReplicaError};
use crate::mutants::{self, Mutant};
use crate::node::bootstrap::discovery::Discovery;
use crate::node::data_directory::DataFolder;
use crate::node::options::InitialCluster;
use crate::node::peers::node_info::{NodeNews, SPOKEN, upgrade_it};
use crate::node::starter::Starter;

const LISTENING: &str = "waiting for calls from members of an existing cluster (bootstrap-delay-ms)";

#[derive(Debug, PartialEq, Eq)]
enum Decision {
    /// The cluster is founded with these folders.
    Found(Vec<u64>),
    /// Says what stands in the way, for people.
    Wait(Vec<String>),
}

/// Decides whether a node with an empty folder takes part in founding a cluster. `veto` is a reason not to begin one
/// although all initial nodes are empty.
fn decide(
    own: NodeId,
    folder: u64,
    initial: &BTreeSet<NodeId>,
    told: &BTreeMap<NodeId, NodeNews>,
    veto: Option<String>,
) -> Decision {
    if let Some(founded) = told.values().find(|news| news.founders.contains(&folder)) {
        return Decision::Found(founded.founders.clone());
    }
    let folder_of = |node: &NodeId| match told.get(node) {
        _ if *node == own => Ok(folder),
        None => Err(format!("node {node} has not answered yet")),
        Some(NodeNews { speaks: ..SPOKEN, .. }) => Err(upgrade_it(*node)),
        Some(NodeNews { holds_nothing, .. }) => {
            holds_nothing.ok_or_else(|| format!("node {node} holds data, and its cluster has no leader yet"))
        }
    };
    let (folders, obstacles): (Vec<_>, Vec<_>) =
        initial.iter().map(folder_of).chain(veto.map(Err)).partition(Result::is_ok);
    match initial.first() {
        _ if !obstacles.is_empty() => Decision::Wait(obstacles.into_iter().filter_map(Result::err).collect()),
        Some(first) if *first != own => Decision::Wait(vec![format!("node {first} is about to found it")]),
        _ => Decision::Found(folders.into_iter().flatten().collect()),
    }
}

/// This node's part in founding the cluster and its shards.
pub(crate) struct Founding {
    pub(crate) node: NodeId,
    pub(crate) initial: Arc<InitialCluster>,
    pub(crate) folder: Arc<DataFolder>,
    pub(crate) starter: Starter,
    /// What stands in the way, for people. Empty unless this node waits.
    pub(crate) waits_for: Arc<Mutex<Vec<String>>>,
}

impl Founding {
    /// Returns the nodes that found a shard, if this node is one of them.
    pub(crate) fn members(&self, shard: ShardId) -> Option<Vec<NodeId>> {
        let members = self.initial.founders_of(shard);
        members.contains(&self.node).then_some(members)
    }

    /// Takes part in founding the cluster if that has been decided. Until then, records what stands in the way.
    pub(crate) async fn take_part(&self, discovery: &Discovery) -> Result<(), FatalError> {
        let mut initial = self.initial.node_ids();
        let folder = self.folder.news.borrow().holds_nothing.filter(|_| initial.contains(&self.node));
        let Some(folder) = folder else {
            self.waits_for.lock().clear();
            return Ok(());
        };
        let told = discovery.view.peers.news();
        if mutants::is_on(Mutant::FoundByMajority) && told.len() >= initial.len() / 2 {
            initial.retain(|node| *node == self.node || told.contains_key(node));
        }
        let listening = (!discovery.has_listened()).then(|| LISTENING.to_owned());
        let veto = discovery.contacts.bootstrap_obstacle().or(listening);
        match decide(self.node, folder, &initial, &told, veto) {
            Decision::Found(founders) => {
                tracing::info!("the cluster is founded: no founding node holds anything");
                self.folder.set_founders(founders).await?;
                self.starter.view.found(self.folder.cluster().expect("a founder knows its cluster"));
                let founded = self.found_metadata().await;
                founded.map_err(|source| FatalError::Replica { shard: ShardId::METADATA, source })
            }
            Decision::Wait(obstacles) => {
                let mut noted = self.waits_for.lock();
                if *noted != obstacles {
                    tracing::info!(?obstacles, "waiting to found a cluster, or to join one");
                    *noted = obstacles;
                }
                Ok(())
            }
        }
    }

    /// Founds the metadata shard together with its other founding members, unless it exists.
    pub(crate) async fn found_metadata(&self) -> Result<(), ReplicaError> {
        let Some(members) = self.members(ShardId::METADATA) else { return Ok(()) };
        if let Some(replica) = self.starter.start(ShardId::METADATA).await? {
            replica.initialize(&members).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `told` has a word for each of the nodes 1, 2, …: `e7` says that its folder 7 is empty, `f7,8,9` which folders its cluster
    /// was founded with, `data` that it holds something else. `old` says nothing, like the first release, and `-` does not
    /// answer.
    fn decide_on(own: u64, folder: u64, told: &str) -> Decision {
        let numbers = |text: &str| text.split(',').map(|part| part.parse().expect("a folder")).collect();
        let known = || NodeNews { speaks: SPOKEN, ..NodeNews::default() };
        let news = |word: &str| match word.split_at(1) {
            ("-", _) => None,
            ("o", _) => Some(NodeNews::default()),
            ("e", folder) => Some(NodeNews { holds_nothing: folder.parse().ok(), ..known() }),
            ("f", founders) => Some(NodeNews { founders: numbers(founders), ..known() }),
            _ => Some(known()),
        };
        let nodes = (1..).map(NodeId::new).zip(told.split(' '));
        let initial = nodes.clone().map(|(node, _)| node).collect();
        let told = nodes.filter_map(|(node, word)| Some((node, news(word)?))).collect();
        decide(NodeId::new(own), folder, &initial, &told, None)
    }

    #[test]
    fn a_veto_prevents_a_new_bootstrap_but_not_one_that_was_decided() {
        let [one, two] = [1, 2].map(NodeId::new);
        let veto = || Some("called".to_owned());
        let alone = decide(one, 7, &[one].into(), &BTreeMap::new(), veto());
        assert_eq!(alone, Decision::Wait(vec!["called".to_owned()]));
        let decided = [(one, NodeNews { founders: vec![7, 8], ..NodeNews::default() })].into();
        assert_eq!(decide(two, 8, &[one, two].into(), &decided, veto()), Decision::Found(vec![7, 8]));
    }

    #[test]
    fn a_cluster_is_founded_only_if_every_node_holds_nothing() {
        let found = |folders: &[u64]| Decision::Found(folders.to_vec());
        for (case, own, folder, told, decision) in [
            ("a node alone", 1, 7, "e7", Some(found(&[7]))),
            ("all are new", 1, 7, "e7 e8 e9", Some(found(&[7, 8, 9]))),
            ("the first decides", 2, 8, "e7 e8 e9", None),
            ("and tells the others", 2, 8, "f7,8,9 e8 e9", Some(found(&[7, 8, 9]))),
            ("one who was told tells it too", 3, 9, "- f7,8,9 e9", Some(found(&[7, 8, 9]))),
            ("this folder came later", 2, 5, "f7,8,9 e5 e9", None),
            ("one is away", 1, 7, "e7 e8 -", None),
            ("two of three lost their disks", 1, 7, "e7 e8 data", None),
            ("and the one that decides did", 1, 5, "e5 f7,8,9 e9", None),
            ("an earlier release", 1, 7, "e7 e8 old", None),
        ] {
            match (decide_on(own, folder, told), decision) {
                (Decision::Wait(obstacles), None) => assert_eq!(obstacles.len(), 1, "{case}: {obstacles:?}"),
                (found, decision) => assert_eq!(Some(found), decision, "{case}: {told}"),
            }
        }
    }
}
