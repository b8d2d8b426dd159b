//! Recoveries: a shard that has lost most of its replicas goes on from one of them. See decision 0038.

pub(crate) mod record;

/// More shards than the lost log entries of the metadata shard can have added. Their replicas may return.
pub(crate) const SHARD_IDS_SKIPPED: u32 = 10_000;
