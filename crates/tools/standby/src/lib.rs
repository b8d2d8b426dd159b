//! Keeps a standby equal to its source at one instant after another: docs/decisions/0045-a-standby-has-one-writer.md.
//!
//! The source takes a *point*, which is the state of all its shards at one instant. The follower carries the edits that lead to it
//! from the standby's copy, without looking into them. The standby stages them, and commits the point with one log entry.
//!
//! Start at [`Follower::step`]. The follower has no connections of its own, so that the simulation can run it too.

mod follower;
pub mod messages;
mod sites;
mod transfer;

pub use follower::{Copied, Follower, Options};
pub use sites::{CopyState, Failure, Registration, Site, Sites};
