//! The command lines of the subcommands that change a cluster.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use rivermark_input::{ConnectionArguments, duration};
use rivermark_types::limits::{NODES_MAX, SHARD_REPLICAS_MAX, SHARDS_MAX};

use super::examples::{
    ADD_NODE_EXAMPLES, ISOLATE_EXAMPLES, RECOVER_EXAMPLES, RESHARD_EXAMPLES, SCALE_EXAMPLES,
};
use crate::result::ResultFormat;

/// Options shared by the subcommands that change a cluster.
#[derive(Clone, Debug, Args)]
pub struct OperateTarget {
    /// How long to wait for completion
    #[arg(long, value_name = "SECONDS", default_value_t = 3600, value_parser = duration::parse_seconds)]
    pub wait_seconds: u64,
    #[command(flatten)]
    pub output: ResultFormat,
    #[command(flatten)]
    pub connection: ConnectionArguments,
}

impl OperateTarget {
    /// More than a century would overflow a deadline.
    pub fn wait_max(&self) -> Duration {
        Duration::from_secs(self.wait_seconds.min(u32::MAX.into()))
    }
}

/// Options shared by the subcommands that set a goal.
#[derive(Clone, Debug, Args)]
pub struct GoalArguments {
    /// Print the steps and the bytes to copy, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub target: OperateTarget,
}

/// Options shared by the subcommands that may split shards.
#[derive(Clone, Debug, Args)]
pub struct SplitArguments {
    /// Split shards even if a command of the last day worked only because its keys shared one; remove the last nodes of a zone; go below 3 replicas
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub goal: GoalArguments,
}

/// A sign is refused. +1 would be taken for 1, and as an increment the command could not be repeated after a timeout.
fn total(max: usize) -> impl Fn(&str) -> Result<u32, String> + Clone {
    move |text| match text.trim().parse::<u32>() {
        _ if text.trim().starts_with(['+', '-']) => {
            Err("give the total that the cluster is to have, without a sign".to_owned())
        }
        Ok(count) if (1..=max).contains(&(count as usize)) => Ok(count),
        _ => Err(format!("give a whole number in 1..={max}")),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum WaitFor {
    /// Once the replicas are balanced over exactly these nodes
    Goal,
    /// Once no member has a higher id, so that those nodes can be stopped
    Removal,
}

/// `rivermark cluster add-node` and the like.
#[derive(Clone, Debug, Subcommand)]
pub enum OperateArguments {
    /// Add a running node to the cluster
    #[command(after_help = ADD_NODE_EXAMPLES)]
    AddNode {
        /// HTTP address or URL of the new node
        #[arg(value_name = "HOST:PORT")]
        node: String,
        /// How to connect to the cluster.
        #[command(flatten)]
        target: OperateTarget,
    },
    /// Make nodes 1 to N the members: those above are drained and removed, and missing ones join when they start
    ///
    /// The ids of nodes that were removed or replaced earlier are skipped, unless those nodes run again
    #[command(after_help = SCALE_EXAMPLES)]
    Scale {
        /// Number of nodes
        #[arg(long, value_name = "N", value_parser = total(NODES_MAX))]
        nodes: u32,
        /// Number of stream shards; without it, one shard stays one, and several grow to one for each node
        #[arg(long, value_name = "M", value_parser = total(SHARDS_MAX))]
        shards: Option<u32>,
        /// Add no shards, however many the cluster has
        #[arg(long, conflicts_with = "shards")]
        keep_shards: bool,
        /// Number of replicas of each shard; without it, that stays as it is
        #[arg(long, value_name = "R", value_parser = total(SHARD_REPLICAS_MAX))]
        replication: Option<u32>,
        /// Lower the replication even if a replica with a wrong clock may remain
        #[arg(long)]
        accept_wrong_clock: bool,
        /// When to return; the cluster continues in any case
        #[arg(long, value_enum, value_name = "WHAT", default_value = "goal")]
        wait_for: WaitFor,
        /// How to connect to the cluster.
        #[command(flatten)]
        split: SplitArguments,
    },
    /// Split or merge shards until there are N, each with an equal share of the slots
    #[command(after_help = RESHARD_EXAMPLES)]
    Reshard {
        /// Number of stream shards, not counting those of isolated slots
        #[arg(value_name = "N", value_parser = total(SHARDS_MAX))]
        shards: u32,
        /// How to connect to the cluster.
        #[command(flatten)]
        split: SplitArguments,
    },
    /// Add or remove replicas until each shard has N
    SetReplication {
        /// Number of replicas of each shard: 3 survive the loss of one node, and 5 that of two
        #[arg(value_name = "N", value_parser = total(SHARD_REPLICAS_MAX))]
        replicas: u32,
        /// Go below 3 replicas, although the shards then do not survive the loss of a node
        #[arg(long)]
        force: bool,
        /// Lower the replication even if a replica with a wrong clock may remain
        #[arg(long)]
        accept_wrong_clock: bool,
        /// How to connect to the cluster.
        #[command(flatten)]
        goal: GoalArguments,
    },
    /// Revive a shard that has lost most of its replicas, from the best one that is left
    #[command(after_help = RECOVER_EXAMPLES)]
    Recover {
        /// Id of the shard
        #[arg(value_name = "SHARD")]
        shard: u32,
        /// Recover it, and give up the writes that only the lost replicas had. Without this, nothing is changed
        #[arg(long)]
        accept_data_loss: bool,
        /// Recover it even if that replica's clock differs from those of the other nodes or of this machine
        #[arg(long)]
        accept_wrong_clock: bool,
        /// How to connect to the cluster.
        #[command(flatten)]
        target: OperateTarget,
    },
    /// Give the hash slot of a busy stream a shard of its own
    #[command(after_help = ISOLATE_EXAMPLES)]
    Isolate {
        /// Name of the stream, which does not have to exist
        // The id `key` belongs to the TLS option.
        #[arg(id = "stream", value_name = "KEY")]
        key: OsString,
        /// Merge the slot back into another shard
        #[arg(long, conflicts_with = "force")]
        undo: bool,
        /// How to connect to the cluster.
        #[command(flatten)]
        split: SplitArguments,
    },
    /// Complete a rolling upgrade: switch on the features of this release, after which nodes cannot go back to earlier ones
    FinishUpgrade {
        /// How to connect to the cluster.
        #[command(flatten)]
        target: OperateTarget,
    },
    /// Set shards whose time is ahead back to the nodes' clocks, once those are right; locks, leases and delays keep their remaining time
    ResetTime {
        /// How to connect to the cluster.
        #[command(flatten)]
        target: OperateTarget,
    },
    /// Drop the cluster's goal; the steps in flight finish, and nodes that were being drained return to service
    Cancel {
        /// How to connect to the cluster.
        #[command(flatten)]
        target: OperateTarget,
    },
    /// Move all replicas off a node, so that it can be stopped or removed
    Drain {
        /// Id of the node
        #[arg(value_name = "NODE")]
        node: u64,
        /// How to connect to the cluster.
        #[command(flatten)]
        goal: GoalArguments,
    },
    /// Put a drained node back into service
    Undrain {
        /// Id of the node
        #[arg(value_name = "NODE")]
        node: u64,
        /// How to connect to the cluster.
        #[command(flatten)]
        target: OperateTarget,
    },
    /// Drain and remove a node
    RemoveNode {
        /// Id of the node
        #[arg(value_name = "NODE")]
        node: u64,
        /// How to connect to the cluster.
        #[command(flatten)]
        goal: GoalArguments,
    },
    /// Move all replicas of a node to another node and remove the old one, when its machine is gone for good
    ReplaceNode {
        /// Id of the node to remove, which does not have to be running
        #[arg(value_name = "OLD")]
        old: u64,
        /// Id of the node that takes over; add it to the cluster first
        #[arg(value_name = "NEW")]
        new: u64,
        /// How to connect to the cluster.
        #[command(flatten)]
        goal: GoalArguments,
    },
    /// Spread the replicas over the zones, and evenly over the nodes
    Rebalance {
        /// How to connect to the cluster.
        #[command(flatten)]
        goal: GoalArguments,
    },
    /// Transfer a shard's leadership to a node, and make that node its preferred leader
    TransferLeader {
        /// Id of the shard
        #[arg(value_name = "SHARD")]
        shard: u32,
        /// Id of the new leader
        #[arg(value_name = "NODE")]
        node: u64,
        /// How to connect to the cluster.
        #[command(flatten)]
        target: OperateTarget,
    },
}

impl OperateArguments {
    /// How to connect to the cluster.
    pub fn target(&self) -> &OperateTarget {
        match self {
            Self::AddNode { target, .. }
            | Self::Cancel { target }
            | Self::FinishUpgrade { target }
            | Self::ResetTime { target }
            | Self::Recover { target, .. }
            | Self::Undrain { target, .. }
            | Self::TransferLeader { target, .. } => target,
            Self::Scale { split, .. } | Self::Reshard { split, .. } | Self::Isolate { split, .. } => {
                &split.goal.target
            }
            Self::Drain { goal, .. }
            | Self::RemoveNode { goal, .. }
            | Self::ReplaceNode { goal, .. }
            | Self::SetReplication { goal, .. }
            | Self::Rebalance { goal } => &goal.target,
        }
    }
}
