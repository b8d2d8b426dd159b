//! One load generator for Rivermark and comparable systems: servers that speak RESP and, if built with its feature,
//! NATS JetStream. Start reading at [`run()`].
//!
//! Measurements are interleaved (each round measures every target once) and compared as ratios of medians,
//! because the machine's speed drifts. Nothing here asserts a time.

// These macros panic at a closed pipe: use `rivermark_output`.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod arguments;
mod chat;
mod connection;
mod delivery;
mod group;
#[cfg(feature = "jetstream")]
mod jetstream;
mod list_queue;
mod many_streams;
mod measurement;
mod placement;
mod prepare;
mod range;
mod replay;
mod reply;
mod report;
mod request_reply;
mod run;
mod script_queue;
mod timestamped;
mod workers;
mod workload;
mod write;

pub use arguments::{BenchArguments, Shape, Target};
pub use run::run;
