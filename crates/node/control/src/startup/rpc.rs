//! Puts together the services that other nodes and operators call on the RPC port.

use std::sync::Arc;

use rivermark_server::peer_port::PeerPort;
use rivermark_server::security::secret::ClusterSecret;
use rivermark_shards::PeerService;
use rivermark_shards::link::peer::PeerOptions;
use rivermark_wire::peer::NodeStatus;
use rivermark_wire::peer::history_server::HistoryServer;
use rivermark_wire::peer::survey_server::SurveyServer;

use crate::health::monitor::HealthMonitor;
use crate::node::Node;
use crate::node::backup::NodeAccess;
use crate::node::history_service::HistoryService;

pub fn peer_port(node: &Node, secret: Option<Arc<ClusterSecret>>, detects_stalls: bool) -> PeerPort {
    let Node { cluster, shards, health_monitor, .. } = node;
    let peer = peer_service(node);
    let access = NodeAccess {
        cluster: Arc::clone(cluster),
        health_monitor: Arc::clone(health_monitor),
        shards: Arc::clone(shards),
    };
    let history = HistoryService { health_monitor: Arc::clone(health_monitor), shards: Arc::clone(shards) };
    let grpc = cluster
        .raft
        .grpc_routes()
        .add_service(peer.grpc())
        .add_service(rivermark_backup::service(Arc::clone(&cluster.raft), Arc::new(access)))
        .add_service(HistoryServer::new(history))
        .add_service(SurveyServer::from_arc(Arc::clone(&node.responder)));
    let mux = node.pubsub.add_to(peer.add_to(cluster.raft.mux_routes()));
    PeerPort {
        grpc,
        mux,
        telemetry: Arc::clone(&node.telemetry),
        certificates: node.certificates.clone(),
        secret,
        admits_by_user: node.config.admits_by_user(),
        topology: cluster.watch_topology(),
        detects_stalls,
    }
}

fn peer_service(node: &Node) -> Arc<PeerService> {
    let for_cluster = node.cluster.watch_topology();
    let for_status = Arc::downgrade(&node.health_monitor);
    PeerService::new(
        Arc::clone(&node.shards.host) as _,
        PeerOptions {
            node: node.cluster.id(),
            cluster_id: Box::new(move || for_cluster.borrow().cluster_id()),
            status: Box::new(move |request| {
                for_status.upgrade().map_or_else(NodeStatus::default, |health_monitor: Arc<HealthMonitor>| {
                    health_monitor.answer(request)
                })
            }),
        },
    )
}
