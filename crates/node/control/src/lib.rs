//! The control plane of a node: all that no client's command waits for. Start at [`startup::start`] for how a node is assembled.
//!
//! Each module imports only from those above it:
//!
//! | module | contains |
//! |---|---|
//! | [`health`] | status, health checks, readiness and `doctor` |
//! | [`inspect`] | statistics of streams and groups |
//! | [`node`] | all services put together, and the coordinator of goals |
//! | [`http`] | probes, metrics and the console |
//! | [`startup`] | start, background tasks and shutdown |
//!
//! Operators select a node's log lines with the filter `rivermark_server`, so each file that logs has a `LOG_TARGET` below that.

// These macros panic at a closed pipe: use `rivermark_output`.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod erasure;
pub mod health;
mod http;
mod inspect;
mod node;
pub mod startup;

pub use self::http::metrics::series::SERIES;
