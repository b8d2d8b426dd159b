//! A node's memory and CPU, with their limits.

use std::time::Duration;

use rivermark_wire::peer as wire;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeUsage {
    /// The memory of the process, as the kernel counts it.
    pub memory_resident_bytes: u64,
    /// The memory of the machine, or the container's limit if that is less.
    pub memory_limit_bytes: Option<u64>,
    /// What the node's replicas store, as `maxmemory` counts it.
    pub stored_bytes: u64,
    /// Absent if `maxmemory` is 0.
    pub maxmemory_bytes: Option<u64>,
    /// In thousandths of a core, over the last two seconds.
    pub cpu_millicores: u64,
    /// The cores that the process may use, or the container's quota if that is less.
    pub cpu_limit_millicores: Option<u64>,
}

/// The average load of a process that used this much CPU time while `elapsed` passed.
pub(crate) fn millicores(used: Duration, elapsed: Duration) -> u64 {
    (used.as_micros() * 1000).checked_div(elapsed.as_micros()).unwrap_or(0) as u64
}

macro_rules! convert_usage {
    ($($from:ty => $to:ty),+) => {$(
        impl From<$from> for $to {
            fn from(from: $from) -> Self {
                Self {
                    memory_resident_bytes: from.memory_resident_bytes,
                    memory_limit_bytes: from.memory_limit_bytes,
                    stored_bytes: from.stored_bytes,
                    maxmemory_bytes: from.maxmemory_bytes,
                    cpu_millicores: from.cpu_millicores,
                    cpu_limit_millicores: from.cpu_limit_millicores,
                }
            }
        }
    )+};
}
convert_usage!(wire::Usage => NodeUsage, NodeUsage => wire::Usage);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_core_is_a_thousand_millicores() {
        let load = |used, elapsed| millicores(Duration::from_millis(used), Duration::from_millis(elapsed));
        assert_eq!([load(2000, 2000), load(3000, 2000), load(10, 2000), load(10, 0)], [1000, 1500, 5, 0]);
    }
}
