//! The transitions that add, change and remove members.

use rivermark_types::limits::{NODES_MAX, ZONE_BYTES_MAX};
use rivermark_types::{NodeId, versions};

use super::{Change, Machine};
use crate::command::UpdateNode;
use crate::outcome::Rejection;
use crate::topology::{Node, NodeState};

impl Machine {
    pub(super) fn add_node(&mut self, node: &Node) -> Result<Change, Rejection> {
        node.check()?;
        if self.topology.is_removed(node.id) && self.topology.version < versions::GOALS {
            return Err(Rejection::NodeRemoved { node: node.id });
        }
        let mut changed = (*self.topology).clone();
        changed.let_stay(node.id)?;
        match self.topology.node(node.id) {
            Some(known) if known == node => return Ok(Change::None),
            Some(_) => return Err(Rejection::NodeExists { node: node.id }),
            None if self.topology.nodes.len() >= NODES_MAX => return Err(Rejection::NodeCount),
            None => {}
        }
        changed.removed_nodes.remove(&node.id);
        changed.nodes.insert(node.id, node.clone());
        self.topology = changed.into();
        Ok(Change::Made)
    }

    pub(super) fn join(&mut self, node: &Node, zone: &str) -> Result<(), Rejection> {
        if self.topology.node(node.id).is_none() && !self.topology.goal.includes(node.id) {
            return Err(Rejection::NodeUnknown { node: node.id });
        }
        self.add_node(node)?;
        self.set_zone(node.id, zone).map(drop)
    }

    pub(super) fn set_zone(&mut self, node: NodeId, zone: &str) -> Result<Change, Rejection> {
        self.known_node(node)?;
        if zone.len() > ZONE_BYTES_MAX {
            return Err(Rejection::ZoneTooLong { node });
        }
        let (change, zones) = (Change::made_if(self.topology.zone(node) != zone), &mut self.change().zones);
        zones.remove(&node);
        zones.extend((!zone.is_empty()).then(|| (node, zone.to_owned())));
        Ok(change)
    }

    pub(super) fn update_node(&mut self, update: &UpdateNode) -> Result<Change, Rejection> {
        let known = self.known_node(update.node)?;
        let updated = Node {
            id: known.id,
            rpc_address: update.rpc_address.clone(),
            resp_address: update.resp_address.clone(),
            resp_tls_address: update.resp_tls_address.clone(),
            http_address: update.http_address.clone(),
            state: known.state,
        };
        updated.check()?;
        self.replace_node(updated)
    }

    pub(super) fn set_node_state(&mut self, node: NodeId, state: NodeState) -> Result<Change, Rejection> {
        let updated = Node { state, ..self.known_node(node)?.clone() };
        self.all_or_nothing(|machine| {
            if state == NodeState::Active {
                machine.change().let_stay(node)?;
                machine.change().goal.departures.remove(&node);
            }
            machine.replace_node(updated).map(drop)
        })
    }

    pub(super) fn remove_node(&mut self, node: NodeId) -> Result<Change, Rejection> {
        if self.topology.is_removed(node) {
            return Ok(Change::None);
        }
        self.known_node(node)?;
        if let Some(shard) = self.topology.shards_on(node).next() {
            return Err(Rejection::NodeHoldsReplica { node, shard: shard.id });
        }
        let topology = self.change();
        topology.nodes.remove(&node);
        topology.zones.remove(&node);
        topology.dead.remove(&node);
        topology.goal.departures.remove(&node);
        topology.removed_nodes.insert(node);
        Ok(Change::Made)
    }

    fn replace_node(&mut self, node: Node) -> Result<Change, Rejection> {
        if self.topology.node(node.id) == Some(&node) {
            return Ok(Change::None);
        }
        self.change().nodes.insert(node.id, node);
        Ok(Change::Made)
    }

    pub(super) fn mark_dead(&mut self, node: NodeId) -> Result<(), Rejection> {
        self.known_node(node)?;
        self.change().dead.insert(node);
        Ok(())
    }

    pub(super) fn mark_alive(&mut self, node: NodeId) {
        let topology = self.change();
        topology.goal.rebalance |=
            topology.dead.remove(&node) && topology.active_nodes().any(|it| it == node);
    }
}
