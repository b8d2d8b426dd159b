//! Which peers answer, and what each of them last said about itself.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use rivermark_types::NodeId;
use tokio::sync::watch;

use crate::node::peers::node_info::{NodeNews, SPOKEN, upgrade_it};

#[derive(Debug, Default)]
pub(crate) struct PeerStates {
    up: watch::Sender<BTreeSet<NodeId>>,
    /// The epoch of the topology that each peer last told.
    epochs: watch::Sender<BTreeMap<NodeId, u64>>,
    news: Mutex<BTreeMap<NodeId, NodeNews>>,
    /// The process that last answered for each peer. Zero for earlier releases.
    processes: Mutex<BTreeMap<NodeId, u64>>,
}

impl PeerStates {
    /// Records whether a peer answers. Returns whether that has changed.
    pub(crate) fn set_up(&self, peer: NodeId, is_up: bool) -> bool {
        self.up.send_if_modified(|up| if is_up { up.insert(peer) } else { up.remove(&peer) })
    }

    /// The peers that answer.
    pub(crate) fn up(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.up.subscribe()
    }

    pub(crate) fn is_up(&self, peer: NodeId) -> bool {
        self.up.borrow().contains(&peer)
    }

    /// Records the epoch that a peer told. It may be lower than before if the peer has restarted.
    pub(crate) fn hear_epoch(&self, peer: NodeId, epoch: u64) {
        self.epochs.send_if_modified(|epochs| epochs.insert(peer, epoch) != Some(epoch));
    }

    /// Waits until every peer that answers has told this epoch or a later one.
    pub(crate) async fn know_epoch(&self, epoch: u64) {
        let (mut up, mut epochs) = (self.up.subscribe(), self.epochs.subscribe());
        loop {
            {
                let (up, epochs) = (up.borrow_and_update(), epochs.borrow_and_update());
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

    pub(crate) fn hear_process(&self, peer: NodeId, process: u64) {
        self.processes.lock().insert(peer, process);
    }

    /// Whether a process other than this one answers for the peer at present.
    pub(crate) fn follows_other_process(&self, peer: NodeId, process: u64) -> bool {
        self.is_up(peer) && self.processes.lock().get(&peer).is_some_and(|followed| *followed != process)
    }

    pub(crate) fn hear_news(&self, peer: NodeId, news: NodeNews) {
        self.news.lock().insert(peer, news);
    }

    /// The latest news from each peer, whether or not it still answers.
    pub(crate) fn news(&self) -> BTreeMap<NodeId, NodeNews> {
        self.news.lock().clone()
    }

    /// The version that a peer last said it speaks, whether or not it still answers.
    pub(crate) fn speaks(&self, peer: NodeId) -> Option<u32> {
        self.news.lock().get(&peer).map(|news| news.speaks)
    }

    /// The peers that answer and do not know that replicas have numbers.
    pub(crate) fn of_first_release(&self) -> BTreeSet<NodeId> {
        let news = self.news.lock();
        let is_first = |peer: &&NodeId| news.get(peer).is_none_or(|news| news.speaks == 0);
        self.up.borrow().iter().filter(is_first).copied().collect()
    }

    /// Checks that every peer that answers knows that replicas have numbers.
    ///
    /// # Errors
    /// Names a peer that does not, for people.
    pub(crate) fn know_numbers(&self) -> Result<(), String> {
        match self.of_first_release().first() {
            Some(node) => Err(upgrade_it(*node)),
            None => Ok(()),
        }
    }

    /// Whether all peers that answer speak the same version as this node.
    pub(crate) fn speak_alike(&self) -> bool {
        let news = self.news.lock();
        self.up.borrow().iter().all(|peer| news.get(peer).is_some_and(|news| news.speaks == SPOKEN))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const PEER: NodeId = NodeId::new(2);

    #[test]
    fn only_peers_that_answer_matter() {
        let peers = PeerStates::default();
        assert!(peers.know_numbers().is_ok() && peers.speak_alike(), "nobody answers");
        peers.hear_news(PEER, NodeNews::default());
        assert!(peers.know_numbers().is_ok() && peers.speak_alike());
        assert!(peers.set_up(PEER, true) && !peers.set_up(PEER, true));
        assert_eq!(peers.of_first_release(), BTreeSet::from([PEER]));
        assert!(peers.know_numbers().is_err_and(|reason| reason.contains("node 2")) && !peers.speak_alike());
        peers.hear_news(PEER, NodeNews { speaks: SPOKEN + 1, ..NodeNews::default() });
        assert!(peers.know_numbers().is_ok() && !peers.speak_alike(), "it runs a later release");
        peers.hear_news(PEER, NodeNews { speaks: SPOKEN, ..NodeNews::default() });
        assert!(peers.speak_alike());
    }

    #[test]
    fn an_epoch_is_known_once_every_peer_that_answers_has_told_it() {
        let peers = PeerStates::default();
        let know = |epoch| peers.know_epoch(epoch).now_or_never().is_some();
        assert!(know(7), "nobody answers");
        peers.set_up(PEER, true);
        assert!(!know(7));
        peers.hear_epoch(PEER, 8);
        assert!(know(7) && know(8) && !know(9));
        // It has restarted, and knows less than before.
        peers.hear_epoch(PEER, 3);
        assert!(!know(7));
        peers.set_up(PEER, false);
        assert!(know(7));
    }
}
