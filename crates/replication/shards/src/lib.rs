//! The path from the dispatch of a command to the leader of its shard. Start at [`ShardClients::submit`].
//!
//! The **router half** ([`client`]) runs on every node. It numbers commands in one session per shard and keeps
//! several parts in flight. When the leader changes it resends parts, until each command is applied once and its caller
//! is answered. Queries may always be retried, and the waits of blocked readers follow the leader. New readers of a
//! group yield to the node's blocked readers ([`LocalWaiters`]).
//!
//! The **leader half** ([`leader`]) runs on nodes with replicas. It proposes commands, answers queries
//! behind the read barrier, and keeps blocked readers in queues, first come, first served ([`blocking`]).
//!
//! [`LeaderEndpoint`] stands between the two. [`ShardHost`] implements it for the shards that this node
//! leads, and [`PeerLink`] for those of other nodes. At the other end of a link, [`PeerService`] calls the host
//! there.
//!
//! Nothing here parses RESP or finds the shard of a key. Callers supply the shard and typed commands.

mod blocking;
mod client;
pub mod counters;
mod endpoint;
mod leader;
pub mod link;
pub mod messages;
mod refused_scripts;
mod wiring;

pub use blocking::local_waiters::{LocalWaiter, LocalWaiters};
pub use blocking::waits::{Wait, Wake};
pub use client::ShardClients;
pub use client::cancellation::Cancellation;
pub use client::encoded::EncodedCommands;
pub use client::leader_tracker::ShardDirectory;
pub use client::origin::Origin;
pub use client::polling::{pause_after, poll};
pub use client::submitted::{ClientOptions, SubmitFuture, Unavailable};
pub use counters::Counters;
pub use endpoint::{GroupWait, LeaderEndpoint, PopWait, WaitCondition, Wakeup};
pub use leader::local_read::LocalRead;
pub use leader::points::BackupShard;
pub use leader::readings::Image;
pub use leader::script_kill::ScriptKill;
pub use leader::{ShardHost, stored_by};
pub use link::peer::PeerService;
pub use link::{Links, PeerLink};
pub use refused_scripts::RefusedScripts;
pub use rivermark_script::{Cause as RefusalCause, Refusal as ScriptRefusal};

#[cfg(test)]
mod tests;
pub use rivermark_script::THREAD_STACK_BYTES;
