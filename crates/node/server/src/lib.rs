//! A Rivermark node: it serves Redis clients and operators on top of the replicated shards.
//!
//! Start at [`connection`] for the path of a request, and at [`startup::start`] for how a node is assembled. Each module imports
//! only from those above it:
//!
//! | module | contains |
//! |---|---|
//! | [`process`] | the clock, signals, sockets, open files, memory and disk space |
//! | [`security`] | TLS and the cluster secret |
//! | [`cluster`] | the metadata and the shards as requests use them, and the outbox relay |
//! | [`clients`] | the registry of connections, their state and their permissions |
//! | [`telemetry`] | command statistics, the latency monitor and the slow log |
//! | [`health`] | status, health checks, readiness and `doctor` |
//! | [`inspect`] | statistics of streams and groups |
//! | [`node`] | the services above, put together |
//! | [`execute`] | dispatch, and the handlers of commands |
//! | [`connection`] | listeners, pipelining and the I/O of a connection |
//! | [`http`] | probes, metrics and the console |
//! | [`startup`] | start, background tasks, the RPC port and shutdown |

// These macros panic at a closed pipe: use `rivermark_output`.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod clients;
mod cluster;
mod connection;
pub mod erasure;
mod execute;
pub mod health;
mod http;
mod inspect;
mod node;
pub mod process;
pub mod security;
pub mod startup;
mod telemetry;
