//! The replicated state machine of the metadata shard: nodes, slots, shards, settings, users and the epoch.
//!
//! It is **pure**: no clock, no randomness, no I/O, no async, and no map with a random order. Two replicas that apply
//! the same commands hold the same state, byte for byte. Anything that needs randomness (the cluster's id) or
//! observation (which nodes are healthy) is decided by the proposer and passed as an argument.
//!
//! Start at [`Machine::apply`]. The possible changes are in [`command`], and the state that everything else reads is in
//! [`topology`]. The machine only describes the desired state of the cluster. Other crates reconcile Raft memberships,
//! leaders and data with it. [`planner`] decides how that state changes on the way to an operator's [`goal`].

pub mod address;
mod assignment;
mod codec;
mod colocation;
pub mod command;
mod configured_goal;
pub mod goal;
mod goal_change;
pub mod invariants;
mod leaders;
mod machine;
mod migration;
mod outcome;
pub mod planner;
mod preferred_leader;
pub mod preview;
mod recovery;
mod redundancy;
pub mod settings;
mod slots;
pub mod topology;
pub mod users;

mod encoding;
mod fork;
mod replicated;

pub use assignment::{assign_replicas, assign_slots};
pub use codec::DecodeError;
pub use colocation::Colocation;
pub use command::Command;
pub use configured_goal::Adoption;
pub use fork::{fork_id, is_fork};
pub use goal::{ConfiguredGoal, Departure, Goal, GoalChange, GoalRequest, Step};

pub use leaders::leader_targets;
pub use machine::Machine;
pub use outcome::{Outcome, Rejection, Risk};
pub use preferred_leader::prefer_leader;
pub use recovery::record::Recovery;
pub use replicated::METADATA;
pub use rivermark_types::versions;
pub use settings::{ClusterSettings, Setting, SettingError};
pub use slots::{SlotRange, SlotRanges};
pub use topology::{Migration, MigrationPhase, Node, NodeState, Shard, Topology};
pub use users::{DEFAULT_USER, User, UserRecord, Users};
