//! Tracks which peers are reachable, and the info that each last reported.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_types::NodeId;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::node::leadership::failures::REPEAT_WITHIN;
use crate::node::peers::node_info::{Condition, NodeInfo};

/// A node that has restarted connects to its peers within this time, and learns their counts.
const RESTARTS_ANNOUNCED_FOR: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct PeerStates {
    up: watch::Sender<BTreeSet<NodeId>>,
    /// The topology epoch that each peer last reported.
    epochs: watch::Sender<BTreeMap<NodeId, u64>>,
    info: Mutex<BTreeMap<NodeId, NodeInfo>>,
    /// The id of each peer's last seen process. Zero for earlier releases.
    processes: Mutex<BTreeMap<NodeId, u64>>,
    /// How often each peer has restarted in a row, and when it last did.
    restarts: Mutex<BTreeMap<NodeId, (u32, Instant)>>,
}

impl PeerStates {
    /// Records whether a peer is reachable. Returns whether that has changed.
    pub(crate) fn set_up(&self, peer: NodeId, is_up: bool) -> bool {
        self.up.send_if_modified(|up| if is_up { up.insert(peer) } else { up.remove(&peer) })
    }

    /// For a node that has left the cluster. It may return with another release or another directory.
    pub(crate) fn forget(&self, peer: NodeId) {
        self.set_up(peer, false);
        self.info.lock().remove(&peer);
    }

    /// Subscribes to the set of reachable peers.
    pub(crate) fn up(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.up.subscribe()
    }

    pub(crate) fn is_up(&self, peer: NodeId) -> bool {
        self.up.borrow().contains(&peer)
    }

    /// Records the epoch that a peer reported. It may be lower than before if the peer has restarted.
    pub(crate) fn record_epoch(&self, peer: NodeId, epoch: u64) {
        self.epochs.send_if_modified(|epochs| epochs.insert(peer, epoch) != Some(epoch));
    }

    /// Waits until every reachable peer has reported this epoch or a later one.
    pub(crate) async fn wait_for_epoch(&self, epoch: u64) {
        let mut up = self.up.subscribe();
        let mut epochs = self.epochs.subscribe();
        loop {
            {
                let up = up.borrow_and_update();
                let epochs = epochs.borrow_and_update();
                if up.iter().all(|peer| epochs.get(peer).is_some_and(|known| *known >= epoch)) {
                    return;
                }
            }
            let changed = tokio::select! {
                changed = up.changed() => changed,
                changed = epochs.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    pub(crate) fn record_process(&self, peer: NodeId, process: u64) {
        if self.processes.lock().insert(peer, process).is_some_and(|before| before != process) {
            let now = Instant::now();
            let mut restarts = self.restarts.lock();
            let earlier = restarts.get(&peer).filter(|(_, at)| now < *at + REPEAT_WITHIN);
            let count = earlier.map_or(1, |(count, _)| count.saturating_add(1));
            restarts.insert(peer, (count, now));
        }
    }

    /// The peers that have just restarted again, each with the number of restarts in a row. In a rolling restart, this node
    /// forgets each count before it reaches two.
    pub(crate) fn repeated_restarts(&self) -> BTreeMap<NodeId, u32> {
        let restarts = self.restarts.lock();
        let fresh =
            restarts.iter().filter(|(_, (count, at))| *count > 1 && at.elapsed() < RESTARTS_ANNOUNCED_FOR);
        fresh.map(|(peer, (count, _))| (*peer, *count)).collect()
    }

    /// Whether the peer is currently connected as a process other than `process`.
    pub(crate) fn is_connected_to_other_process(&self, peer: NodeId, process: u64) -> bool {
        self.is_up(peer) && self.processes.lock().get(&peer).is_some_and(|followed| *followed != process)
    }

    pub(crate) fn record_info(&self, peer: NodeId, info: NodeInfo) {
        self.info.lock().insert(peer, info);
    }

    /// The latest info from each peer, whether or not it is still reachable.
    pub(crate) fn info(&self) -> BTreeMap<NodeId, NodeInfo> {
        self.info.lock().clone()
    }

    /// The condition of each reachable peer.
    pub(crate) fn conditions(&self) -> BTreeMap<NodeId, Condition> {
        let info = self.info.lock();
        let condition = |peer: &NodeId| info.get(peer).map(|info| info.condition.clone()).unwrap_or_default();
        self.up.borrow().iter().map(|peer| (*peer, condition(peer))).collect()
    }

    /// The protocol version that a peer last reported, whether or not it is still reachable.
    pub(crate) fn protocol_version(&self, peer: NodeId) -> Option<u32> {
        self.info.lock().get(&peer).map(|info| info.protocol_version)
    }

    /// Whether all reachable peers have this protocol version.
    pub(crate) fn all_on_version(&self, version: u32) -> bool {
        let info = self.info.lock();
        self.up
            .borrow()
            .iter()
            .all(|peer| info.get(peer).is_some_and(|info| info.protocol_version == version))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use rivermark_types::versions::PROTOCOL_VERSION;

    use super::*;

    const PEER: NodeId = NodeId::new(2);

    #[test]
    fn only_reachable_peers_matter() {
        let peers = PeerStates::default();
        assert!(peers.all_on_version(PROTOCOL_VERSION), "nobody answers");
        peers.record_info(PEER, NodeInfo::default());
        assert!(peers.all_on_version(PROTOCOL_VERSION));
        assert!(peers.set_up(PEER, true) && !peers.set_up(PEER, true));
        assert!(!peers.all_on_version(PROTOCOL_VERSION));
        peers.record_info(PEER, NodeInfo { protocol_version: PROTOCOL_VERSION + 1, ..NodeInfo::default() });
        assert!(!peers.all_on_version(PROTOCOL_VERSION), "it runs a later release");
        peers.record_info(PEER, NodeInfo { protocol_version: PROTOCOL_VERSION, ..NodeInfo::default() });
        assert!(peers.all_on_version(PROTOCOL_VERSION));
    }

    #[tokio::test(start_paused = true)]
    async fn restarts_in_a_row_are_counted_and_announced_for_a_moment() {
        let peers = PeerStates::default();
        let mut announced = Vec::new();
        for (after_s, process) in [(0, 1), (5, 2), (5, 2), (100, 3), (11, 3), (5, 4), (121, 5)] {
            tokio::time::advance(Duration::from_secs(after_s)).await;
            peers.record_process(PEER, process);
            announced.push(peers.repeated_restarts().get(&PEER).copied());
        }
        assert_eq!(announced, [None, None, None, Some(2), None, Some(3), None]);
    }

    #[test]
    fn an_epoch_is_known_once_every_reachable_peer_has_reported_it() {
        let peers = PeerStates::default();
        let know = |epoch| peers.wait_for_epoch(epoch).now_or_never().is_some();
        assert!(know(7), "nobody answers");
        peers.set_up(PEER, true);
        assert!(!know(7));
        peers.record_epoch(PEER, 8);
        assert!(know(7) && know(8) && !know(9));
        // The peer has restarted with an older topology.
        peers.record_epoch(PEER, 3);
        assert!(!know(7));
        peers.set_up(PEER, false);
        assert!(know(7));
    }
}
