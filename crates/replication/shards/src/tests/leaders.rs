//! Three simulated nodes that share one log and misbehave as a script says.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rivermark_commands::batch::{Batch, Part, PartOutcome};
use rivermark_commands::codec::Reader;
use rivermark_commands::command::{MissingKey, NewEntryId, Settings, XAdd};
use rivermark_commands::query::{Direction, XRange};
use rivermark_commands::{Command, Fields, NoBlobs, Outcome, Query};
use rivermark_raft::FollowerVote;
use rivermark_stream::Machine;
use rivermark_types::limits::{BLOCK_BYTES_DEFAULT, BLOCK_ENTRIES_DEFAULT};
use rivermark_types::{DatabaseIndex, EntryId, NodeId, ShardId, StreamKey, UnixMillis};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::WatchStream;

use crate::ShardDirectory;
use crate::endpoint::{
    LeaderEndpoint, ProposeAnswer, QueryAnswer, Refusal, TaggedWaitEvent, WaitCondition, WaitEvent,
    WaitGuard, Wakeup,
};

pub(super) const NODES: u64 = 3;

/// What a leader does with a part. A node that does not lead refuses the part, unless the script says that the request is
/// lost or refused, which can happen at any node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaderAction {
    Apply,
    RefuseNameless,
    RefuseAndMove,
    ApplyAndForget,
    ApplyAndBreak,
    /// The log keeps the part. It is applied before some later part, if at all.
    KeepForLater,
    /// Like `KeepForLater`, but there is never an answer, and another node leads from then on.
    KeepAndHang,
    Unreachable,
    Overloaded,
    Malformed,
}

pub(super) struct Cluster {
    state: Mutex<State>,
    leader: watch::Sender<Option<NodeId>>,
}

struct State {
    machine: Machine,
    stamp: u64,
    script: VecDeque<(LeaderAction, u8)>,
    kept: Vec<Part>,
    proposals: u64,
    is_removed: bool,
}

impl Cluster {
    pub(super) fn new(script: impl IntoIterator<Item = (LeaderAction, u8)>) -> Arc<Self> {
        let state = State {
            machine: Machine::new(Settings {
                block_entries_max: BLOCK_ENTRIES_DEFAULT,
                block_bytes_max: BLOCK_BYTES_DEFAULT,
                ..Settings::default()
            }),
            stamp: 1,
            script: script.into_iter().collect(),
            kept: Vec::new(),
            proposals: 0,
            is_removed: false,
        };
        Arc::new(Self { state: Mutex::new(state), leader: watch::Sender::new(Some(NodeId::new(1))) })
    }

    pub(super) fn directory(self: &Arc<Self>, has_replica: bool) -> ShardDirectory {
        let cluster = Arc::clone(self);
        let watched = Arc::clone(self);
        let listed = Arc::clone(self);
        ShardDirectory {
            local_replica: Box::new(|_| None),
            replicas: Box::new(|_| (1..=NODES).map(NodeId::new).collect()),
            is_removed: Box::new(move |_| listed.state.lock().is_removed),
            leader: Box::new(|_| None),
            leaders: Box::new(move |_| {
                has_replica.then(|| WatchStream::new(watched.leader.subscribe()).boxed_leaders())
            }),
            no_leader_reason: Box::new(|_| "the script has none".to_owned()),
            endpoint: Box::new(move |node| {
                Some(Arc::new(Endpoint { cluster: Arc::clone(&cluster), node }) as Arc<dyn LeaderEndpoint>)
            }),
        }
    }

    pub(super) fn set_leader(&self, leader: Option<u64>) {
        self.leader.send_replace(leader.map(NodeId::new));
    }

    pub(super) fn remove_shard(&self) {
        self.set_leader(None);
        self.state.lock().is_removed = true;
    }

    /// Moves the clock that stamps the commands forward.
    pub(super) fn pass(&self, time: Duration) {
        self.state.lock().stamp += time.as_millis() as u64;
    }

    pub(super) fn proposals(&self) -> u64 {
        self.state.lock().proposals
    }

    fn is_next(&self, action: LeaderAction) -> bool {
        self.state.lock().script.front().is_some_and(|(next, _)| *next == action)
    }

    /// Applies everything that is still in the log, as a last leader would.
    pub(super) fn settle(&self) {
        let mut state = self.state.lock();
        while !state.kept.is_empty() {
            state.apply_kept(0);
        }
    }

    /// Returns the values of the stream `s` in the order of their entries.
    pub(super) fn values(&self) -> Vec<u64> {
        let state = self.state.lock();
        let all = XRange {
            key: key("s"),
            start: EntryId::MIN,
            end: EntryId::MAX,
            count: None,
            direction: Direction::Forward,
        };
        let Outcome::Entries(entries) = state
            .machine
            .try_query(UnixMillis::new(state.stamp), &Query::XRange(all), &NoBlobs)
            .expect("nothing is cold")
        else {
            panic!("XRANGE answers entries")
        };
        let number = |value: &[u8]| std::str::from_utf8(value).unwrap().parse().unwrap();
        entries.iter().map(|entry| number(entry.fields.expect("live").next().unwrap().1)).collect()
    }
}

impl State {
    fn apply(&mut self, part: Part) -> PartOutcome {
        self.stamp += 1;
        let batch = Batch { stamp: UnixMillis::new(self.stamp).into(), parts: vec![part] };
        self.machine.try_apply(&batch, &NoBlobs).expect("nothing is cold").parts.remove(0)
    }

    fn apply_kept(&mut self, at: usize) {
        let part = self.kept.remove(at);
        self.apply(part);
    }
}

struct Endpoint {
    cluster: Arc<Cluster>,
    node: NodeId,
}

impl Endpoint {
    fn leads(&self) -> bool {
        *self.cluster.leader.borrow() == Some(self.node)
    }

    fn move_on(&self) {
        let next = self.node.get() % NODES + 1;
        self.cluster.set_leader(Some(next));
    }

    fn handle_part(&self, part: Part) -> Option<ProposeAnswer> {
        let mut state = self.cluster.state.lock();
        state.proposals += 1;
        let (action, dice) = state.script.pop_front().unwrap_or((LeaderAction::Apply, 0));
        if dice % 3 == 1 && !state.kept.is_empty() {
            let at = dice as usize % state.kept.len();
            state.apply_kept(at);
        }
        if !self.leads() {
            let leader = *self.cluster.leader.borrow();
            return Some(Err(match action {
                LeaderAction::Unreachable => Refusal::Unreachable,
                LeaderAction::RefuseAndMove => {
                    Refusal::NotLeader { leader: Some(NodeId::new(u64::from(dice) % NODES + 1)) }
                }
                _ => Refusal::NotLeader { leader },
            }));
        }
        Some(match action {
            LeaderAction::Apply => Ok(state.apply(part)),
            LeaderAction::RefuseNameless => Err(Refusal::NotLeader { leader: None }),
            LeaderAction::RefuseAndMove => {
                self.move_on();
                Err(Refusal::NotLeader { leader: *self.cluster.leader.borrow() })
            }
            LeaderAction::ApplyAndForget => {
                state.apply(part);
                Err(Refusal::OutcomeUnknown)
            }
            LeaderAction::ApplyAndBreak => {
                state.apply(part);
                self.move_on();
                Err(Refusal::LinkBroken)
            }
            LeaderAction::KeepForLater => {
                state.kept.push(part);
                Err(Refusal::OutcomeUnknown)
            }
            LeaderAction::KeepAndHang => {
                state.kept.push(part);
                self.move_on();
                return None;
            }
            LeaderAction::Unreachable => Err(Refusal::Unreachable),
            LeaderAction::Overloaded => Err(Refusal::Overloaded),
            LeaderAction::Malformed => Err(Refusal::Malformed),
        })
    }
}

impl LeaderEndpoint for Endpoint {
    fn propose(&self, _: ShardId, part: Bytes, count: u32) -> BoxFuture<'static, ProposeAnswer> {
        let part = Part::decode(&mut Reader::new(&part)).expect("the client encodes parts");
        assert_eq!(part.count, count);
        part.check().expect("the part is valid");
        let delay = Duration::from_millis(1 + part.first_sequence % 3);
        match self.handle_part(part) {
            Some(answer) => tokio::time::sleep(delay).map(|()| answer).boxed(),
            None => std::future::pending().boxed(),
        }
    }

    fn query(
        &self,
        _: ShardId,
        queries: Arc<[Query]>,
        _: Option<FollowerVote>,
        _: Arc<AtomicU64>,
    ) -> BoxFuture<'static, QueryAnswer> {
        let leader = *self.cluster.leader.borrow();
        let answer = if self.leads() {
            let state = self.cluster.state.lock();
            let now = UnixMillis::new(state.stamp);
            Ok(queries
                .iter()
                .map(|query| state.machine.try_query(now, query, &NoBlobs).expect("nothing is cold"))
                .collect())
        } else {
            Err(Refusal::NotLeader { leader })
        };
        std::future::ready(answer).boxed()
    }

    fn vote(&self, _: ShardId) -> BoxFuture<'static, Option<FollowerVote>> {
        std::future::ready(None).boxed()
    }

    fn park(
        &self,
        _: ShardId,
        _: WaitCondition,
        tag: u64,
        events: mpsc::UnboundedSender<TaggedWaitEvent>,
    ) -> WaitGuard {
        let leader = *self.cluster.leader.borrow();
        let event = match self.leads() {
            true if self.cluster.is_next(LeaderAction::Malformed) => WaitEvent::NotUnderstood,
            true => WaitEvent::Woken(Wakeup::default()),
            false => WaitEvent::Moved { leader },
        };
        events.send((tag, event)).expect("listened to");
        WaitGuard::none()
    }

    fn find_leader(&self, _: ShardId) -> BoxFuture<'static, Option<NodeId>> {
        std::future::ready(*self.cluster.leader.borrow()).boxed()
    }
}

trait BoxedLeaders {
    fn boxed_leaders(self) -> futures_util::stream::BoxStream<'static, Option<NodeId>>;
}

impl BoxedLeaders for WatchStream<Option<NodeId>> {
    fn boxed_leaders(self) -> futures_util::stream::BoxStream<'static, Option<NodeId>> {
        futures_util::StreamExt::boxed(self)
    }
}

pub(super) fn key(name: &'static str) -> StreamKey {
    StreamKey::new(DatabaseIndex::default(), Bytes::from_static(name.as_bytes()))
}

/// Makes an XADD that adds a number to the stream `s`.
pub(super) fn add(number: u64) -> Command {
    Command::XAdd(XAdd {
        key: key("s"),
        missing_key: MissingKey::Create,
        trim: None,
        id: NewEntryId::Auto,
        fields: Fields::from_pairs([(&b"n"[..], number.to_string().as_bytes())]),
    })
}
