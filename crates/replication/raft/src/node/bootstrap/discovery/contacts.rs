//! Facts about other processes that are not in the topology: incoming callers, and the addresses at which nodes
//! respond.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use rivermark_types::NodeId;

use crate::node::bootstrap::discovery::rules::{CallerInfo, ClusterConflict, Offer};

#[derive(Default)]
pub(crate) struct Contacts(Mutex<State>);

#[derive(Default)]
struct State {
    callers: BTreeMap<u64, CallerInfo>,
    next_caller: u64,
    /// The first reason not to bootstrap that a caller gave. It outlasts the call, because the caller's cluster does.
    bootstrap_obstacle: Option<String>,
    /// The reason not to bootstrap that the latest look at `discovery-name` gave.
    discovery_obstacle: Option<String>,
    /// Fallback addresses of nodes that do not respond at their most trusted one.
    overrides: BTreeMap<NodeId, String>,
    offers: BTreeMap<NodeId, Offer>,
    /// Why this node has not joined a peer's cluster.
    refusals: BTreeMap<NodeId, String>,
    conflicts: Vec<ClusterConflict>,
}

/// Keeps a caller registered for as long as its stream is open.
pub(crate) struct CallGuard {
    contacts: Arc<Contacts>,
    key: u64,
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        self.contacts.0.lock().callers.remove(&self.key);
    }
}

impl Contacts {
    pub(crate) fn register(
        self: &Arc<Self>,
        caller: CallerInfo,
        bootstrap_obstacle: Option<String>,
    ) -> CallGuard {
        let mut state = self.0.lock();
        let key = state.next_caller;
        state.next_caller += 1;
        state.callers.insert(key, caller);
        if state.bootstrap_obstacle.is_none() {
            state.bootstrap_obstacle = bootstrap_obstacle;
        }
        CallGuard { contacts: Arc::clone(self), key }
    }

    pub(crate) fn callers(&self) -> Vec<CallerInfo> {
        self.0.lock().callers.values().cloned().collect()
    }

    pub(crate) fn bootstrap_obstacle(&self) -> Option<String> {
        let state = self.0.lock();
        state.bootstrap_obstacle.clone().or_else(|| state.discovery_obstacle.clone())
    }

    pub(crate) fn set_discovery_obstacle(&self, obstacle: Option<String>) {
        self.0.lock().discovery_obstacle = obstacle;
    }

    pub(crate) fn overrides(&self) -> BTreeMap<NodeId, String> {
        self.0.lock().overrides.clone()
    }

    pub(crate) fn set_overrides(&self, overrides: BTreeMap<NodeId, String>) {
        self.0.lock().overrides = overrides;
    }

    /// Records or withdraws a peer's offer. Returns all offers.
    pub(crate) fn set_offer(&self, peer: NodeId, offer: Option<Offer>) -> Vec<Offer> {
        let offers = &mut self.0.lock().offers;
        offers.remove(&peer);
        offers.extend(offer.map(|offer| (peer, offer)));
        offers.values().copied().collect()
    }

    pub(crate) fn set_refusal(&self, peer: NodeId, reason: Option<String>) {
        let refusals = &mut self.0.lock().refusals;
        refusals.remove(&peer);
        refusals.extend(reason.map(|reason| (peer, reason)));
    }

    /// Why this node has not joined the clusters that it has heard of.
    pub(crate) fn refusals(&self) -> Vec<String> {
        let describe = |(peer, reason)| format!("not joining the cluster of node {peer}: {reason}");
        self.0.lock().refusals.iter().map(describe).collect()
    }

    pub(crate) fn conflicts(&self) -> Vec<ClusterConflict> {
        self.0.lock().conflicts.clone()
    }

    /// Returns the previous conflicts.
    pub(crate) fn set_conflicts(&self, conflicts: Vec<ClusterConflict>) -> Vec<ClusterConflict> {
        std::mem::replace(&mut self.0.lock().conflicts, conflicts)
    }
}
