//! The slot epochs that a command was planned for. They let a shard refuse a plan that a migration has outdated.

use rivermark_cluster::Topology;
use rivermark_commands::command::{Fence, Route};
use rivermark_commands::{Command, Outcome, Rejection};
use rivermark_types::ShardId;

/// The route of a command that `topology` has assigned to `shard`.
pub fn route_of(command: &Command, shard: ShardId, topology: &Topology) -> Route {
    let receivers = if let Fence::CrossShard(receivers) = command.fence() { receivers } else { Vec::new() };
    let receivers = receivers.into_iter().map(|receiver| (receiver, topology.slot_epoch(receiver)));
    Route {
        slot_epoch: topology.slot_epoch(shard),
        receivers: receivers.filter(|(_, epoch)| *epoch > 0).collect(),
    }
}

/// Whether a shard has refused a request, without any effect, because of a migration.
pub fn needs_new_plan(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Rejected(Rejection::Resharded | Rejection::Fenced))
}
