//! Pub/sub across the cluster. A publisher's node calls all other nodes, and each of those the routers that
//! listen to it. See `docs/decisions/0041-a-subscriber-with-a-gap-is-disconnected.md`.
//!
//! Invariant: a subscriber that stays connected gets each answered message once, in its publisher's order. A node that does not
//! respond is skipped, and a majority records that gap before the publisher is answered. A node with subscribers polls a
//! majority, so it learns of every gap, or finds that it is cut off. Either way it disconnects them.
//!
//! The messages of scripts and transactions are in a shard's log. Its leader's node publishes them in the same way, with their numbers.

mod announce;
mod changed_names;
mod counts;
mod gaps;
mod listeners;
mod local;
mod logged;
mod mailbox;
mod node;
mod positions;
mod router;
mod service;
mod subscribers;
mod subscriptions;

pub use subscribers::{Receives, Subscribers};
pub use subscriptions::Subscriptions;

pub use self::local::Disconnection;
pub use self::service::PubSub;
