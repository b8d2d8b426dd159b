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

pub mod access;
pub mod anew;
pub mod clients;
pub mod clock;
pub mod console;
pub mod data_lock;
pub mod disk_room;
pub mod dispatch;
pub mod doctor;
pub mod durations;
pub mod events;
pub mod execute;
pub mod gather;
pub mod hangup;
pub mod health;
pub mod health_watch;
pub mod http;
pub mod judge;
pub mod latency;
pub mod metrics;
pub mod monitors;
pub mod net;
pub mod node;
pub mod open_files;
pub mod pauses;
pub mod platform;
pub mod process;
pub mod rates;
pub mod readiness;
pub mod reply;
pub mod routers;
pub mod rpc;
pub mod running;
pub mod sampling;
pub mod saves;
pub mod secret;
pub mod sentinel;
pub mod session;
pub mod settings;
pub mod shutdown;
pub mod shutdown_order;
pub mod slow_log;
pub mod start;
pub mod stats;
pub mod status;
pub mod survey;
pub mod task;
pub mod tls;
pub mod upgrade;
pub mod version;
pub mod vitals;
