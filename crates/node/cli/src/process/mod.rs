//! The setup of the process: its allocator, its runtime, its name service and its data directory.

pub mod freed_memory;
#[cfg(target_env = "gnu")]
pub mod name_service;
pub mod redis_directory;
pub mod runtime;
