//! Replication: one Raft group for each shard, many of them on a node, and one log for all of them.
//!
//! There are three floors, and imports only go down:
//!
//! * [`node`]: what a node does for all its shards. It has four parts: what it knows about the cluster (`cluster_view.rs`), its
//!   data folder (`data_folder.rs`), the replicas it hosts (`hosted.rs`), and its lifetime (`lifetime.rs`). `node.rs` puts them
//!   together and gives everything that runs the parts that it needs:
//!   * `reconcile.rs` follows the topology. `founding.rs` founds a cluster, `hosting.rs` starts and stops replicas, `announce.rs`
//!     tells the cluster what this node knows, and `catch_up.rs` makes sure after a start that the topology is up to date.
//!   * `follow.rs` listens to the other nodes, and `updates.rs` tells them about this one. `service.rs` answers their calls.
//!   * `balance.rs` moves leaders, `handover.rs` gives leadership away, and `succession.rs` replaces leaders whose process has
//!     ended.
//!   * `joining.rs` takes new replicas into their shards. `scrub.rs` looks for damage, `audit.rs` compares replicas, and
//!     `heal.rs` makes damaged ones begin anew.
//!   * `version.rs` switches on what earlier releases do not understand. `stopped.rs` reads the folder of a stopped node.
//! * [`replica`]: one shard on this node. Writes go through `propose.rs` and `apply.rs`, linearizable reads through `read.rs` and
//!   `confirm.rs`. `members.rs` decides who holds the shard, `memory.rs` finds replicas whose data folder was restored from a
//!   copy, `divergence.rs` finds the losses that result if that fails,
//!   `snapshot_keeper.rs` keeps the log short, and `network.rs` talks to the other replicas.
//! * [`transport`]: the connections to other nodes. `roads.rs` finds a way around a broken network, and `heartbeats.rs` sends the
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
pub use node::admin_client::{Operator, OperatorError};
pub use node::bootstrap::discovery::rules::ClusterConflict;
pub use node::offline::reader::{ApplyPayload, Reach, StoppedFolder};
pub use node::options::{InitialCluster, NodeOptions, Role, SNAPSHOT_LOG_BYTES_DEFAULT, Scrub};
pub use node::peers::node_info::SPOKEN;
pub use node::repair::comparison::Comparison;
pub use node::repair::damage::ScrubCounters;
pub use node::session_seed::SESSION_SEED_FREE_BITS;
pub use offload::{do_file_work_in_turn, file_work, is_file_work_in_turn};
pub use replica::Replica;
pub use replica::apply::EffectSink;
pub use replica::leadership::Leadership;
pub use replica::propose::pause::{AppliedCount, WritePause};
pub use replica::propose::queue::EncodedPart;
pub use replica::status::{FollowerStatus, RaftRole, ReplicaStatus};
pub use timing::Timing;
pub use transport::Peers;
pub use transport::dialer::{Connection, Dialer, Stream, TcpDialer};
