//! Passes topologies between nodes. Every node announces each of its topologies to all others, in a few bytes. A node that lacks
//! one fetches it from a single peer, and without the users unless those have changed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_cluster::{Machine, Topology};
use rivermark_types::limits::PEER_MESSAGE_BYTES_MAX;
use rivermark_wire::raft as wire;
use rivermark_wire::raft::raft_client::RaftClient;
use tokio::sync::MutexGuard;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::Channel;

/// How long one peer may take before the others are asked too.
const FETCH_LOCK_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct TopologyExchange {
    latest: Mutex<Option<Fingerprinted>>,
    fetching: tokio::sync::Mutex<()>,
    /// The size of all topologies that peers have sent.
    pub(crate) received_bytes: AtomicU64,
}

#[derive(Clone)]
struct Fingerprinted {
    topology: Arc<Topology>,
    whole: u64,
    users: u64,
}

impl TopologyExchange {
    /// Returns `None` for the topology of a node that knows none.
    pub(crate) fn announcement(&self, topology: &Arc<Topology>) -> Option<wire::TopologyAnnouncement> {
        let version = topology.version();
        let epoch = topology.epoch();
        let fingerprint = topology.cluster_id().map(|_| self.fingerprints(topology).whole)?;
        Some(wire::TopologyAnnouncement { version, epoch, fingerprint })
    }

    /// Whether a node with this topology has use for the announced one. That includes another topology of the same epoch, which
    /// the metadata shard has to supersede.
    pub(crate) fn is_news(&self, own: &Arc<Topology>, announced: &wire::TopologyAnnouncement) -> bool {
        self.announcement(own).is_none_or(|own| {
            (announced.version, announced.epoch) >= (own.version, own.epoch)
                && announced.fingerprint != own.fingerprint
        })
    }

    /// Waits until no other peer is being asked. The caller keeps the lock until it has adopted what it fetched.
    pub(crate) async fn lock(&self) -> Option<MutexGuard<'_, ()>> {
        timeout(FETCH_LOCK_TIMEOUT, self.fetching.lock()).await.ok()
    }

    pub(crate) async fn fetch(
        &self,
        channel: Channel,
        own: &Arc<Topology>,
    ) -> Result<Option<Topology>, Status> {
        let request = wire::FetchTopologyRequest { users_fingerprint: self.fingerprints(own).users };
        let mut client = RaftClient::new(channel).max_decoding_message_size(PEER_MESSAGE_BYTES_MAX);
        let response = client.fetch_topology(request).await?.into_inner();
        Ok(self.decode(&response.topology, response.omits_users.then_some(own)))
    }

    pub(crate) fn answer(
        &self,
        own: &Arc<Topology>,
        request: wire::FetchTopologyRequest,
    ) -> wire::FetchTopologyResponse {
        let omits_users = self.fingerprints(own).users == request.users_fingerprint;
        let topology = if omits_users { own.encode_without_users() } else { own.encode() };
        wire::FetchTopologyResponse { topology, omits_users }
    }

    /// Returns `None` if the peer knows no topology, or it cannot be decoded.
    pub(crate) fn decode(&self, encoded: &[u8], users_of: Option<&Arc<Topology>>) -> Option<Topology> {
        self.received_bytes.fetch_add(encoded.len() as u64, Ordering::Relaxed);
        let decoded = match users_of {
            _ if encoded.is_empty() => return None,
            Some(own) => Topology::decode_with_users(encoded, Arc::clone(own.users())),
            None => Topology::decode(encoded),
        };
        let decoded = decoded.inspect_err(|error| tracing::warn!(%error, "cannot decode a peer's topology"));
        decoded.ok().filter(|topology| topology.cluster_id().is_some())
    }

    /// The fingerprints are computed once for all watchers, and those of the users once for all epochs.
    fn fingerprints(&self, topology: &Arc<Topology>) -> Fingerprinted {
        let mut latest = self.latest.lock();
        let users = match &*latest {
            Some(known) if Arc::ptr_eq(&known.topology, topology) => return known.clone(),
            Some(known) if known.topology.users() == topology.users() => known.users,
            _ => Machine::digest_of(&topology.users().encode()),
        };
        let whole =
            Machine::digest_of(&[&topology.encode_without_users()[..], &users.to_be_bytes()].concat());
        latest.insert(Fingerprinted { topology: Arc::clone(topology), whole, users }).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::{node, topology};

    #[test]
    fn only_a_later_or_a_disputed_topology_is_fetched() {
        let exchange = TopologyExchange::default();
        let own = topology(7, &[node(1, "a:1")], 1);
        let is_news = |own, address, changes| {
            let announced = exchange.announcement(&topology(7, &[node(1, address)], changes));
            exchange.is_news(own, &announced.expect("it has a cluster"))
        };
        assert_eq!([0, 1, 2].map(|changes| is_news(&own, "a:1", changes)), [false, false, true]);
        assert_eq!([0, 1].map(|changes| is_news(&own, "b:1", changes)), [false, true]);
        assert!(is_news(&Arc::default(), "a:1", 0));
    }
}
