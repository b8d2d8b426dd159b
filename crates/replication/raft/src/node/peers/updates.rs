//! The stream that this node sends to its watchers: the topology, the leaders of the shards hosted here, and its node
//! info.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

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
use crate::node::peers::source_address;

/// Returns the stream for a process that starts watching this one. It counts as a caller until the stream is dropped.
pub(crate) async fn updates(
    discovery: &Discovery,
    request: wire::WatchTopologyRequest,
    source: Option<SocketAddr>,
    hides_users: bool,
) -> impl Stream<Item = wire::TopologyUpdate> + Send + use<> {
    let form = match request {
        _ if hides_users => Form::WithoutUsers,
        wire::WatchTopologyRequest { wants_changes: true, .. } => Form::Changes,
        wire::WatchTopologyRequest { from_node: 1.., process: 0, .. } => Form::ForEarlierReleases,
        _ => Form::Whole,
    };
    let following = source_address::follow_caller(&discovery.peers, &request, source);
    let mut local_ip = request.wants_changes.then(|| source_address::own(&discovery.peers));
    let (guard, mut duplicate_at) = discovery.accept(request).await;
    let own = discovery.own.clone();
    let view = Arc::clone(&discovery.view);
    let mut watched = Watched {
        topology: view.follow_topology(),
        leaders: view.leaders.local(),
        info: discovery.directory.info.subscribe(),
        sent_leaders: BTreeMap::new(),
        stopping: discovery.lifetime.stopping(),
        view,
        form,
    };
    watched.topology.mark_changed();
    let changes = stream::unfold(watched, async |mut watched| Some((watched.next().await?, watched)));
    changes.boxed().map(move |update| {
        let _registered = (&guard, &following);
        wire::TopologyUpdate {
            node: own.node.get(),
            process: own.process,
            rpc_address: own.address.clone(),
            duplicate_at: duplicate_at.take().unwrap_or_default(),
            local_ip: local_ip.take().unwrap_or_default(),
            ..update
        }
    })
}

/// What each update has of the topology and of the leaders.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Changes,
    Whole,
    WithoutUsers,
    ForEarlierReleases,
}

struct Watched {
    view: Arc<ClusterView>,
    form: Form,
    topology: watch::Receiver<Arc<Topology>>,
    leaders: watch::Receiver<BTreeMap<ShardId, KnownLeader>>,
    info: watch::Receiver<NodeInfo>,
    sent_leaders: BTreeMap<ShardId, KnownLeader>,
    stopping: CancellationToken,
}

impl Watched {
    /// Waits for a change. Returns `None` once the node stops.
    async fn next(&mut self) -> Option<wire::TopologyUpdate> {
        tokio::select! {
            biased;
            () = self.stopping.cancelled() => return None,
            changed = self.topology.changed() => changed.ok()?,
            changed = self.leaders.changed() => changed.ok()?,
            changed = self.info.changed() => changed.ok()?,
        }
        let topology = Arc::clone(&self.topology.borrow_and_update());
        let leaders = self.leaders.borrow_and_update().clone();
        let mut update = self.info.borrow_and_update().clone().into_wire();
        let unsent = leaders.iter().filter(|(shard, known)| self.sent_leaders.get(shard) != Some(known));
        update.leaders = unsent.map(leader_to_wire).collect();
        match self.form {
            Form::Changes => {
                update.announcement = self.view.exchange.announcement(&topology);
                self.sent_leaders = leaders;
            }
            _ if topology.cluster_id().is_none() => {}
            Form::Whole => update.topology = topology.encode(),
            Form::WithoutUsers => update.topology = topology.without_users().encode(),
            Form::ForEarlierReleases => update.topology = topology.for_earlier_releases().encode(),
        }
        Some(update)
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
