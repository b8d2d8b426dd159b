//! The goal that the nodes' configuration states. Each number is adopted once, when it changes, so that operators can still cancel
//! it or set another one.

use crate::goal::{ConfiguredGoal, GoalChange};
use crate::planner::splits;
use crate::topology::Topology;

/// What follows from a configured goal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Adoption {
    /// To be proposed in this order.
    pub changes: Vec<GoalChange>,
    /// To be recorded afterwards; `None` if it is recorded already.
    pub record: Option<ConfiguredGoal>,
    /// Why the other numbers are not adopted, and how to fix that.
    pub refusals: Vec<String>,
}

impl Topology {
    /// `may_split` is false while clients rely on slots sharing a shard.
    pub fn adopt(&self, configured: ConfiguredGoal, may_split: bool) -> Adoption {
        let (mut wanted, mut record, mut adoption) =
            (self.clone(), self.configured_goal, Adoption::default());
        let nodes = configured.nodes.filter(|it| Some(*it) != record.nodes).map(GoalChange::Scale);
        let shards = configured.shards.filter(|it| Some(*it) != record.shards).map(GoalChange::Reshard);
        let replication = configured.replication.filter(|it| Some(*it) != record.replication);
        for change in self.in_order(nodes, replication).into_iter().chain(shards) {
            match wanted.try_configured(change, may_split) {
                Ok(changed) => {
                    adoption.changes.extend(changed.is_some().then_some(change));
                    wanted = changed.unwrap_or(wanted);
                    match change {
                        GoalChange::Scale(_) => record.nodes = configured.nodes,
                        GoalChange::Reshard(_) => record.shards = configured.shards,
                        _ => record.replication = configured.replication,
                    }
                }
                Err(reason) => adoption.refusals.push(reason),
            }
        }
        Adoption { record: Some(record).filter(|record| *record != self.configured_goal), ..adoption }
    }

    /// `None` if the cluster has or pursues that number already.
    fn try_configured(&self, change: GoalChange, may_split: bool) -> Result<Option<Self>, String> {
        let highest = self.nodes.keys().next_back().map_or(0, |node| node.get());
        let members = (highest == self.nodes.len() as u64).then_some(highest);
        match change {
            GoalChange::Scale(count) if self.goal.nodes.or(members) == Some(count) => return Ok(None),
            // Only an operator can stop the nodes once they are removed.
            GoalChange::Scale(count) if highest > count => {
                return Err(format!("it removes no nodes: run `rivermark cluster scale --nodes {count}`"));
            }
            GoalChange::Reshard(count) if self.goal.shards.unwrap_or(self.shard_count()) == count => {
                return Ok(None);
            }
            GoalChange::Replicate(count) if self.replication() == count as usize => return Ok(None),
            _ => {}
        }
        let changed = self.with_goal(change).map_err(|rejection| rejection.to_string())?;
        if matches!(change, GoalChange::Reshard(_)) && !may_split && splits(&changed) {
            let reason = "its number of shards separates keys that a command of the last day needed in one shard: give those the \
                same hash tag, or set `force = true`";
            return Err(reason.to_owned());
        }
        Ok(Some(changed))
    }
}
