//! Keeps a standby equal to its source at one instant after another: docs/decisions/0045-a-standby-has-one-writer.md.
//!
//! The source takes a *point*, which is the state of all its shards at one instant. The follower carries the edits that lead to it
//! from the standby's copy, without looking into them. The standby stages them, and commits the point with one log entry.
//!
//! [`Facts::decide`] says whether a follower may start. Its [`Session`] holds the right to write to the standby, and checks the
//! source for losses. [`Follower::step`] copies one point. The crate has no connections of its own, so that the simulation can run it too.

mod follower;
mod losses;
pub mod messages;
mod reply;
mod role;
mod session;
mod sites;
mod start;
mod transfer;

pub use follower::{Copied, Follower, Options};
pub use losses::{Cursor, Loss, Position};
pub use reply::{Malformed, Reply};
pub use role::{CopySource, Role, RoleInfo};
pub use session::Session;
pub use sites::{Failure, Site, Sites};
pub use start::{Facts, Mode, Refusal, Start};
