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
//!   `read.rs` and `confirm.rs`. `snapshot/` keeps the log short, `rivermark_tiering` keeps entries in files, `membership/` plans membership changes, `watermarks.rs`
//!   detects replicas whose data directory was restored from a copy, and `divergence.rs` detects the lost writes if that fails.
//! * [`transport`]: the connections to other nodes. `relay.rs` routes around a broken link, and `heartbeats.rs` sends the
//!   heartbeats of all shards together.
//!
//! The consensus engine's types stay in this crate (`type_config.rs`). The state machines do not know about replication, and
//! sessions and waiters belong to the crate `rivermark_shards`.

mod clocks;
mod codec;
mod error;
mod node;
mod replica;
mod runtime;
mod timing;
mod transport;
mod type_config;

pub use rivermark_mux::Connection;
pub use rivermark_tasks::{
    delay_inline_work, disable_offloading, drop_in_background, is_offloading_disabled, mutants, offload,
    offload_detached,
};
pub use rivermark_tiering::{
    Clones, HeldClone, HistoryOptions, HistoryStats, Holder, LostEntries, Need, PinnedBlobs, ReadColdError,
};

pub use crate::clocks::CLOCK_DIFFERENCE_MAX_MS;
pub use crate::error::{FatalError, MembershipError, ProposeError, ReadError, ReplicaError, StartError};
pub use crate::node::RaftNode;
pub use crate::node::admin_client::{AdminClient, AdminError, RecoveryError, UnusableNode};
pub use crate::node::bootstrap::discovery::rules::ClusterConflict;
pub use crate::node::erasure::EraseError;
pub use crate::node::leadership::failures::{Failure, Hold};
pub use crate::node::offline::reader::{ApplyPayload, LogEnd, OfflineReader};
pub use crate::node::options::{InitialCluster, NodeOptions, Role, SNAPSHOT_LOG_BYTES_DEFAULT, ScrubOptions};
pub use crate::node::recovery::assessment::{RecoveryPlan, RecoveryRefusal};
pub use crate::node::repair::comparison::Comparison;
pub use crate::node::repair::damage::ScrubCounters;
pub use crate::node::rpc::guest::{Caller, Guest};
pub use crate::node::session_seed::{NODE_ID_MAX, SESSION_SEED_FREE_BITS};
pub use crate::node::version::{ROUTERS_KNOWN_AFTER, check_upgrade_window};
pub use crate::replica::apply::EffectSink;
pub use crate::replica::leadership::Leadership;
pub use crate::replica::propose::pause::{AppliedCount, WritePause};
pub use crate::replica::propose::queue::EncodedPart;
pub use crate::replica::propose::spacing::Spacing;
pub use crate::replica::read::votes::FollowerVote;
pub use crate::replica::snapshot::receiving::RefusedSnapshot;
pub use crate::replica::stamps::TIME_AHEAD_MAX_MS;
pub use crate::replica::status::stall::StallReport;
pub use crate::replica::status::{FollowerStatus, RaftRole, ReplicaStatus};
pub use crate::replica::{KILLABLE_AFTER, Replica};
pub use crate::timing::Timing;
pub use crate::transport::Peers;
pub use crate::transport::dialer::{Dialer, TcpDialer};
pub use crate::transport::severable::severable;
