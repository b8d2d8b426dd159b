//! Takes the point of a backup. Unlike an archiver, a backup may leave shards out, has no limit on the writes in transit, and may be
//! of a standby.

use std::collections::BTreeMap;

use futures_util::future::{join_all, try_join_all};
use rivermark_cluster::Topology;
use rivermark_cluster::standby::CopyProgress;
use rivermark_commands::Query;
use rivermark_commands::command::Fragment;
use rivermark_commands::point::{Answer, CommittedPoint, FinishedShard, PointError, PointQuery, Purpose};
use rivermark_protocol::ReplyError;
use rivermark_shards::Unavailable;
use rivermark_standby::messages;
use rivermark_types::{ShardId, Slot};
use rivermark_wire::backup as wire;

use super::{Attempt, Cut, Failure, Incoming, address, ask, owner, shards_of_point};
use crate::cluster::handle::ClusterHandle;
use crate::cluster::shards::Shards;
use crate::cluster::standby;

/// Why a backup has no point. Another attempt may succeed.
#[derive(Debug, thiserror::Error)]
pub enum BackupFailure {
    #[error("{reason}")]
    ShardDown { shard: ShardId, reason: String },
    #[error(transparent)]
    Point(PointError),
    #[error("a shard has no leader")]
    Leaderless,
    #[error("the cluster's role as a standby has changed meanwhile")]
    RoleChanged,
}

impl From<Failure> for BackupFailure {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Point(error) => Self::Point(error),
            Failure::Error(_) => Self::Leaderless,
        }
    }
}

/// Has the leaders keep a point until the backup claims it.
///
/// # Errors
/// See [`BackupFailure`].
pub async fn take(
    cluster: &ClusterHandle,
    shards: &Shards,
    request: &wire::BackupPointRequest,
) -> Result<wire::BackupPoint, BackupFailure> {
    let topology = shards.topology();
    let (involved, missing) = available_shards(shards, &topology, request.may_leave_out_shards).await?;
    let is_standby = topology.standby().is_read_only();
    // A partial backup does not need the metadata shard. Nothing then tells which point a standby has.
    let has_progress =
        is_standby && !(request.may_leave_out_shards && standby::progress(cluster).await.is_err());
    let attempt = Attempt {
        shards,
        topology: &topology,
        involved: &involved,
        purpose: Purpose::Backup,
        reader: request.reader,
        previous: 0,
        failures: request.failures,
    };
    // While the shards are paused, each has the last committed point: visible, or staged in full.
    let read_progress =
        async { Ok(if has_progress { standby::progress(cluster).await? } else { CopyProgress::default() }) };
    let (cut, progress) = attempt.run(read_progress).await?;
    try_join_all(involved.iter().map(|shard| deliver_in_transit(shards, &cut, *shard))).await?;
    // A promotion may have committed a point that some shards have yet to swap in.
    let committed = if progress.point == 0 { topology.standby().point } else { progress.point };
    let finished = finish(shards, &cut, committed, &progress).await?;
    if progress.point == 0 {
        let latest = if has_progress {
            cluster.current_topology().await.map_err(Failure::from)?
        } else {
            shards.topology()
        };
        let epoch = topology.standby().assigned.epoch;
        let is_stale = finished.values().any(|shard| shard.role_epoch > epoch) && !is_standby;
        if is_stale || latest.standby().is_read_only() != is_standby {
            return Err(BackupFailure::RoleChanged);
        }
    }
    let own_moment = finished.values().map(|shard| shard.moment).min().unwrap_or_default();
    let to_wire =
        |(first, last): &(Slot, Slot)| wire::SlotRange { first: first.get().into(), last: last.get().into() };
    let parts = cut.parts.iter().filter_map(|part| {
        Some(wire::BackupPointShard {
            shard: part.shard.get(),
            node: finished.get(&part.shard)?.node,
            bytes: cut.taken.get(&part.shard)?.stored_bytes,
            slots: part.slots.iter().map(to_wire).collect(),
        })
    });
    Ok(wire::BackupPoint {
        id: cut.id,
        moment_ms: progress.complete_at.unwrap_or(own_moment).get(),
        shards: parts.collect(),
        missing_shards: missing.iter().map(|shard| shard.get()).collect(),
        has_values: finished.values().any(|shard| shard.may_have_values),
        is_one_instant: !is_standby || progress.point != 0,
    })
}

/// Returns the shards that serve, and the others. Waiting for a leader must not hold up the writes of the other shards.
async fn available_shards(
    shards: &Shards,
    topology: &Topology,
    may_leave_out: bool,
) -> Result<(Vec<ShardId>, Vec<ShardId>), BackupFailure> {
    let all = shards_of_point(topology);
    let answers = join_all(all.iter().map(|shard| shards.clients.query(*shard, [Query::ReadIndex]))).await;
    let may_leave_out = may_leave_out && answers.iter().any(Result::is_ok);
    let mut available = Vec::new();
    let mut missing = Vec::new();
    for (shard, answer) in all.into_iter().zip(answers) {
        match answer {
            Ok(_) => available.push(shard),
            Err(_) if may_leave_out => missing.push(shard),
            Err(Unavailable::NoLeader { reason, .. }) => {
                return Err(BackupFailure::ShardDown { shard, reason });
            }
            Err(_) => {
                return Err(BackupFailure::ShardDown {
                    shard,
                    reason: "its leader does not answer".to_owned(),
                });
            }
        }
    }
    Ok((available, missing))
}

/// Passes a shard's writes in transit to the points of their receivers, a page at a time.
async fn deliver_in_transit(shards: &Shards, cut: &Cut, sender: ShardId) -> Result<(), Failure> {
    let point = cut.id;
    let mut skipped = 0;
    loop {
        let query = PointQuery::InTransit { point, skipped: skipped as u64 };
        let Answer::InTransit { outgoing, held } = ask(shards, sender, query).await? else {
            return Err(ReplyError::OutcomeUnknown.into());
        };
        let count = outgoing.len() + held.len();
        if count == 0 {
            return Ok(());
        }
        let mut incoming = Incoming::new();
        address(&mut incoming, &cut.parts, (sender, skipped), outgoing, held);
        incoming.retain(|shard, _| cut.taken.contains_key(shard));
        let deliver = |(shard, incoming)| ask(shards, shard, PointQuery::Deliver { point, incoming });
        try_join_all(incoming.into_iter().map(deliver)).await?;
        skipped += count;
    }
}

/// Tells each shard which point of a source it is to show.
async fn finish(
    shards: &Shards,
    cut: &Cut,
    committed: u64,
    progress: &CopyProgress,
) -> Result<BTreeMap<ShardId, FinishedShard>, Failure> {
    let completion: Vec<Fragment> =
        messages::open_completion(&progress.completion).ok_or(PointError::Mismatch)?;
    let finish = async |shard: &ShardId| {
        let own = completion.iter().filter(|fragment| owner(&cut.parts, fragment.key.slot()) == *shard);
        let committed = CommittedPoint { point: committed, completion: own.cloned().collect() };
        match ask(shards, *shard, PointQuery::Finish { point: cut.id, committed }).await? {
            Answer::Finished(finished) => Ok((*shard, finished)),
            _ => Err(Failure::from(ReplyError::OutcomeUnknown)),
        }
    };
    Ok(try_join_all(cut.taken.keys().map(finish)).await?.into_iter().collect())
}
