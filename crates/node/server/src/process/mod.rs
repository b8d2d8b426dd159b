//! The process and its machine: clock, signals, sockets, open files, memory and disk space.

mod cgroup;
pub mod clock;
pub mod cpu_limit;
pub mod data_lock;
pub mod disk;
pub(crate) mod linger;
pub(crate) mod memory;
pub mod memory_meter;
pub mod open_files;
pub mod pop_drain;
pub mod reexec;
pub mod shutdown_request;
pub mod shutdown_signals;
pub mod sighup;
pub mod socket;
pub mod usage;
pub mod version;
