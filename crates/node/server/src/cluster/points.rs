//! Takes a point of all shards, and passes its reads to their leaders (`shards/src/leader/points.rs`).
//!
//! Every copy of a cluster is read from a point. Followers and archivers read it as edits, and a backup reads it as records.

pub mod backup;
mod failure;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use rivermark_cluster::Topology;
use rivermark_commands::codec::{Reader, WireValue};
use rivermark_commands::command::{Fragment, MessageId, Scope, ShardPair};
use rivermark_commands::point::{
    Answer, KeyRange, Page, PointError, PointQuery, PreviousState, Purpose, ReadRequest, ReadTask, Selection,
    TakenShard, held_dead_letter_id,
};
use rivermark_commands::{Outcome, Query};
use rivermark_protocol::ReplyError;
use rivermark_raft::mutants::{self, Mutant};
use rivermark_standby::messages::{Point, PointRequest, PointShard};
use rivermark_types::limits::COMPLETION_BYTES_MAX;
use rivermark_types::{KeyPosition, SLOT_COUNT, ShardId, Slot, versions};
use tokio::time::{Instant, sleep};

pub(crate) use self::failure::{Failure, sealed};
use crate::cluster::handle::ClusterHandle;
use crate::cluster::shards::{LeaseError, MoveLease, Shards};

/// How long a leader waits for the others at the first attempt. It doubles with each failure, up to the leaders' own limit.
const FIRST_PAUSE_MS: u64 = 50;
/// From this many failures on, RENAME and COPY between shards wait for the point.
const FAILURES_WITHOUT_LEASE: u32 = 3;
/// A key that has arrived stays in its sender's outbox for a moment.
const OUTBOX_WAIT: Duration = Duration::from_millis(100);

/// Returns the reply of XSTANDBY POINT, for an archiver.
///
/// # Errors
/// A shard has no leader.
pub async fn take_for_archiver(
    cluster: &ClusterHandle,
    shards: &Shards,
    request: PointRequest,
) -> Result<Bytes, ReplyError> {
    sealed(take_or_keep(cluster, shards, Purpose::Archive, request).await)
}

/// Returns the reply of XSTANDBY READ, for an archiver.
///
/// # Errors
/// The shard has no leader.
pub async fn read_for_archiver(shards: &Shards, request: ReadRequest) -> Result<Bytes, ReplyError> {
    sealed(read(shards, request).await)
}

/// Both requests have one message.
pub(crate) async fn take_or_keep(
    cluster: &ClusterHandle,
    shards: &Shards,
    purpose: Purpose,
    request: PointRequest,
) -> Result<Point, Failure> {
    match request.keep {
        Some(point) => {
            keep(shards, point).await;
            Ok(Point::default())
        }
        None => take(cluster, shards, purpose, request).await,
    }
}

async fn keep(shards: &Shards, point: u64) {
    let involved = shards_of_point(&shards.topology());
    join_all(involved.iter().map(|shard| ask(shards, *shard, PointQuery::Keep { point }))).await;
}

async fn take(
    cluster: &ClusterHandle,
    shards: &Shards,
    purpose: Purpose,
    request: PointRequest,
) -> Result<Point, Failure> {
    let PointRequest { reader, previous, failures, selection, .. } = request;
    let topology = shards.topology();
    let involved = shards_of_point(&topology);
    let attempt =
        Attempt { shards, topology: &topology, involved: &involved, purpose, reader, previous, failures };
    let (cut, time) = attempt.run(async { Ok(cluster.raft.now()) }).await?;
    Ok(Point {
        id: cut.id,
        cluster_id: format!("{:032x}", topology.cluster_id().unwrap_or(0)).into(),
        time,
        paused_us: cut.paused.as_micros() as u64,
        stored_bytes: cut.taken.values().map(|shard| shard.stored_bytes).sum(),
        completion: complete(shards, cut.id, &selection, &cut.parts, cut.taken).await?,
        shards: cut.parts,
    })
}

/// A shard that is still forming has nothing, and may have no leader. A retired one may still have dead letters to send.
fn shards_of_point(topology: &Topology) -> Vec<ShardId> {
    let involved =
        topology.stream_shards().filter(|it| !it.is_unused() || topology.migration_of(it.id).is_some());
    involved.map(|shard| shard.id).collect()
}

/// An attempt to have the leaders keep their states of one instant.
struct Attempt<'a> {
    shards: &'a Shards,
    topology: &'a Topology,
    /// All shards of the point, unless a backup leaves some out.
    involved: &'a [ShardId],
    purpose: Purpose,
    reader: u64,
    previous: u64,
    failures: u32,
}

/// The states that the leaders keep.
struct Cut {
    id: u64,
    paused: Duration,
    taken: BTreeMap<ShardId, TakenShard>,
    /// Also of the shards that were left out.
    parts: Vec<PointShard>,
}

impl Attempt<'_> {
    /// `while_paused` runs when all shards are paused. Every write that was acknowledged before that is in the point, and none that was
    /// sent after it.
    async fn run<T>(
        &self,
        while_paused: impl Future<Output = Result<T, Failure>>,
    ) -> Result<(Cut, T), Failure> {
        // It is positive, so that XSTANDBY INFO can show it as an integer.
        let id = rand::random_range(1..=i64::MAX as u64);
        let lease =
            if self.failures >= FAILURES_WITHOUT_LEASE { Some(self.stop_moves().await?) } else { None };
        let began = Instant::now();
        let taken = self.take_shards(id, while_paused).await;
        let paused = began.elapsed();
        if let Some(lease) = lease {
            lease.release_later(&self.shards.clients);
        }
        let (taken, observed) = taken?;
        let parts = slots_of(self.topology, &taken).ok_or(PointError::Migrating)?;
        Ok((Cut { id, paused, taken, parts }, observed))
    }

    async fn stop_moves(&self) -> Result<MoveLease, Failure> {
        let owners = self.topology.slot_owners().filter(|shard| self.involved.contains(&shard.id));
        let scopes: Vec<_> = owners.map(|shard| (shard.id, Scope::All)).collect();
        let lease =
            MoveLease::acquire(&self.shards.clients, self.topology, &scopes).await.map_err(|error| {
                match error {
                    LeaseError::Refused(outcome) if rivermark_router::needs_new_plan(&outcome) => {
                        PointError::Migrating.into()
                    }
                    LeaseError::Refused(_) => PointError::KeyInTransit.into(),
                    LeaseError::Unavailable(_, error) => Failure::from(error),
                }
            })?;
        sleep(OUTBOX_WAIT).await;
        Ok(lease)
    }

    async fn take_shards<T>(
        &self,
        point: u64,
        while_paused: impl Future<Output = Result<T, Failure>>,
    ) -> Result<(BTreeMap<ShardId, TakenShard>, T), Failure> {
        let Self { shards, involved, purpose, reader, previous, failures, .. } = *self;
        let limit_ms = FIRST_PAUSE_MS << failures.min(u8::BITS);
        try_join_all(involved.iter().map(|shard| ask(shards, *shard, PointQuery::Pause { point, limit_ms })))
            .await?;
        let observed = while_paused.await?;
        let query = if self.topology.version() >= versions::BACKUPS_FROM_POINTS {
            PointQuery::TakeFor { purpose, point, reader, previous }
        } else {
            PointQuery::Take { point, reader, previous }
        };
        let take = async |shard: &ShardId| match ask(shards, *shard, query.clone()).await? {
            Answer::Taken(taken) => Ok((*shard, taken)),
            _ => Err(Failure::from(ReplyError::OutcomeUnknown)),
        };
        // Each leader resumes when it is asked, so all are asked even if one has failed.
        Ok((join_all(involved.iter().map(take)).await.into_iter().collect::<Result<_, _>>()?, observed))
    }
}

/// Returns the shards of a point with their slots. `None` unless every slot is in exactly one shard. Between two steps of a
/// migration, some are in none.
fn slots_of(topology: &Topology, taken: &BTreeMap<ShardId, TakenShard>) -> Option<Vec<PointShard>> {
    let mut parts = Vec::new();
    for shard in shards_of_point(topology) {
        let taken = taken.get(&shard);
        let slots = match taken.filter(|taken| taken.slot_epoch > 0) {
            None => topology
                .shard(shard)?
                .slots
                .as_slice()
                .iter()
                .map(|range| (range.first(), range.last()))
                .collect(),
            // That migration may involve a shard that was not asked.
            Some(later) if later.slot_epoch > topology.epoch() => return None,
            Some(taken) => taken.slots.clone(),
        };
        let previous = taken.map_or(PreviousState::Missing, |taken| taken.previous);
        let mut losses = taken.map(|taken| taken.losses.clone()).unwrap_or_default();
        if mutants::is_on(Mutant::HideLosses) {
            losses.clear();
        }
        parts.push(PointShard { shard, slots, previous, losses });
    }
    let mut ranges: Vec<_> = parts.iter().flat_map(|part| &part.slots).collect();
    ranges.sort_unstable();
    let end =
        ranges.into_iter().try_fold(0, |next, (first, last)| (first.get() == next).then(|| last.get() + 1));
    (end == Some(SLOT_COUNT)).then_some(parts)
}

fn owner(parts: &[PointShard], slot: Slot) -> ShardId {
    let has_slot =
        |part: &&PointShard| part.slots.iter().any(|(first, last)| (*first..=*last).contains(&slot));
    parts.iter().find(has_slot).expect("a point has every slot").shard
}

/// The writes in transit, by their receivers.
type Incoming = BTreeMap<ShardId, Vec<(MessageId, Bytes)>>;

/// Adds some of a shard's writes in transit. Its held dead letters are numbered from `first_held`.
fn address(
    incoming: &mut Incoming,
    parts: &[PointShard],
    (from, first_held): (ShardId, usize),
    outgoing: Vec<(MessageId, Bytes)>,
    held: Vec<(Slot, Bytes)>,
) {
    let letters = (first_held..).zip(held).map(|(index, (slot, letter))| {
        (held_dead_letter_id(ShardPair { from, to: owner(parts, slot) }, index), letter)
    });
    for (id, part) in outgoing.into_iter().chain(letters) {
        incoming.entry(id.shard_pair.to).or_default().push((id, part));
    }
}

/// Has each shard apply, to a copy of the point, the messages that the others have for it.
async fn complete(
    shards: &Shards,
    point: u64,
    selection: &Selection,
    parts: &[PointShard],
    taken: BTreeMap<ShardId, TakenShard>,
) -> Result<Vec<Fragment>, Failure> {
    let mut incoming = Incoming::new();
    for (sender, TakenShard { outgoing, held, has_queued_parts, .. }) in taken {
        if has_queued_parts {
            incoming.entry(sender).or_default();
        }
        address(&mut incoming, parts, (sender, 0), outgoing, held);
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

pub(crate) async fn read(shards: &Shards, mut request: ReadRequest) -> Result<Page, Failure> {
    let topology = shards.topology();
    let first_slot = match &request.task {
        Some(
            ReadTask::List { keys: KeyRange::Between(first, _), .. } | ReadTask::ListStaged { first, .. },
        ) => Some(first.slot()),
        Some(ReadTask::List { keys: KeyRange::One(key), .. } | ReadTask::Export(key)) => Some(key.slot()),
        Some(ReadTask::Changes { .. } | ReadTask::Compare { .. } | ReadTask::ListPoint { .. }) | None => None,
    };
    let shard = first_slot.map_or(request.shard, |slot| topology.shard_of(slot));
    let shard = shard.and_then(|shard| topology.shard(shard)).ok_or(PointError::PointGone)?;
    // A listing ends where the slots of another shard begin.
    let mut end = None;
    if let Some(
        ReadTask::List { keys: KeyRange::Between(first, last), .. }
        | ReadTask::ListStaged { first, last, .. },
    ) = &mut request.task
    {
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
