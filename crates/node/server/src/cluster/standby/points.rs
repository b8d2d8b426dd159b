//! Takes a point of all shards for a follower or an archiver, and passes its reads to their leaders (`shards/src/leader/points.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use rivermark_cluster::Topology;
use rivermark_commands::codec::{Reader, WireValue};
use rivermark_commands::command::{Fragment, MessageId, Scope, ShardPair};
use rivermark_commands::point::{
    Answer, KeyRange, Page, PointError, PointQuery, ReadRequest, ReadTask, Selection, TakenShard,
};
use rivermark_commands::{Outcome, Query};
use rivermark_protocol::ReplyError;
use rivermark_standby::messages::{Point, PointRequest, PointShard};
use rivermark_types::limits::COMPLETION_BYTES_MAX;
use rivermark_types::{KeyPosition, SLOT_COUNT, ShardId, Slot, UnixMillis};
use tokio::time::{Instant, sleep};

use super::failure::Failure;
use crate::cluster::handle::ClusterHandle;
use crate::cluster::shards::{LeaseError, MoveLease, Shards};

/// How long a leader waits for the others at the first attempt. It doubles with each failure, up to the leaders' own limit.
const FIRST_PAUSE_MS: u64 = 50;
/// From this many failures on, RENAME and COPY between shards wait for the point.
const FAILURES_WITHOUT_LEASE: u32 = 3;
/// A key that has arrived stays in its sender's outbox for a moment.
const OUTBOX_WAIT: Duration = Duration::from_millis(100);
/// No outbox reaches this number, so a held dead letter is applied after all messages of its shard pair.
const FIRST_HELD_NUMBER: u64 = 1 << 63;

pub(super) async fn take(
    cluster: &ClusterHandle,
    shards: &Shards,
    request: PointRequest,
) -> Result<Point, Failure> {
    let topology = shards.topology();
    // A shard that is still forming has nothing, and may have no leader. A retired one may still have dead letters to send.
    let involved =
        topology.stream_shards().filter(|it| !it.is_unused() || topology.migration_of(it.id).is_some());
    let involved: Vec<ShardId> = involved.map(|shard| shard.id).collect();
    if let Some(point) = request.keep {
        join_all(involved.iter().map(|shard| ask(shards, *shard, PointQuery::Keep { point }))).await;
        return Ok(Point::default());
    }
    // It is positive, so that XSTANDBY INFO can show it as an integer.
    let id = rand::random_range(1..=i64::MAX as u64);
    let lease = if request.failures >= FAILURES_WITHOUT_LEASE {
        Some(stop_moves(shards, &topology).await?)
    } else {
        None
    };
    let began = Instant::now();
    let taken = take_shards(cluster, shards, &involved, id, &request).await;
    let paused_us = began.elapsed().as_micros() as u64;
    if let Some(lease) = lease {
        lease.release_later(&shards.clients);
    }
    let (time, taken) = taken?;
    let parts = slots_of(&topology, &taken).ok_or(PointError::Migrating)?;
    Ok(Point {
        id,
        cluster_id: format!("{:032x}", topology.cluster_id().unwrap_or(0)).into(),
        time,
        paused_us,
        stored_bytes: taken.values().map(|shard| shard.stored_bytes).sum(),
        completion: complete(shards, id, &request.selection, &parts, taken).await?,
        shards: parts,
    })
}

async fn stop_moves(shards: &Shards, topology: &Topology) -> Result<MoveLease, Failure> {
    let scopes: Vec<_> = topology.slot_owners().map(|shard| (shard.id, Scope::All)).collect();
    let lease =
        MoveLease::acquire(&shards.clients, topology, &scopes).await.map_err(|error| match error {
            LeaseError::Refused(outcome) if rivermark_router::needs_new_plan(&outcome) => {
                PointError::Migrating.into()
            }
            LeaseError::Refused(_) => PointError::KeyInTransit.into(),
            LeaseError::Unavailable(_, error) => Failure::from(error),
        })?;
    sleep(OUTBOX_WAIT).await;
    Ok(lease)
}

/// Pauses the shards, and has each keep its state. Every write that was acknowledged before the returned time is in the point, and
/// none that was sent after it.
async fn take_shards(
    cluster: &ClusterHandle,
    shards: &Shards,
    involved: &[ShardId],
    point: u64,
    &PointRequest { reader, previous, failures, .. }: &PointRequest,
) -> Result<(UnixMillis, BTreeMap<ShardId, TakenShard>), Failure> {
    let limit_ms = FIRST_PAUSE_MS << failures.min(u8::BITS);
    try_join_all(involved.iter().map(|shard| ask(shards, *shard, PointQuery::Pause { point, limit_ms })))
        .await?;
    let time = cluster.raft.now();
    let take = async |shard: &ShardId| match ask(shards, *shard, PointQuery::Take { point, reader, previous })
        .await?
    {
        Answer::Taken(taken) => Ok((*shard, taken)),
        _ => Err(Failure::from(ReplyError::OutcomeUnknown)),
    };
    // Each leader resumes when it is asked, so all are asked even if one has failed.
    Ok((time, join_all(involved.iter().map(take)).await.into_iter().collect::<Result<_, _>>()?))
}

/// Returns the shards of a point with their slots. `None` unless every slot is in exactly one shard. Between two steps of a
/// migration, some are in none.
fn slots_of(topology: &Topology, taken: &BTreeMap<ShardId, TakenShard>) -> Option<Vec<PointShard>> {
    let mut parts = Vec::new();
    for (&shard, TakenShard { slot_epoch, slots, previous, losses, .. }) in taken {
        let slots = match *slot_epoch {
            0 => topology
                .shard(shard)?
                .slots
                .as_slice()
                .iter()
                .map(|range| (range.first(), range.last()))
                .collect(),
            // That migration may involve a shard that was not asked.
            later if later > topology.epoch() => return None,
            _ => slots.clone(),
        };
        parts.push(PointShard { shard, slots, previous: *previous, losses: losses.clone() });
    }
    let mut ranges: Vec<_> = parts.iter().flat_map(|part| &part.slots).collect();
    ranges.sort_unstable();
    let end =
        ranges.into_iter().try_fold(0, |next, (first, last)| (first.get() == next).then(|| last.get() + 1));
    (end == Some(SLOT_COUNT)).then_some(parts)
}

/// Has each shard apply, to a copy of the point, the messages that the others have for it.
async fn complete(
    shards: &Shards,
    point: u64,
    selection: &Selection,
    parts: &[PointShard],
    taken: BTreeMap<ShardId, TakenShard>,
) -> Result<Vec<Fragment>, Failure> {
    let owner = |slot: Slot| {
        parts.iter().find(|it| it.slots.iter().any(|(first, last)| (*first..=*last).contains(&slot)))
    };
    let mut incoming: BTreeMap<ShardId, Vec<(MessageId, Bytes)>> = BTreeMap::new();
    for (sender, TakenShard { outgoing, held, has_queued_parts, .. }) in taken {
        if has_queued_parts {
            incoming.entry(sender).or_default();
        }
        for (id, part) in outgoing {
            incoming.entry(id.shard_pair.to).or_default().push((id, part));
        }
        for (number, (slot, letter)) in (FIRST_HELD_NUMBER..).zip(held) {
            let to = owner(slot).ok_or(PointError::Migrating)?.shard;
            incoming
                .entry(to)
                .or_default()
                .push((MessageId { shard_pair: ShardPair { from: sender, to }, number }, letter));
        }
    }
    if incoming.values().flatten().map(|(_, part)| part.len()).sum::<usize>() > COMPLETION_BYTES_MAX {
        return Err(PointError::CompletionTooLarge.into());
    }
    incoming.retain(|shard, _| parts.iter().any(|part| part.shard == *shard));
    let complete = |(shard, incoming)| {
        ask(shards, shard, PointQuery::Complete { point, selection: selection.clone(), incoming })
    };
    let mut completion = Vec::new();
    for answer in try_join_all(incoming.into_iter().map(complete)).await? {
        let Answer::Completion(fragments) = answer else { return Err(ReplyError::OutcomeUnknown.into()) };
        completion.extend(fragments);
    }
    let fits = completion.iter().map(Fragment::bytes).sum::<usize>() <= COMPLETION_BYTES_MAX;
    if fits { Ok(completion) } else { Err(PointError::CompletionTooLarge.into()) }
}

pub(super) async fn read(shards: &Shards, mut request: ReadRequest) -> Result<Page, Failure> {
    let topology = shards.topology();
    let first_slot = match &request.task {
        Some(ReadTask::List { keys: KeyRange::Between(first, _), .. }) => Some(first.slot()),
        Some(ReadTask::List { keys: KeyRange::One(key), .. } | ReadTask::Export(key)) => Some(key.slot()),
        Some(ReadTask::Changes { .. } | ReadTask::Compare { .. } | ReadTask::ListPoint { .. }) | None => None,
    };
    let shard = first_slot.map_or(request.shard, |slot| topology.shard_of(slot));
    let shard = shard.and_then(|shard| topology.shard(shard)).ok_or(PointError::PointGone)?;
    // A listing ends where the slots of another shard begin.
    let mut end = None;
    if let Some(ReadTask::List { keys: KeyRange::Between(first, last), .. }) = &mut request.task {
        let own = shard
            .slots
            .as_slice()
            .iter()
            .find(|range| range.contains(first.slot()))
            .ok_or(PointError::Migrating)?;
        *last = KeyPosition::last_of_slot(own.last()).min(*last);
        end = Some(*last);
    }
    match ask(shards, shard.id, PointQuery::Read { request, slot_epoch: topology.slot_epoch(shard.id) })
        .await?
    {
        Answer::Page(page) => Ok(Page { listed_up_to: page.listed_up_to.or(end), ..page }),
        _ => Err(ReplyError::OutcomeUnknown.into()),
    }
}

async fn ask(shards: &Shards, shard: ShardId, query: PointQuery) -> Result<Answer, Failure> {
    let answer = match &shards.clients.query(shard, [Query::Point(Box::new(query))]).await?[..] {
        [Outcome::Bytes(encoded)] => Answer::decode(&mut Reader::new(encoded)).ok(),
        // The shard has been removed.
        _ => Some(Answer::Failed(PointError::Migrating)),
    };
    match answer.ok_or(ReplyError::OutcomeUnknown)? {
        Answer::Failed(error) => Err(error.into()),
        answer => Ok(answer),
    }
}
