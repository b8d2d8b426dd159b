//! The path from the dispatch of a command to the leader of its shard.
//!
//! The **router half** ([`ShardClients`]) runs on every node. It numbers commands in one session per shard and
//! keeps several parts in flight. When the leader changes it sends parts again, until each command is applied
//! once and its caller is answered. Queries may always be repeated, and waits of blocked readers move with the
//! leader. Newcomers to a group let the node's blocked readers go first ([`turns`]).
//!
//! The **leader half** ([`ShardHost`]) runs on nodes with replicas. It proposes commands, answers queries
//! behind the read barrier, and keeps blocked readers in queues, first come, first served ([`waiters`]).
//!
//! [`LeaderEndpoint`] stands between the two. The host itself implements it for the shards that this node
//! leads, and [`PeerLink`] for those of other nodes. At the other end of a link, [`PeerService`] calls the host
//! there.
//!
//! Nothing here parses RESP or finds the shard of a key. Callers bring the shard and typed commands.

mod answer_queue;
mod answering;
mod backlog;
pub mod client;
pub mod counters;
mod encoded;
pub mod endpoint;
mod exchange;
mod group_queue;
pub mod host;
mod intake;
pub mod leader;
pub mod link;
mod messages;
mod origin;
pub mod peer;
mod polling;
mod queries;
mod session;
mod session_ids;
mod submitted;
pub mod turns;
mod wait_queues;
pub mod waiters;
mod waiting_room;
pub mod waits;
mod window;
mod wiring;

pub use client::ShardClients;
pub use counters::Counters;
pub use encoded::EncodedCommands;
pub use endpoint::{GroupWait, LeaderEndpoint, WaitCondition};
pub use host::{ShardHost, stored_by};
pub use leader::Directory;
pub use link::{Links, PeerLink};
pub use origin::Origin;
pub use peer::PeerService;
pub use polling::{pause_after, poll};
pub use submitted::{ClientOptions, Submitted, Unavailable};
pub use turns::{Turn, Turns};
pub use waits::{Wait, Wake};

#[cfg(test)]
mod tests;
