//! From which version of the cluster on ([`crate::Topology::version`]) all nodes understand a feature.

/// Backups, and the commands that restore them.
pub const BACKUPS: u32 = 2;
/// The bounds of shards, and reads that are answered in portions.
pub const BOUNDS: u32 = 2;
/// Transactions, RENAME and COPY over several shards.
pub const OUTBOX: u32 = 2;
/// Slices that name the next one.
pub const SLICES: u32 = 2;
