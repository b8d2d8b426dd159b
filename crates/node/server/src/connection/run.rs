//! A run: consecutive requests of one connection that go to the shards together.
//!
//! Invariant: pending replies are in request order, and the commands of each part are in the same order. So the n-th
//! outcome of a part belongs to the n-th pending reply that refers to the part, and replies are sent in request order,
//! regardless of the order in which the shards answer.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use rivermark_cluster::Topology;
use rivermark_commands::command::FirstEntry;
use rivermark_commands::{Command, Outcome, Query};
use rivermark_protocol::commands::CommandSpec;
use rivermark_protocol::commands::parsed::Publish;
use rivermark_protocol::{Frame, Output};
use rivermark_router::{Join, Plan};
use rivermark_shards::{Origin, Unavailable};
use rivermark_types::ShardId;
use tokio::time::Instant;

use super::read_batch::RefusedWrite;
use super::refused_adds::RefusedAdds;
use crate::clients::Client;
use crate::cluster::reply::{self, Answer};

use crate::cluster::shards::Shards;
use crate::connection::order::Footprint;
use crate::connection::read_batch::ReadBatch;
use crate::connection::writes::Writes;
use crate::execute::encode;
use crate::execute::pubsub::published;
use crate::execute::task::ReplyContext;
use crate::node::Node;
use crate::telemetry::Telemetry;
use crate::telemetry::stats::Stats;

#[derive(Debug)]
pub enum Source {
    /// The reply is known.
    Frame(Frame),
    Part(usize),
    /// The next outcome of each of these parts of the query, joined to one.
    Parts(Vec<usize>, Join, Box<Query>),
    Outcome(Outcome),
    /// A migration has outdated the run, and this query must run again when its turn comes.
    Again(Box<Query>),
    /// The next result of the run's messages, once they are published.
    Publication,
    /// The reply has been written.
    Written,
}

impl Source {
    fn parts(&self) -> &[usize] {
        match self {
            Self::Part(part) => std::slice::from_ref(part),
            Self::Parts(parts, ..) => parts,
            Self::Frame(_) | Self::Outcome(_) | Self::Again(_) | Self::Publication | Self::Written => &[],
        }
    }
}

impl From<Answer> for Source {
    fn from(answer: Answer) -> Self {
        match answer {
            Answer::Frame(frame) => Self::Frame(frame),
            Answer::Outcome(outcome) => Self::Outcome(outcome),
            Answer::Transaction(_) => unreachable!("a transaction is never part of a run"),
        }
    }
}

#[derive(Debug)]
pub struct PendingReply {
    pub context: ReplyContext,
    pub source: Source,
}

/// The work that a run sends to the shards. Reads and writes must not overtake each other, so a run has only one kind.
#[derive(Debug)]
pub enum Work {
    /// Every reply is known.
    None,
    Propose(Writes),
    Query(Vec<(ShardId, Vec<Query>)>),
    Publish(Vec<Publish>),
}

/// Requests that were collected and have not started.
#[derive(Debug)]
pub struct Run {
    pub work: Work,
    pub replies: Vec<PendingReply>,
    /// The one that the work was planned with. All its requests have the same slot map.
    topology: Option<Arc<Topology>>,
}

impl Default for Run {
    fn default() -> Self {
        Self { work: Work::None, replies: Vec::new(), topology: None }
    }
}

impl Run {
    /// Adds a write. The run must have no queries.
    pub fn propose(
        &mut self,
        origin: &Origin,
        topology: Arc<Topology>,
        shard: ShardId,
        command: &Command,
        footprint: Footprint,
    ) -> Source {
        if matches!(self.work, Work::None) {
            self.work = Work::Propose(Writes::new(origin.clone(), footprint));
        }
        let Work::Propose(writes) = &mut self.work else { unreachable!("a run is of one kind") };
        let too_large = |error| Source::Frame(Frame::Error(reply::reply_error(error)));
        writes
            .push(self.topology.get_or_insert(topology), shard, command, footprint)
            .map_or_else(too_large, Source::Part)
    }

    /// Adds a read. The run must have no commands.
    pub fn query(&mut self, topology: Arc<Topology>, plan: Plan<Query>, whole: Option<Box<Query>>) -> Source {
        self.topology.get_or_insert(topology);
        if matches!(self.work, Work::None) {
            self.work = Work::Query(Vec::new());
        }
        let Work::Query(parts) = &mut self.work else { unreachable!("a run is of one kind") };
        let mut put = |(shard, query)| {
            let index = parts.iter().position(|(known, _)| *known == shard).unwrap_or_else(|| {
                parts.push((shard, Vec::new()));
                parts.len() - 1
            });
            parts[index].1.push(query);
            index
        };
        let Plan { parts: mut items, join } = plan;
        if let Some(whole) = whole.filter(|_| items.len() > 1) {
            return Source::Parts(items.into_iter().map(put).collect(), join, whole);
        }
        Source::Part(put(items.pop().expect("a request has at least one part")))
    }

    /// Adds a message. The run must have neither commands nor queries.
    pub fn publish(&mut self, message: Publish) -> Source {
        match &mut self.work {
            Work::Publish(messages) => messages.push(message),
            work => *work = Work::Publish(vec![message]),
        }
        Source::Publication
    }

    /// Submits the writes immediately, and returns a future of the outcomes. The caller has checked that the shards
    /// have capacity.
    pub fn start(
        self,
        Node { shards, pubsub, .. }: &Node,
    ) -> impl Future<Output = FinishedRun> + Send + use<> {
        let (started, mut replies, topology) = (Instant::now(), self.replies, self.topology);
        let (mut writing, mut reading, mut publishing) = (None, None, None);
        match self.work {
            Work::None => {}
            Work::Publish(messages) => {
                let pubsub = Arc::clone(pubsub);
                publishing = Some(async move { pubsub.publish(messages).await }.boxed());
            }
            Work::Propose(writes) => writing = Some(writes.start(&shards.clients)),
            Work::Query(parts) => {
                let (shards, topology) =
                    (Arc::clone(shards), topology.clone().expect("the queries were planned"));
                // Boxed, because it would make the future of every write large.
                reading = Some(
                    async move { ReadBatch::fetch(&shards, &topology, parts, FirstEntry::IfItFits).await }
                        .boxed(),
                );
            }
        }
        async move {
            if let Some(publishing) = publishing {
                let sources = replies
                    .iter_mut()
                    .map(|it| &mut it.source)
                    .filter(|it| matches!(it, Source::Publication));
                sources
                    .zip(publishing.await)
                    .for_each(|(source, result)| *source = Source::Frame(published(result)));
            }
            let parts = match (writing, reading) {
                (Some(writing), _) => writing.await,
                (_, Some(reading)) => reading.await,
                _ => Vec::new(),
            };
            FinishedRun {
                replies,
                parts,
                topology,
                started,
                written: 0,
                bytes: 0,
                refused_adds: RefusedAdds::default(),
            }
        }
    }
}

/// A run with all of its outcomes, or with its first read batches.
pub struct FinishedRun {
    replies: Vec<PendingReply>,
    parts: Vec<ReadBatch>,
    topology: Option<Arc<Topology>>,
    started: Instant,
    /// How many replies are written.
    pub written: usize,
    /// Their size.
    pub bytes: usize,
    pub refused_adds: RefusedAdds,
}

impl FinishedRun {
    /// The approximate size of the outcomes that the next reply needs, if they have not been fetched yet.
    pub fn missing_bytes(&self) -> Option<usize> {
        let source = &self.replies.get(self.written)?.source;
        if matches!(source, Source::Again(_)) {
            return Some(0);
        }
        source
            .parts()
            .iter()
            .filter_map(|part| self.parts[*part].missing_bytes())
            .reduce(usize::saturating_add)
    }

    /// Fetches the outcomes that the next reply needs. All of its shards are queried again, so that their answers are
    /// consistent.
    pub async fn refill(&mut self, shards: &Shards) {
        let source = &mut self.replies[self.written].source;
        if let Source::Again(query) = source {
            *source =
                shards.query(Query::clone(query)).await.map_or_else(Answer::from, Answer::Outcome).into();
            return;
        }
        let (parts, topology) =
            (source.parts().iter(), self.topology.as_deref().expect("the queries were planned"));
        let (parts, remaining): (Vec<_>, _) =
            parts.filter_map(|part| Some((*part, self.parts[*part].remaining()?))).unzip();
        for (part, batch) in
            parts.into_iter().zip(ReadBatch::fetch(shards, topology, remaining, FirstEntry::Always).await)
        {
            self.parts[part] = batch;
        }
    }

    /// Whether requests were refused by a migration or for load. [`Self::take_refused`] must then be called before [`Self::write`].
    pub fn is_refused(&self) -> bool {
        self.parts.iter().any(ReadBatch::is_refused)
    }

    /// Returns the refused writes, in order, each with the position for [`Self::answer`], and the topology that they were planned
    /// with. All reads that are left run again, one by one, because an earlier one must not see a later state.
    pub fn take_refused(&mut self) -> (Vec<(usize, RefusedWrite)>, Arc<Topology>) {
        let mut parts = std::mem::take(&mut self.parts);
        let mut queries: Vec<_> =
            parts.iter().map(|part| part.remaining().map(|(_, queries)| queries.into_iter())).collect();
        let mut next_query = |part: usize| queries[part].as_mut().and_then(Iterator::next);
        let mut writes = Vec::new();
        for (position, reply) in self.replies.iter_mut().enumerate().skip(self.written) {
            reply.source = match std::mem::replace(&mut reply.source, Source::Written) {
                Source::Parts(indexes, _, whole) => {
                    indexes.into_iter().for_each(|part| drop(next_query(part)));
                    Source::Again(whole)
                }
                Source::Part(part) => match next_query(part) {
                    Some(query) => Source::Again(Box::new(query)),
                    None if let Some(write) = parts[part].take_refused() => {
                        writes.push((position, write));
                        Source::Written
                    }
                    None => Answer::from(parts[part].take()).into(),
                },
                known => known,
            };
        }
        (writes, self.topology.clone().expect("the requests were planned"))
    }

    pub fn answer(&mut self, position: usize, answer: Answer) {
        self.replies[position].source = answer.into();
    }

    /// Writes the replies in request order, as far as their outcomes are available.
    pub fn write(&mut self, telemetry: &Telemetry, client: &Client, out: &mut Output) {
        let (elapsed, first, before) = (self.started.elapsed(), self.written, out.len());
        let mut tally = Tally { stats: &telemetry.stats, elapsed, spec: None, calls: 0, failed: 0 };
        let mut discarded = Output::default();
        while self.written < self.replies.len() && self.missing_bytes().is_none() {
            let pending = &mut self.replies[self.written];
            self.written += 1;
            let mut writer = if pending.context.muted { &mut discarded } else { &mut *out }
                .writer(pending.context.protocol);
            let source = std::mem::replace(&mut pending.source, Source::Written);
            let code = match source {
                Source::Frame(frame) => encode::write_frame(&mut writer, &frame),
                Source::Part(part) => encode::write(
                    &mut writer,
                    client.redis_version,
                    pending.context.shape,
                    self.parts[part].take(),
                ),
                Source::Outcome(outcome) => {
                    encode::write(&mut writer, client.redis_version, pending.context.shape, Ok(outcome))
                }
                Source::Parts(parts, join, _) => encode::write(
                    &mut writer,
                    client.redis_version,
                    pending.context.shape,
                    joined(&mut self.parts, &parts, join),
                ),
                Source::Again(_) | Source::Publication | Source::Written => {
                    unreachable!("each reply is written once, with its outcome")
                }
            };
            tally.count(pending.context.spec, code);
            if let Some(event) = pending.context.audit.take() {
                event.finish(code);
            }
        }
        tally.flush();
        self.bytes += out.len() - before;
        let replies = &mut self.replies[first..self.written];
        telemetry.record_commands(elapsed, replies.iter().filter_map(|pending| pending.context.spec));
        if telemetry.is_slow(elapsed) {
            let slow_log_args =
                replies.iter_mut().filter_map(|pending| pending.context.slow_log_args.take()).collect();
            telemetry.record_slow(slow_log_args, elapsed, client);
        }
    }
}

/// Counts successive calls of one command together, because most pipelines repeat one command.
struct Tally<'a> {
    stats: &'a Stats,
    elapsed: Duration,
    spec: Option<&'static CommandSpec>,
    calls: u64,
    failed: u64,
}

impl Tally<'_> {
    fn count(&mut self, spec: Option<&'static CommandSpec>, code: Option<&'static str>) {
        if self.spec != spec {
            self.flush();
            self.spec = spec;
        }
        self.calls += 1;
        if let Some(code) = code {
            self.failed += 1;
            self.stats.error(code);
        }
    }

    fn flush(&mut self) {
        if let Some(spec) = self.spec {
            self.stats.command(spec, self.calls, self.failed, self.elapsed);
        }
        (self.calls, self.failed) = (0, 0);
    }
}

fn joined(batches: &mut [ReadBatch], parts: &[usize], join: Join) -> Result<Outcome, Unavailable> {
    // Take the outcome of every part, even after one that failed. Otherwise the next reply would get it.
    let all: Vec<_> = parts.iter().map(|part| batches[*part].take()).collect();
    Ok(join.join(all.into_iter().collect::<Result<_, _>>()?))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use rivermark_cluster::command::Bootstrap;
    use rivermark_cluster::{Command as ClusterCommand, Machine, Node, NodeState, Topology};
    use rivermark_router::plan_query;
    use rivermark_types::{DatabaseIndex, NodeId, StreamKey};

    use super::*;

    /// A topology of two shards. Slots: hello 866, bar 5061, foo 12182.
    fn exists(keys: &[&'static str]) -> Query {
        let key = |name: &&'static str| {
            StreamKey::new(DatabaseIndex::default(), Bytes::from_static(name.as_bytes()))
        };
        Query::Exists(keys.iter().map(key).collect())
    }

    fn plan(query: Query) -> Plan<Query> {
        plan_query(query, &two_shards()).expect("the cluster has shards")
    }

    fn add(run: &mut Run, keys: &[&'static str]) -> Source {
        run.query(Arc::new(two_shards()), plan(exists(keys)), Some(Box::new(exists(keys))))
    }

    fn two_shards() -> Topology {
        let node = Node {
            id: NodeId::new(1),
            rpc_address: "a:1".to_owned(),
            resp_address: "a:2".to_owned(),
            resp_tls_address: String::new(),
            http_address: "a:3".to_owned(),
            state: NodeState::Active,
        };
        let bootstrap = Bootstrap { cluster_id: 1, nodes: vec![node], shards: 2, replication: 1 };
        let mut machine = Machine::new();
        machine.apply(&ClusterCommand::Bootstrap(bootstrap));
        Topology::clone(&machine.topology())
    }

    #[test]
    fn a_shard_that_fails_does_not_shift_the_outcomes_of_another() {
        let answered = Ok(vec![Outcome::Integer(1), Outcome::Integer(2)]);
        let mut batches = [Err(Unavailable::OutcomeUnknown), answered].map(ReadBatch::whole);
        assert_eq!(
            joined(&mut batches, &[0, 1], plan(exists(&["hello", "foo"])).join),
            Err(Unavailable::OutcomeUnknown)
        );
        assert_eq!(batches[1].take(), Ok(Outcome::Integer(2)));
    }

    #[test]
    fn items_of_a_shard_stay_in_order() {
        let mut run = Run::default();
        assert!(matches!(add(&mut run, &["foo"]), Source::Part(0)));
        assert!(matches!(add(&mut run, &["bar"]), Source::Part(1)));
        let Source::Parts(indexes, ..) = add(&mut run, &["hello", "foo"]) else { panic!("two parts") };
        assert_eq!(indexes, [1, 0]);
        let Work::Query(parts) = run.work else { panic!("queries") };
        let counts: Vec<_> = parts.iter().map(|(shard, queries)| (shard.get(), queries.len())).collect();
        assert_eq!(counts, [(2, 2), (1, 2)]);
    }
}
