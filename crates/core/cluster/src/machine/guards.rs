//! The goals that are possible but risky, and so must be forced. Whoever sets a goal gets these refusals.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_types::{NodeId, versions};

use crate::command::Command;
use crate::goal::{GoalChange, GoalRequest};
use crate::outcome::{Rejection, Risk};
use crate::planner::splits;
use crate::topology::Topology;

/// With fewer replicas, a shard does not survive the loss of a node.
const SAFE_REPLICATION: usize = 3;

impl Topology {
    /// Like [`Self::with_goal`], with the guards.
    ///
    /// # Errors
    /// Also if the goal is risky and not forced.
    pub fn with_request(&self, request: &GoalRequest) -> Result<Self, Rejection> {
        let wanted = self.with_goal(request.change)?;
        match self.risk_of(request, &wanted) {
            Some(risk) if !request.is_forced => Err(Rejection::NeedsForce(risk)),
            _ => Ok(wanted),
        }
    }

    /// The command for a request. Until the upgrade is finished, only its proposer applies [`Self::with_request`].
    pub fn goal_command(&self, request: GoalRequest) -> Command {
        if self.version >= versions::GUARDED_GOALS {
            Command::RequestGoal(request)
        } else {
            Command::SetGoal(request.change)
        }
    }

    /// Whether the goal of `wanted` separates slots. One that only repeats the pending goal does not begin that.
    pub fn begins_split(&self, wanted: &Self) -> bool {
        let (old, new) = (self.goal(), wanted.goal());
        (old.shards != new.shards || !new.isolate.is_subset(&old.isolate)) && splits(wanted)
    }

    fn risk_of(&self, request: &GoalRequest, wanted: &Self) -> Option<Risk> {
        let split = || request.colocation.clone().filter(|_| self.begins_split(wanted)).map(Risk::Split);
        match request.change {
            GoalChange::Replicate(count) => ((count as usize) < self.replication().min(SAFE_REPLICATION))
                .then_some(Risk::FewReplicas(count)),
            GoalChange::Scale(_) | GoalChange::ScaleWithShards { .. } => {
                self.lost_zones(wanted).or_else(split)
            }
            GoalChange::Reshard(_) | GoalChange::Isolate(_) | GoalChange::Unisolate(_) => split(),
            // An operator who names a node has chosen it.
            GoalChange::Depart(..) | GoalChange::Rebalance | GoalChange::Cancel => None,
        }
    }

    /// Nodes that have yet to join may be in any zone, and do not count.
    fn lost_zones(&self, wanted: &Self) -> Option<Risk> {
        let mut zones = BTreeMap::<&str, Vec<NodeId>>::new();
        for node in self.active_nodes().filter(|node| !self.is_dead(*node)) {
            zones.entry(self.zone(node)).or_default().push(node);
        }
        let kept: BTreeSet<&str> = wanted.active_nodes().map(|node| wanted.zone(node)).collect();
        let lost: Vec<&str> =
            zones.keys().copied().filter(|zone| !zone.is_empty() && !kept.contains(zone)).collect();
        if lost.is_empty() {
            return None;
        }
        let surplus = self.active_nodes().count().saturating_sub(wanted.active_nodes().count());
        let take_from_largest =
            || zones.values_mut().filter(|nodes| nodes.len() > 1).max_by_key(|nodes| nodes.len())?.pop();
        let instead: Vec<String> =
            std::iter::from_fn(take_from_largest).take(surplus).map(|node| node.to_string()).collect();
        let advice = if instead.len() == surplus {
            format!("Remove nodes {} with `rivermark cluster remove-node` instead", instead.join(", "))
        } else {
            "Keep more nodes".to_owned()
        };
        Some(Risk::LostZones(format!("{}. {advice}", lost.join(" and of zone "))))
    }
}
