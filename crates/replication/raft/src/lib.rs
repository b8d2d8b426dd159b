//! Replication: one Raft group for each shard, many of them on a node, and one log for all of them. Start reading at
//! [`RaftNode::start`], and at [`Replica::submit`] for the path of a write.
//!
//! There are three layers, and imports only go down:
//!
//! * [`node`]: the work that a node shares between its shards. It has four components: its view of the cluster
//!   (`cluster_view.rs`), its data directory (`data_directory.rs`), the replicas it hosts (`hosted.rs`), and its
//!   lifecycle (`lifetime.rs`). `node.rs` assembles them and gives each task the ones that it needs. `reconcile.rs` reacts to
//!   the topology, and the other tasks are in `bootstrap/`, `peers/`, `leadership/`, `repair/` and `rpc/`. `offline/` reads the
//!   data directory of a stopped node.
//! * [`replica`]: one shard on this node. Writes go through `propose.rs` and `apply.rs`, linearizable reads through
//!   `read.rs` and `confirm.rs`. `snapshot/` keeps the log short, `history.rs` keeps entries in files, `membership/` plans membership changes, `watermarks.rs`
//!   detects replicas whose data directory was restored from a copy, and `divergence.rs` detects the lost writes if that fails.
//! * [`transport`]: the connections to other nodes. `relay.rs` routes around a broken link, and `heartbeats.rs` sends the
//!   heartbeats of all shards together.
//!
//! The consensus engine's types stay in this crate (`type_config.rs`). The state machines do not know about replication, and
//! sessions and waiters belong to the crate `rivermark_shards`.

mod clocks;
mod codec;
mod error;
pub mod mutants;
mod node;
mod offload;
mod replica;
mod runtime;
mod ticker;
mod timing;
mod transport;
mod type_config;

pub use clocks::CLOCK_DIFFERENCE_MAX_MS;
pub use error::{FatalError, MembershipError, ProposeError, ReadError, ReplicaError, StartError};
pub use node::RaftNode;
pub use node::admin_client::{AdminClient, AdminError};
pub use node::bootstrap::discovery::rules::ClusterConflict;
pub use node::disk_space::DiskUsage;
pub use node::erasure::EraseError;
pub use node::offline::reader::{ApplyPayload, LogEnd, OfflineReader};
pub use node::options::{InitialCluster, NodeOptions, Role, SNAPSHOT_LOG_BYTES_DEFAULT, ScrubOptions};
pub use node::recovery::assessment::{RecoveryPlan, RecoveryRefusal};
pub use node::recovery::client::RecoveryError;
pub use node::repair::comparison::Comparison;
pub use node::repair::damage::ScrubCounters;
pub use node::session_seed::SESSION_SEED_FREE_BITS;
pub use node::version::{Need, ROUTERS_KNOWN_AFTER, Upgradable, Versions, complete_upgrade};
pub use offload::{
    delay_inline_work, disable_offloading, drop_in_background, is_offloading_disabled, offload,
    offload_detached,
};
pub use replica::Replica;
pub use replica::apply::EffectSink;
pub use replica::history::LostEntries;
pub use replica::history::budget::{DiskPressure, HistoryOptions, HistoryStats};
pub use replica::history::reading::{PinnedBlobs, ReadColdError};
pub use replica::leadership::Leadership;
pub use replica::propose::pause::{AppliedCount, WritePause};
pub use replica::propose::queue::EncodedPart;
pub use replica::read::votes::FollowerVote;
pub use replica::stamps::TIME_AHEAD_MAX_MS;
pub use replica::status::stall::StallReport;
pub use replica::status::{FollowerStatus, RaftRole, ReplicaStatus};
pub use rivermark_mux::Connection;
pub use timing::Timing;
pub use transport::Peers;
pub use transport::dialer::{Dialer, TcpDialer};
