//! The harness for black-box tests: real servers on free ports, and a client that returns replies exactly as they were
//! sent. Start reading at [`Cluster`] and [`Connection`].

mod binary;
mod clock;
pub mod cluster;
pub mod compose;
pub mod keys;
pub mod load;
pub mod notation;
pub mod ports;
pub mod redis_server;
pub mod releases;
pub mod resp;
pub mod values;

use std::path::Path;

pub use clock::SystemClock;
pub use cluster::{Cluster, ExtraNode};
pub use compose::Compose;
pub use redis_server::{Flavor, RedisServer};
pub use resp::{Connection, Reply};

/// The repository's root.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ has a parent")
}

/// A size or seed that the environment may set.
///
/// # Panics
/// If the variable is set to something that is not a number.
pub fn environment_number(name: &str, default: u64) -> u64 {
    std::env::var(name)
        .map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name} must be a number")))
}
