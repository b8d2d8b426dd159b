//! The memory of a simulated machine.

use parking_lot::Mutex;
use rivermark_server::process::memory_meter::MemoryMeter;
use rivermark_server::process::usage::RealMemory;

const LIMIT_BYTES: u64 = 2 << 30;

/// What is in use, beside the little that a simulated node stores.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryLoad {
    /// By other processes.
    pub others_bytes: u64,
    /// By the node's process, as when a clone of a shard keeps old data alive.
    pub own_bytes: u64,
}

impl MemoryLoad {
    /// Makes a load that leaves so much available.
    pub fn leaving(available_bytes: u64, own_bytes: u64) -> Self {
        Self { others_bytes: LIMIT_BYTES - available_bytes - own_bytes, own_bytes }
    }
}

#[derive(Default)]
pub struct SimulatedMemory(Mutex<MemoryLoad>);

impl SimulatedMemory {
    pub fn set(&self, load: MemoryLoad) {
        *self.0.lock() = load;
    }
}

impl MemoryMeter for SimulatedMemory {
    fn real_memory(&self) -> Option<RealMemory> {
        let MemoryLoad { others_bytes, own_bytes } = *self.0.lock();
        Some(RealMemory { limit_bytes: LIMIT_BYTES, available_bytes: LIMIT_BYTES - others_bytes - own_bytes })
    }

    fn anonymous_bytes(&self) -> u64 {
        self.0.lock().own_bytes
    }

    /// A simulated node stores only kilobytes.
    fn guarded_bytes_min(&self) -> u64 {
        1
    }
}
