//! The version of the cluster as a machine knows it. All replicas learn it at the same log entry, so it may decide what a
//! command does.

use rivermark_types::versions;

use crate::bounds::Bounds;

/// The version from the last `Command::Version`; zero before the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Version(pub u32);

impl Version {
    /// Version 2 has no such command. Its shards infer it from having bounds.
    pub fn get(self, bounds: &Bounds) -> u32 {
        match self.0 {
            0 if bounds.are_set() => versions::BOUNDS,
            0 => versions::FIRST,
            recorded => recorded,
        }
    }

    /// Whether blobs have the same ids on all replicas, and may be cold.
    pub fn has_history(self) -> bool {
        self.0 >= versions::HISTORY
    }

    pub fn raise(&mut self, version: u32) {
        self.0 = self.0.max(version).max(versions::MACHINE_VERSION);
    }
}
