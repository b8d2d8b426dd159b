//! The measurements from which a node decides whether memory is low. A simulation supplies its own.

use crate::process::usage::{self, RealMemory};

/// Measures the memory of a node's process and of its machine.
pub trait MemoryMeter: Send + Sync {
    /// Returns the limit of the machine or container, and what is left of it. `None` if they are unknown.
    fn real_memory(&self) -> Option<RealMemory>;

    /// Returns the resident memory of the process, without mapped files.
    fn anonymous_bytes(&self) -> u64;

    /// Returns how much data a node must have in memory to count as the cause of low memory on its machine.
    fn guarded_bytes_min(&self) -> u64;
}

/// Reads the measurements from the kernel.
pub struct KernelMemoryMeter;

impl MemoryMeter for KernelMemoryMeter {
    fn real_memory(&self) -> Option<RealMemory> {
        usage::real_memory()
    }

    fn anonymous_bytes(&self) -> u64 {
        usage::anonymous_bytes()
    }

    fn guarded_bytes_min(&self) -> u64 {
        8 << 20
    }
}
