//! The goal that the nodes' configuration states. Each number is adopted once, when it changes, so that operators can still cancel
//! it or set another one.

use crate::goal::{ConfiguredGoal, GoalChange, GoalRequest};
use crate::topology::Topology;

/// What follows from a configured goal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Adoption {
    /// To be proposed in this order.
    pub changes: Vec<GoalRequest>,
    /// To be recorded afterwards; `None` if it is recorded already.
    pub record: Option<ConfiguredGoal>,
    /// Why the other numbers are not adopted, and how to fix that.
    pub refusals: Vec<String>,
}

impl Topology {
    /// The last two arguments are those of a [`GoalRequest`].
    pub fn adopt(&self, configured: ConfiguredGoal, is_forced: bool, colocation: Option<&str>) -> Adoption {
        let (mut wanted, mut record, mut adoption) =
            (self.clone(), self.configured_goal, Adoption::default());
        let nodes = configured.nodes.filter(|it| Some(*it) != record.nodes).map(GoalChange::Scale);
        let shards = configured.shards.filter(|it| Some(*it) != record.shards).map(GoalChange::Reshard);
        let replication = configured.replication.filter(|it| Some(*it) != record.replication);
        for change in self.in_order(nodes, replication).into_iter().chain(shards) {
            let request = GoalRequest { change, is_forced, colocation: colocation.map(str::to_owned) };
            match wanted.try_configured(&request) {
                Ok(changed) => {
                    if let Some(changed) = changed {
                        adoption.changes.push(request);
                        wanted = changed;
                    }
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
    fn try_configured(&self, request: &GoalRequest) -> Result<Option<Self>, String> {
        let highest = self.nodes.keys().next_back().map_or(0, |node| node.get());
        let members = (highest == self.nodes.len() as u64).then_some(highest);
        match request.change {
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
        self.with_request(request).map(Some).map_err(|rejection| rejection.to_string())
    }
}
