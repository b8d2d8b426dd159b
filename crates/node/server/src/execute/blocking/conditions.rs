//! What a blocked read waits for at each of its shards.

use rivermark_cluster::Topology;
use rivermark_commands::command::XReadGroup;
use rivermark_commands::query::XRead;
use rivermark_protocol::ReplyError;
use rivermark_router::by_shard;
use rivermark_shards::{GroupWait, WaitCondition};
use rivermark_types::{EntryId, ShardId, StreamKey};

use crate::cluster::reply::unroutable;

pub(super) type Conditions = Result<Vec<(ShardId, WaitCondition)>, ReplyError>;

pub(super) fn read_conditions(topology: &Topology, read: &XRead, resolved: &[EntryId]) -> Conditions {
    let after = read.streams.iter().zip(resolved).map(|((key, _), id)| (key.clone(), *id));
    let shares = by_shard(after, topology).map_err(unroutable)?;
    Ok(shares.into_iter().map(|share| (share.shard, WaitCondition::Entries(share.items))).collect())
}

pub(super) fn group_conditions(topology: &Topology, read: &XReadGroup) -> Conditions {
    let keys = read.streams.iter().map(|(key, _)| key.clone());
    let shares = by_shard(keys, topology).map_err(unroutable)?;
    let condition = |keys| WaitCondition::Group(group_wait(read, keys));
    Ok(shares.into_iter().map(|share| (share.shard, condition(share.items))).collect())
}

pub(super) fn group_wait(read: &XReadGroup, keys: Vec<StreamKey>) -> GroupWait {
    // MAXCOUNT limits what the reader takes, as COUNT does. No more than that may be reserved for it.
    let count = [read.count, read.budget.entries].into_iter().flatten().min();
    let XReadGroup { claim_min_idle_ms, acknowledgement, .. } = *read;
    GroupWait {
        group: read.group.clone(),
        keys,
        count,
        claim_min_idle_ms,
        consumer: read.consumer.clone(),
        acknowledgement,
    }
}
