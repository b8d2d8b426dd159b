//! The node as a library, and the rivermark binary.
//!
//! The way of a request: [`net::connection`] decodes it and keeps replies in order, as [`net::pipeline`] decides.
//! [`dispatch`] finds out what the request needs. [`net::run`] takes consecutive requests to the shards together,
//! [`execute`] runs the others with the services of the [`node`] that they need, [`shards`] is the path to the shards'
//! leaders, and [`reply`] writes the answers.
//!
//! [`start`] puts a node together, [`shutdown`] stops it, and [`dev`] runs a whole cluster on one machine.

// These macros panic at a closed pipe: use `rivermark_output`.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod clients;
pub mod cluster;
pub mod connection;
pub mod execute;
pub mod health;
pub mod http;
pub mod inspect;
pub mod node;
pub mod process;
pub mod security;
pub mod startup;
pub mod telemetry;
