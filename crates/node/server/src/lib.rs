//! The data path of a node: it serves Redis clients on top of the replicated shards.
//!
//! Start at [`connection`] for the path of a request. `rivermark_control` assembles and starts a node. Each module imports
//! only from those above it:
//!
//! | module | contains |
//! |---|---|
//! | [`process`] | the clock, signals, sockets, open files, memory and disk space |
//! | [`security`] | TLS and the cluster secret |
//! | [`cluster`] | the metadata and the shards as requests use them, and the outbox relay |
//! | [`clients`] | the registry of connections, their state and their permissions |
//! | [`telemetry`] | command statistics, the latency monitor and the slow log |
//! | [`node`] | the services above, put together |
//! | [`execute`] | dispatch, and the handlers of commands |
//! | [`connection`] | listeners, pipelining and the I/O of a connection |
//! | [`peer_port`] | the listener for other nodes |
//!
//! An async function is compiled in the crate that polls it, and `rivermark_control` is not optimised. So this crate spawns or boxes
//! the futures that serve commands.

// These macros panic at a closed pipe: use `rivermark_output`.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod clients;
pub mod cluster;
pub mod connection;
pub mod execute;
pub mod node;
pub mod peer_port;
pub mod process;
pub mod security;
pub mod telemetry;
pub use rivermark_shards::THREAD_STACK_BYTES;
