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
use rivermark_protocol::{Frame, Output, ReplyError};
use rivermark_router::{Join, Plan};
use rivermark_shards::{Origin, Unavailable};
use rivermark_types::ShardId;
use tokio::time::Instant;

use super::shard_outcomes::RefusedWrite;
use crate::clients::Client;
use crate::cluster::reply::{self, Answer};
use crate::cluster::shards::Shards;
use crate::connection::order::OrderScope;
use crate::connection::shard_outcomes::ShardOutcomes;
use crate::connection::writes::Writes;
use crate::execute::blocking::FirstAttempt;
use crate::execute::pubsub::published;
use crate::execute::refused_adds::RefusedAdds;
use crate::execute::task::{Merged, ReplyContext};
use crate::execute::{encode, scripts, transaction};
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
    /// A migration has outdated the run, or one of its scripts needs the log. This query must run again when its turn comes.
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
            Answer::Transaction(_) => {
                unreachable!("the transactions of a run are answered by their outcomes")
            }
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
        scope: OrderScope,
    ) -> Source {
        debug_assert!(matches!(self.work, Work::None | Work::Propose(_)));
        if matches!(self.work, Work::None) {
            self.work = Work::Propose(Writes::new(origin.clone(), scope));
        }
        let Work::Propose(writes) = &mut self.work else { unreachable!("a run is of one kind") };
        let to_reply = if matches!(command, Command::Transaction(_)) {
            reply::transaction_error
        } else {
            reply::reply_error
        };
        let too_large = |error| Source::Frame(Frame::Error(to_reply(error)));
        writes
            .push(self.topology.get_or_insert(topology), shard, command, scope)
            .map_or_else(too_large, Source::Part)
    }

    /// Adds a read. The run must have no commands.
    pub fn query(&mut self, topology: Arc<Topology>, plan: Plan<Query>, whole: Option<Box<Query>>) -> Source {
        debug_assert!(!matches!(self.work, Work::Propose(_)));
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
        if let Some(whole) = whole
            && items.len() > 1
        {
            return Source::Parts(items.into_iter().map(put).collect(), join, whole);
        }
        Source::Part(put(items.pop().expect("a request has at least one part")))
    }

    /// The collected reads, if all go to this shard and were planned for this slot map.
    pub fn reads_for(&self, shard: ShardId, topology: &Topology) -> Option<&[Query]> {
        let Work::Query(parts) = &self.work else { return None };
        let [(only, queries)] = &parts[..] else { return None };
        let is_current = self.topology.as_ref()?.slot_map_epoch() == topology.slot_map_epoch();
        if *only == shard && is_current { Some(queries) } else { None }
    }

    /// Replaces each of the reads that [`Self::reads_for`] has returned by a command.
    pub fn convert_reads(
        &mut self,
        origin: &Origin,
        shard: ShardId,
        commands: &[Command],
        scope: OrderScope,
    ) {
        let topology = self.topology.clone().expect("the queries were planned");
        self.work = Work::None;
        let mut replies = std::mem::take(&mut self.replies);
        let of_reads = replies.iter_mut().filter(|reply| matches!(reply.source, Source::Part(_)));
        for (reply, command) in of_reads.zip(commands) {
            reply.source = self.propose(origin, Arc::clone(&topology), shard, command, scope);
            reply.context.merged = Merged::Read;
        }
        self.replies = replies;
    }

    /// Adds a message. The run must have neither commands nor queries.
    pub fn publish(&mut self, message: Publish) -> Source {
        debug_assert!(matches!(self.work, Work::None | Work::Publish(_)));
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
        let started = Instant::now();
        let mut replies = self.replies;
        let topology = self.topology;
        let mut writing = None;
        let mut reading = None;
        let mut publishing = None;
        match self.work {
            Work::None => {}
            Work::Publish(messages) => {
                let pubsub = Arc::clone(pubsub);
                publishing = Some(async move { pubsub.publish(messages).await }.boxed());
            }
            Work::Propose(writes) => writing = Some(writes.start(&shards.clients)),
            Work::Query(parts) => {
                let shards = Arc::clone(shards);
                let topology = topology.clone().expect("the queries were planned");
                // Boxed, because it would make the future of every write large.
                reading = Some(
                    async move { ShardOutcomes::fetch(&shards, &topology, parts, FirstEntry::IfItFits).await }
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
                for (source, result) in sources.zip(publishing.await) {
                    *source = Source::Frame(published(result));
                }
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
                first_attempt: None,
            }
        }
    }
}

/// A run with all of its outcomes, or with its first read batches.
pub struct FinishedRun {
    replies: Vec<PendingReply>,
    parts: Vec<ShardOutcomes>,
    topology: Option<Arc<Topology>>,
    started: Instant,
    /// How many replies are written.
    pub written: usize,
    /// The size of the replies that were written.
    pub bytes: usize,
    pub refused_adds: RefusedAdds,
    /// Set by [`Self::write`] if the run ends with the first attempt of a read, and that was not refused.
    pub first_attempt: Option<FirstAttempt>,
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
            let result = match Query::clone(query) {
                Query::Script(call) => Box::pin(scripts::propose(shards, Command::Script(call))).await,
                query => shards.query(query).await,
            };
            *source = result.map_or_else(Answer::from, Answer::Outcome).into();
            return;
        }
        let parts = source.parts().iter();
        let topology = self.topology.as_deref().expect("the queries were planned");
        let (parts, remaining): (Vec<_>, _) =
            parts.filter_map(|part| Some((*part, self.parts[*part].remaining()?))).unzip();
        for (part, batch) in
            parts.into_iter().zip(ShardOutcomes::fetch(shards, topology, remaining, FirstEntry::Always).await)
        {
            self.parts[part] = batch;
        }
    }

    /// Whether requests were refused by a migration or for load. [`Self::take_refused`] must then be called before [`Self::write`].
    pub fn is_refused(&self) -> bool {
        self.parts.iter().any(ShardOutcomes::is_refused)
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
                    for part in indexes {
                        drop(next_query(part));
                    }
                    Source::Again(whole)
                }
                Source::Part(part) => match next_query(part) {
                    Some(query) => Source::Again(Box::new(query)),
                    None if let Some(write) = parts[part].take_refused() => {
                        // The task of a read makes its first attempt again by itself.
                        if !matches!(reply.context.merged, Merged::FirstAttempt) {
                            writes.push((position, write));
                        }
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

    /// The outcomes whose replies have not been written.
    pub fn outcomes_mut(&mut self) -> impl Iterator<Item = &mut Outcome> {
        let replanned = self.replies.iter_mut().filter_map(|reply| {
            if let Source::Outcome(outcome) = &mut reply.source { Some(outcome) } else { None }
        });
        self.parts.iter_mut().flat_map(ShardOutcomes::outcomes_mut).chain(replanned)
    }

    /// Writes the replies in request order, as far as their outcomes are available.
    pub fn write(&mut self, telemetry: &Telemetry, client: &Client, out: &mut Output) {
        let elapsed = self.started.elapsed();
        let first = self.written;
        let before = out.len();
        let mut tally = Tally { stats: &telemetry.stats, elapsed, spec: None, calls: 0, failed: 0 };
        let mut discarded = Output::default();
        while self.written < self.replies.len() && self.missing_bytes().is_none() {
            let pending = &mut self.replies[self.written];
            self.written += 1;
            let out = if pending.context.muted { &mut discarded } else { &mut *out };
            let merged = std::mem::take(&mut pending.context.merged);
            let answer = match std::mem::replace(&mut pending.source, Source::Written) {
                Source::Frame(frame) => Answer::Frame(frame),
                Source::Part(part) => self.parts[part].take().into(),
                Source::Outcome(outcome) => Answer::Outcome(outcome),
                Source::Parts(parts, join, _) => joined(&mut self.parts, &parts, join).into(),
                Source::Written if matches!(merged, Merged::FirstAttempt) => continue,
                Source::Again(_) | Source::Publication | Source::Written => {
                    unreachable!("each reply is written once, with its outcome")
                }
            };
            let answer = match (merged, answer) {
                (Merged::Read, Answer::Outcome(outcome)) => Answer::Outcome(only_step(outcome)),
                (Merged::Exec(replies), Answer::Outcome(Outcome::Transaction(steps))) => {
                    transaction::answer(replies, steps.into_iter())
                }
                (Merged::FirstAttempt, answer) => {
                    self.first_attempt = Some(Box::new(attempt_result(answer)));
                    continue;
                }
                (_, answer) => answer,
            };
            let ReplyContext { protocol, shape, .. } = pending.context;
            let code = encode::write_answer(out, protocol, client, shape, answer, telemetry, elapsed);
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
        self.calls = 0;
        self.failed = 0;
    }
}

fn joined(batches: &mut [ShardOutcomes], parts: &[usize], join: Join) -> Result<Outcome, Unavailable> {
    // Take the outcome of every part, even after one that failed. Otherwise the next reply would get it.
    let all: Vec<_> = parts.iter().map(|part| batches[*part].take()).collect();
    Ok(join.join(all.into_iter().collect::<Result<_, _>>()?))
}

/// The outcome of a read that was sent as a transaction, or the refusal of that.
fn only_step(outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::Transaction(mut steps) => steps.remove(0),
        other => other,
    }
}

fn attempt_result(answer: Answer) -> Result<Outcome, ReplyError> {
    match answer {
        Answer::Outcome(outcome) => Ok(only_step(outcome)),
        Answer::Frame(Frame::Error(error)) => Err(error),
        Answer::Frame(_) | Answer::Transaction(_) => {
            unreachable!("a command ends with an outcome or an error")
        }
    }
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
        let mut batches = [Err(Unavailable::OutcomeUnknown), answered].map(ShardOutcomes::whole);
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
