//! Connects the two halves to a running node.

use std::sync::Arc;

use futures_util::StreamExt;
use rivermark_raft::RaftNode;
use rivermark_types::ShardId;
use tokio_stream::wrappers::WatchStream;

use super::client::ShardClients;
use super::counters::Counters;
use super::endpoint::LeaderEndpoint;
use super::link::{LinkOptions, Links};
use crate::client::leader_tracker::ShardDirectory;
use crate::client::submitted::ClientOptions;
use crate::leader::ShardHost;

impl ShardClients {
    /// The clients of a node that has started. `host` serves the shards that this node leads, and links lead to all others.
    pub fn of_node(
        raft: &Arc<RaftNode>,
        host: &Arc<ShardHost>,
        options: ClientOptions,
        counters: Arc<Counters>,
    ) -> Arc<Self> {
        let links = Arc::new(Links::new(LinkOptions::of_node(raft), Arc::clone(&counters)));
        host.links.get_or_init(|| Arc::downgrade(&links));
        Self::new(ShardDirectory::of_node(raft, host, links), raft.session_seed(), options, counters)
    }
}

impl LinkOptions {
    fn of_node(raft: &RaftNode) -> Self {
        let topology = raft.topology();
        let peers = raft.peers();
        Self {
            node: raft.node_id(),
            cluster_id: Box::new(move || topology.borrow().cluster_id()),
            connections: Box::new(move |node| peers.mux(node)),
        }
    }
}

impl ShardDirectory {
    fn of_node(raft: &Arc<RaftNode>, host: &Arc<ShardHost>, links: Arc<Links>) -> Self {
        let local = raft.node_id();
        let topology = raft.topology();
        let known = raft.topology();
        let removals = raft.topology();
        let hinting = Arc::clone(raft);
        let diagnosing = Arc::clone(raft);
        let leaders = raft.leaders();
        let host = Arc::clone(host);
        let hosting = Arc::clone(raft);
        Self {
            replicas: Box::new(move |shard| topology.borrow().replicas(shard).to_vec()),
            is_removed: Box::new(move |shard| removals.borrow().is_shard_removed(shard)),
            leader: Box::new(move |shard| hinting.leader_of(shard)),
            leaders: Box::new(move |shard: ShardId| {
                let of_shard = WatchStream::new(leaders.clone()).map(move |all| all.get(&shard).copied());
                Some(of_shard.boxed())
            }),
            no_leader_reason: Box::new(move |shard| diagnosing.why_leaderless(shard)),
            local_replica: Box::new(move |shard| hosting.replica(shard)),
            endpoint: Box::new(move |node| {
                if node == local {
                    return Some(Arc::clone(&host) as Arc<dyn LeaderEndpoint>);
                }
                known.borrow().node(node)?;
                Some(links.to(node) as Arc<dyn LeaderEndpoint>)
            }),
        }
    }
}
