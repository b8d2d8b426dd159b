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
pub mod archive;
mod assignment;
mod codec;
mod colocation;
pub mod command;
mod encoding;
pub mod goal;
pub mod invariants;
mod leaders;
pub mod logins;
mod machine;
mod outcome;
pub mod planner;
mod preferred_leader;
pub mod preview;
mod recovery;
mod replicated;
pub mod scripts;
pub mod settings;
mod slots;
pub mod standby;
pub mod topology;
pub mod users;

pub use rivermark_types::versions;

pub use crate::assignment::{assign_replicas, assign_slots};
pub use crate::codec::DecodeError;
pub use crate::colocation::Colocation;
pub use crate::command::Command;
pub use crate::goal::{ConfiguredGoal, Departure, Goal, GoalChange, GoalRequest, Step};
pub use crate::leaders::leader_targets;
pub use crate::machine::Machine;
pub use crate::outcome::{Outcome, Rejection, Risk};
pub use crate::preferred_leader::prefer_leader;
pub use crate::recovery::record::Recovery;
pub use crate::replicated::METADATA;
pub use crate::settings::{ClusterSettings, Setting, SettingError};
pub use crate::slots::{SlotRange, SlotRanges};
pub use crate::topology::{
    Adoption, Migration, MigrationPhase, Node, NodeState, Shard, Topology, fork_id, is_fork,
};
pub use crate::users::{DEFAULT_USER, User, UserRecord, Users};
