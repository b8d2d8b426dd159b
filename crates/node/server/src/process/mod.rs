//! The process and its machine: clock, signals, sockets, open files, memory and disk space.

pub mod clock;
pub mod data_lock;
pub mod disk;
pub mod linger;
pub mod memory;
pub mod open_files;
pub mod reexec;
pub mod shutdown_request;
pub mod shutdown_signals;
pub mod sighup;
pub mod socket;
pub mod usage;
pub mod version;
