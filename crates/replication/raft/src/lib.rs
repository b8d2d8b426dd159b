//! Replication: one Raft group for each shard, many of them on a node, and one log for all of them. Start reading at
//! [`RaftNode::start`], and at [`Replica::submit`] for the path of a write.
//!
//! There are three layers, and imports only go down:
//!
//! * [`node`]: the work that a node shares between its shards. It has four components: its view of the cluster
//!   (`cluster_view.rs`), its data directory (`data_directory.rs`), the replicas it hosts (`hosted.rs`), and its
//!   lifecycle (`lifetime.rs`). `node.rs` assembles them and gives each task the ones that it needs:
//!   * `reconcile.rs` reacts to the topology. `bootstrapper.rs` bootstraps a cluster, `hosting.rs` starts and stops
//!     replicas, `announce.rs` records this node's state in the metadata, and `catch_up.rs` brings the topology up to
//!     date after a start.
//!   * `peer_watch.rs` watches the other nodes, and `updates.rs` streams this node's state to them. `service.rs` serves
//!     their RPCs.
//!   * `balance.rs` spreads leaders, `leader_transfer.rs` transfers leadership away, and `fast_failover.rs` replaces
//!     leaders whose process has exited.
//!   * `join.rs` joins new replicas to their shards. `scrub.rs` looks for damage, `audit.rs` compares replicas, and
//!     `rebuild.rs` rebuilds damaged ones.
//!   * `version.rs` enables features that earlier releases do not support. `offline_reader.rs` reads the data directory
//!     of a stopped node.
//! * [`replica`]: one shard on this node. Writes go through `propose.rs` and `apply.rs`, linearizable reads through
//!   `read.rs` and `confirm.rs`. `members.rs` plans membership changes, `watermarks.rs` detects replicas whose data
//!   directory was restored from a copy, `divergence.rs` detects the lost writes if that fails, `snapshot_scheduler.rs`
//!   keeps the log short, and `peer_client.rs` calls the other replicas.
//! * [`transport`]: the connections to other nodes. `relay.rs` routes around a broken link, and `heartbeats.rs` sends the
//!   heartbeats of all shards together.
//!
//! The consensus engine's types stay in this crate (`type_config.rs`). The state machines do not know about replication, and
//! sockets, sessions and waiters belong to the server.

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
pub use node::offline::reader::{ApplyPayload, LogEnd, OfflineReader};
pub use node::options::{InitialCluster, NodeOptions, Role, SNAPSHOT_LOG_BYTES_DEFAULT, ScrubOptions};
pub use node::repair::comparison::Comparison;
pub use node::repair::damage::ScrubCounters;
pub use node::session_seed::SESSION_SEED_FREE_BITS;
pub use offload::{
    disable_offloading, drop_in_background, is_offloading_disabled, offload, offload_detached,
};
pub use replica::Replica;
pub use replica::apply::EffectSink;
pub use replica::leadership::Leadership;
pub use replica::propose::pause::{AppliedCount, WritePause};
pub use replica::propose::queue::EncodedPart;
pub use replica::status::{FollowerStatus, RaftRole, ReplicaStatus};
pub use timing::Timing;
pub use transport::Peers;
pub use transport::dialer::{Connection, Dialer, Stream, TcpDialer};
