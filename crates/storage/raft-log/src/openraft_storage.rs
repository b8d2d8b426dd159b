//! The consensus engine's storage traits, implemented on a [`ShardLog`].
//!
//! Appends, votes, truncations and purges all enter the log's one queue, so their order on disk is the order
//! of the calls, as the engine requires. Entries are readable when `append` returns; the writer calls the
//! callback once they are durable. Only `save_vote` waits for the disk. Truncations and purges don't have to:
//! nothing that depends on them can become durable before they do.

use std::fmt::Debug;
use std::io;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::pin::Pin;
use std::sync::Arc;

use futures_util::{Stream, stream};
use openraft::alias::{CommittedLeaderIdOf, LogIdOf, VoteOf};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::vote::{RaftLeaderId, RaftVote, leader_id_adv, leader_id_std};
use openraft::{OptionalSend, RaftLogReader, RaftTypeConfig};
use rivermark_types::{LogIndex, ReplicaId, Term};

use crate::entry::{EncodedPayload, LeaderId, LogEntry, LogId, StoredEntry, Vote};
use crate::on_durable::OnDurable;
use crate::shard_log::ShardLog;

/// A limited read stops after this many payload bytes.
const LIMITED_READ_BYTES: usize = 1024 * 1024;

/// Runs a read that needs the disk, on a thread that may block.
pub type Offload = fn(
    Box<dyn FnOnce() -> io::Result<Vec<StoredEntry>> + Send>,
) -> Pin<Box<dyn Future<Output = io::Result<Vec<StoredEntry>>> + Send>>;

/// Encodes and decodes the consensus engine's entries. Only payloads are encoded; ids are stored separately.
pub trait EntryCodec<C: RaftTypeConfig>: Send + Sync + 'static {
    /// Returns the payload in parts, so that large byte strings are shared rather than copied.
    fn encode(entry: &C::Entry) -> Vec<bytes::Bytes>;

    /// Rebuilds the entry from its id and payload.
    ///
    /// # Errors
    /// This build does not understand the payload.
    fn decode(id: LogIdOf<C>, payload: EncodedPayload) -> io::Result<C::Entry>;

    /// Returns what the engine keeps of a committed entry until it is applied. The state machine then reads the rest itself. A
    /// membership must stay, because the engine's answer to a change of members is made from it.
    fn placeholder(entry: C::Entry) -> C::Entry;
}

/// Splits a committed leader id into its components.
pub trait CommittedLeader {
    /// The replica is zero if the id holds only a term.
    fn term_and_replica(&self) -> (u64, ReplicaId);
}

impl<N: openraft::NodeId + Copy + Into<ReplicaId>> CommittedLeader for leader_id_adv::LeaderId<u64, N> {
    fn term_and_replica(&self) -> (u64, ReplicaId) {
        (self.term, self.node_id.into())
    }
}

impl CommittedLeader for leader_id_std::CommittedLeaderId<u64> {
    fn term_and_replica(&self) -> (u64, ReplicaId) {
        (self.term, ReplicaId::default())
    }
}

/// One shard's storage as the consensus engine sees it. It is also its own log reader.
pub struct LogStorage<C, K> {
    log: ShardLog,
    on_append: Arc<dyn Fn(u64) + Send + Sync>,
    offload: Offload,
    replays: bool,
    types: PhantomData<fn() -> (C, K)>,
}

impl<C, K> Clone for LogStorage<C, K> {
    fn clone(&self) -> Self {
        Self { log: self.log.clone(), on_append: Arc::clone(&self.on_append), ..*self }
    }
}

impl<C, K> LogStorage<C, K> {
    pub fn new(log: ShardLog) -> Self {
        let offload: Offload = |read| Box::pin(std::future::ready(read()));
        Self { log, on_append: Arc::new(|_| {}), offload, replays: true, types: PhantomData }
    }

    /// Without this, a read that misses the cache blocks the engine's thread.
    pub fn offloading(self, offload: Offload) -> Self {
        Self { offload, ..self }
    }

    /// Reports the index of the last entry of each append, once the entries can be read.
    pub fn on_append(self, report: impl Fn(u64) + Send + Sync + 'static) -> Self {
        Self { on_append: Arc::new(report), ..self }
    }

    /// Hides the commit index from an engine that starts. It then applies nothing until a leader tells it what is committed.
    pub fn without_replay(self) -> Self {
        Self { replays: false, ..self }
    }

    pub fn log(&self) -> &ShardLog {
        &self.log
    }
}

fn from_engine<C>(id: &LogIdOf<C>) -> LogId
where
    C: RaftTypeConfig,
    CommittedLeaderIdOf<C>: CommittedLeader,
{
    let (term, replica) = id.leader_id.term_and_replica();
    let leader = LeaderId { term: Term::new(term), replica };
    LogId { leader, index: LogIndex::new(id.index) }
}

fn to_engine<C>(id: LogId) -> LogIdOf<C>
where
    C: RaftTypeConfig<Term = u64>,
    C::NodeId: Copy + From<ReplicaId> + Into<ReplicaId>,
{
    let leader = C::LeaderId::new(id.leader.term.get(), id.leader.replica.into());
    openraft::LogId { leader_id: leader.to_committed(), index: id.index.get() }
}

fn bounds(range: impl RangeBounds<u64>) -> std::ops::Range<LogIndex> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    LogIndex::new(start)..LogIndex::new(end)
}

impl<C, K> LogStorage<C, K>
where
    C: RaftTypeConfig<Term = u64>,
    C::NodeId: Copy + From<ReplicaId> + Into<ReplicaId>,
    K: EntryCodec<C>,
{
    async fn read(&self, range: std::ops::Range<LogIndex>, bytes_max: usize) -> io::Result<Vec<C::Entry>> {
        let entries = match self.log.read_cached(&range, bytes_max)? {
            Some(entries) => entries,
            None => {
                let log = self.log.clone();
                (self.offload)(Box::new(move || Ok(log.read(range, bytes_max)?))).await?
            }
        };
        let decode = |stored: StoredEntry| K::decode(to_engine::<C>(stored.id), stored.payload);
        entries.into_iter().map(decode).collect()
    }
}

impl<C, K> RaftLogReader<C> for LogStorage<C, K>
where
    C: RaftTypeConfig<Term = u64>,
    C::NodeId: Copy + From<ReplicaId> + Into<ReplicaId>,
    K: EntryCodec<C>,
{
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<C::Entry>, io::Error> {
        self.read(bounds(range), usize::MAX).await
    }

    /// The engine calls this for everything that is committed, and keeps the result until it is applied. That can be hundreds of
    /// megabytes of a replica that catches up, so it gets only [placeholders](EntryCodec::placeholder).
    async fn entries_stream<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<C::Entry>> + OptionalSend {
        let mut left = bounds(range);
        let mut kept = Vec::new();
        while !left.is_empty() {
            match self.read(left.clone(), LIMITED_READ_BYTES).await {
                Ok(entries) => {
                    let Some(last) = entries.last() else { break };
                    left.start = LogIndex::new(last.index() + 1);
                    kept.extend(entries.into_iter().map(|entry| Ok(K::placeholder(entry))));
                }
                Err(error) => {
                    kept.push(Err(error));
                    break;
                }
            }
        }
        stream::iter(kept)
    }

    async fn read_vote(&mut self) -> Result<Option<VoteOf<C>>, io::Error> {
        let vote = self.log.vote()?;
        Ok(vote.map(|vote| {
            let leader = C::LeaderId::new(vote.leader.term.get(), vote.leader.replica.into());
            C::Vote::from_leader_id(leader, vote.committed)
        }))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<C::Entry>, io::Error> {
        self.read(bounds(start..end), LIMITED_READ_BYTES).await
    }

    async fn get_key_log_ids(
        &mut self,
        range: RangeInclusive<LogIdOf<C>>,
    ) -> Result<Vec<LogIdOf<C>>, io::Error> {
        // Returns the same as the engine's own search: the last entry of each leader within the range, with the ends
        // of the range standing in for entries beyond it. The first entry may be purged, so only its id is used.
        let (first, last) = range.into_inner();
        let ends = self.log.leader_ends()?;
        let mut ids: Vec<LogIdOf<C>> = Vec::new();
        if let Some(next) = self.log.id_at(LogIndex::new(first.index + 1))?
            && first.index < last.index
            && to_engine::<C>(next).leader_id != first.leader_id
        {
            ids.push(first.clone());
        }
        let inside = |id: &LogId| id.index.get() > first.index && id.index.get() < last.index;
        ids.extend(ends.into_iter().filter(inside).map(to_engine::<C>));
        ids.push(last);
        Ok(ids)
    }
}

impl<C, K> RaftLogStorage<C> for LogStorage<C, K>
where
    C: RaftTypeConfig<Term = u64>,
    C::NodeId: Copy + From<ReplicaId> + Into<ReplicaId>,
    CommittedLeaderIdOf<C>: CommittedLeader,
    K: EntryCodec<C>,
{
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<C>, io::Error> {
        let state = self.log.state()?;
        Ok(LogState {
            last_purged_log_id: state.purged.map(to_engine::<C>),
            last_log_id: state.last.map(to_engine::<C>),
        })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<C>) -> Result<(), io::Error> {
        let leader = vote.leader_id();
        let leader = LeaderId { term: Term::new(leader.term()), replica: (*leader.node_id()).into() };
        let (on_durable, durable) = OnDurable::awaited();
        self.log.save_vote(Vote { leader, committed: vote.is_committed() }, on_durable)?;
        Ok(durable.await?)
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<C>>) -> Result<(), io::Error> {
        Ok(self.log.save_committed(committed.as_ref().map(from_engine::<C>))?)
    }

    async fn read_committed(&mut self) -> Result<Option<LogIdOf<C>>, io::Error> {
        Ok(self.log.committed()?.filter(|_| self.replays).map(to_engine::<C>))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<C>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = C::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries
            .into_iter()
            .map(|entry| {
                let (leader, index) = entry.log_id_parts();
                let id = openraft::LogId { leader_id: leader.clone(), index };
                LogEntry { id: from_engine::<C>(&id), payload: K::encode(&entry).into() }
            })
            .collect();
        let on_durable =
            OnDurable::call(move |result| callback.io_completed(result.map_err(io::Error::from)));
        let last = entries.last().map(|entry| entry.id.index.get());
        self.log.append_from_leader(entries, on_durable)?;
        if let Some(last) = last {
            (self.on_append)(last);
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogIdOf<C>>) -> Result<(), io::Error> {
        Ok(self.log.follow_leader(last_log_id.map(|id| LogIndex::new(id.index)))?)
    }

    async fn purge(&mut self, log_id: LogIdOf<C>) -> Result<(), io::Error> {
        Ok(self.log.purge(from_engine::<C>(&log_id), OnDurable::ignore())?)
    }
}
