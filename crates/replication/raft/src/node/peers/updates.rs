//! The stream that this node sends to its watchers: the topology, the leaders of the shards hosted here, and its node
//! info.

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use rivermark_cluster::Topology;
use rivermark_types::ShardId;
use rivermark_wire::raft as wire;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::node::bootstrap::discovery::Discovery;
use crate::node::cluster_view::ClusterView;
use crate::node::leadership::leaders::KnownLeader;
use crate::node::peers::node_info::NodeInfo;

/// Returns the stream for a process that starts watching this one. It counts as a caller until the stream is dropped.
pub(crate) async fn updates(
    discovery: &Discovery,
    request: wire::WatchTopologyRequest,
) -> impl Stream<Item = wire::TopologyUpdate> + Send + use<> {
    let is_earlier_release = request.from_node != 0 && request.process == 0;
    let (guard, mut duplicate_at) = discovery.accept(request).await;
    let own = discovery.own.clone();
    let stopping = discovery.lifetime.stopping();
    changes(&discovery.view, &discovery.directory.info, stopping, is_earlier_release).map(move |update| {
        let _registered = &guard;
        wire::TopologyUpdate {
            node: own.node.get(),
            process: own.process,
            rpc_address: own.address.clone(),
            duplicate_at: duplicate_at.take().unwrap_or_default(),
            ..update
        }
    })
}

/// Returns a stream that starts with the current state, and continues with every change until the node stops.
fn changes(
    view: &ClusterView,
    info: &watch::Sender<NodeInfo>,
    stopping: CancellationToken,
    is_earlier_release: bool,
) -> impl Stream<Item = wire::TopologyUpdate> + Send + use<> {
    let mut topology = view.follow_topology();
    let mut leaders = view.leaders.local();
    topology.mark_changed();
    leaders.mark_changed();
    let state = (topology, leaders, info.subscribe(), stopping);
    stream::unfold(state, move |(mut topology, mut leaders, mut info, stopping)| async move {
        tokio::select! {
            biased;
            () = stopping.cancelled() => return None,
            changed = topology.changed() => changed.ok()?,
            changed = leaders.changed() => changed.ok()?,
            changed = info.changed() => changed.ok()?,
        }
        // Each message has all three parts, because they are small.
        let encoded = encode(&topology.borrow_and_update(), is_earlier_release);
        let known = leaders.borrow_and_update().iter().map(leader_to_wire).collect();
        let latest = info.borrow_and_update().clone();
        let update = wire::TopologyUpdate { topology: encoded, leaders: known, ..latest.into_wire() };
        Some((update, (topology, leaders, info, stopping)))
    })
    .boxed()
}

/// Empty if no topology is known.
fn encode(topology: &Topology, is_for_earlier_release: bool) -> Bytes {
    match topology.cluster_id() {
        None => Bytes::new(),
        Some(_) if is_for_earlier_release => topology.for_earlier_releases().encode(),
        Some(_) => topology.encode(),
    }
}

fn leader_to_wire((shard, known): (&ShardId, &KnownLeader)) -> wire::ShardLeader {
    wire::ShardLeader {
        shard: shard.get(),
        term: known.term.get(),
        leader: known.leader.get(),
        members: known.members.iter().map(|replica| replica.get()).collect(),
    }
}
