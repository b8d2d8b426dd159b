//! Batches for streams of many blocks. Unlike those of `commands.rs`, they look at the machine, so that their ids exist and
//! operations of several steps go on.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};
use rivermark_commands::command::*;
use rivermark_commands::query::*;
use rivermark_commands::{Blobs, Command, NoBlobs, Outcome, Query};
use rivermark_stream::{LeavingStream, Machine, OutboxMessage, StreamPieces};
use rivermark_types::{EntryId, Score, ShardId, StreamKey, UnixMillis};

use crate::fresh::AllFresh;
use crate::model::commands::{self, KEYS, key_of};

const OUTGOING: ShardPair = ShardPair { from: ShardId::new(1), to: ShardId::new(2) };
const INCOMING: ShardPair = ShardPair { from: OUTGOING.to, to: OUTGOING.from };

pub struct Workload {
    runner: TestRunner,
    commands: BoxedStrategy<Command>,
    /// The ids of the busy stream's entries, and some that were deleted.
    ids: Vec<EntryId>,
    /// The next steps of operations that have begun.
    pub later: VecDeque<Command>,
    received: u64,
}

/// What producers and consumers send all day.
pub fn is_ordinary(command: &Command) -> bool {
    match command {
        Command::Transaction(transaction) => transaction
            .steps
            .iter()
            .all(|step| matches!(step, Step::Command(command) if is_ordinary(command))),
        Command::XAdd(_)
        | Command::XReadGroup(_)
        | Command::XAck(_)
        | Command::XAutoClaim(_)
        | Command::XAckDel(_) => true,
        _ => false,
    }
}

pub fn pieces(leaving: &Arc<LeavingStream>, blobs: &dyn Blobs) -> Vec<u8> {
    let mut pieces = StreamPieces::new(Arc::clone(leaving));
    std::iter::from_fn(|| pieces.next(blobs).expect("no blob is missing")).flatten().collect()
}

impl Workload {
    pub fn new(seed: u64) -> Self {
        let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
        let runner = TestRunner::new_with_rng(ProptestConfig::default(), rng);
        let commands = commands::command().boxed();
        Self { runner, commands, ids: Vec::new(), later: VecDeque::new(), received: 0 }
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.runner.rng().next_u64() % bound
    }

    pub fn one_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    pub fn batch(&mut self, machine: &Machine) -> Vec<Command> {
        let key = key_of(0);
        let now = UnixMillis::default();
        self.ids.retain(|id| id.seq == 1 && id.ms + 20 > machine.last_stamp().get());
        let view = machine.view_of(&key, now, &NoBlobs);
        let all =
            view.into_iter().flat_map(|view| view.entries(EntryId::MIN, EntryId::MAX, Direction::Forward));
        self.ids.extend(all.map(|entry| entry.id));
        self.ids.sort();
        self.ids.dedup();
        if self.ids.len() < 40 && self.one_in(3) {
            let affects_only =
                |command: &Command| matches!(command, Command::XAdd(add) if add.trim.is_none());
            let count = self.below(60);
            return (0..count).map(|_| self.matching(affects_only)).chain(commands::prelude()).collect();
        }
        let count = [1, 1, 2, 3, 5, 8, 24][self.below(7) as usize];
        let is_any = self.one_in(2);
        (0..count).map(|_| if is_any { self.any(machine) } else { self.ordinary() }).collect()
    }

    pub fn query(&mut self) -> Query {
        let key = self.key();
        let count = Some(self.below(8)).filter(|count| *count < 7);
        match self.below(12) {
            0..5 => {
                let (start, end) = match (self.id(), self.id(), self.below(3)) {
                    (start, _, 0) => (start, EntryId::MAX),
                    (_, end, 1) => (EntryId::MIN, end),
                    (one, other, _) => (one.min(other), one.max(other)),
                };
                let direction = if self.one_in(2) { Direction::Forward } else { Direction::Backward };
                Query::XRange(XRange { key, start, end, count, direction })
            }
            5 | 6 => {
                let from = if self.one_in(3) { ReadFrom::LastEntry } else { ReadFrom::After(self.id()) };
                Query::XRead(XRead { count, budget: ReadBudget::UNLIMITED, streams: vec![(key, from)] })
            }
            7 => Query::XInfoStream(key),
            8 => Query::XInfoStreamFull(XInfoStreamFull { key, count: count.unwrap_or(0) }),
            9 => Query::XInfoGroups(key),
            10 => Query::Dump(key),
            _ => Query::XRangeByScore(XRangeByScore {
                key,
                field: "f".into(),
                start: Score::MIN,
                end: Score::MAX,
                count,
            }),
        }
    }

    /// Usually that of an entry, and often near an end.
    pub fn id(&mut self) -> EntryId {
        let length = self.ids.len() as u64;
        let at = match self.below(4) {
            0 => self.below(8),
            1 => length.saturating_sub(1 + self.below(8)),
            _ => self.below(length + 1),
        };
        let id = self.ids.get(at as usize).copied().unwrap_or(EntryId::MIN);
        id.successor().filter(|_| self.one_in(10)).unwrap_or(id)
    }

    fn key(&mut self) -> StreamKey {
        key_of(if self.one_in(4) { self.below(KEYS.len() as u64) as usize } else { 0 })
    }

    /// Consecutive ones empty whole blocks.
    fn spread_ids(&mut self, ids: &mut [EntryId]) {
        let first = self.id();
        let are_consecutive = self.one_in(2);
        let at = self.ids.partition_point(|id| *id < first);
        for (id, at) in ids.iter_mut().zip(at..) {
            *id = self.ids.get(at).copied().filter(|_| are_consecutive).unwrap_or_else(|| self.id());
        }
    }

    fn spread_trim(&mut self, trim: &mut Trim) {
        let length = self.ids.len() as u64;
        let removed = if self.one_in(8) { self.below(length + 1) } else { self.below(10).min(length) };
        trim.keep = match trim.keep {
            TrimKeep::MaxLength(_) => TrimKeep::MaxLength(length - removed),
            TrimKeep::MinId(_) => {
                TrimKeep::MinId(self.ids.get(removed as usize).copied().unwrap_or(EntryId::MAX))
            }
        };
    }

    fn matching(&mut self, is_wanted: impl Fn(&Command) -> bool) -> Command {
        let mut command = loop {
            let command = self.commands.new_tree(&mut self.runner).expect("few are filtered").current();
            if is_wanted(&command) {
                break command;
            }
        };
        match &mut command {
            Command::XAdd(add) => {
                if let Some(trim) = &mut add.trim {
                    self.spread_trim(trim);
                }
                if matches!(add.id, NewEntryId::Exact(_)) {
                    add.id = NewEntryId::Auto;
                }
            }
            Command::XTrim(trim) => self.spread_trim(&mut trim.trim),
            Command::XDel(XDel { ids, .. })
            | Command::XDelEx(XDelEx { ids, .. })
            | Command::XAckDel(XAckDel { ids, .. })
            | Command::XAck(XAck { ids, .. })
            | Command::XNack(XNack { ids, .. })
            | Command::XClaim(XClaim { ids, .. }) => self.spread_ids(ids),
            Command::XIdmpRecord(XIdmpRecord { entry: id, .. })
            | Command::XAutoClaim(XAutoClaim { start: id, .. })
            | Command::XGroupSetId(XGroupSetId { start: GroupStart::After(id), .. }) => *id = self.id(),
            Command::XSetId(set) => set.last_id = self.id(),
            Command::XReadGroup(read) => {
                read.count = read.count.or(Some(self.below(6) + 1).filter(|count| *count < 6));
                for (_, from) in &mut read.streams {
                    if let GroupReadFrom::Pending(after) = from {
                        *after = self.id();
                    }
                }
            }
            _ => {}
        }
        command
    }

    fn ordinary(&mut self) -> Command {
        if !self.one_in(10) {
            return self.matching(is_ordinary);
        }
        let steps = (0..=self.below(4)).map(|_| Step::Command(self.matching(is_ordinary))).collect();
        Command::Transaction(Transaction { watches: Vec::new(), steps })
    }

    fn transaction(&mut self) -> Transaction {
        let count = self.below(5);
        let step = |_| {
            if self.one_in(2) { Step::Query(self.query()) } else { Step::Command(self.matching(|_| true)) }
        };
        Transaction { watches: Vec::new(), steps: (0..=count).map(step).collect() }
    }

    fn any(&mut self, machine: &Machine) -> Command {
        if self.one_in(3)
            && let Some(next) = self.later.pop_front()
        {
            return next;
        }
        let special = match self.below(60) {
            0..6 => Some(Command::Transaction(self.transaction())),
            6..9 => self.slice(),
            9..14 => self.outbox(machine).map(Command::from),
            14 => self.load(machine),
            15 => self.restore(machine),
            16..22 => Some(self.matching(|command| matches!(command, Command::XTrim(_)))),
            22 => self.one_in(3).then(|| Command::Configure(self.settings())),
            _ => None,
        };
        special.unwrap_or_else(|| self.matching(|_| true))
    }

    pub fn settings(&mut self) -> Settings {
        let block_bytes_max = if self.one_in(3) { 30 + self.below(60) as u32 } else { 0 };
        Settings { block_bytes_max, ..crate::model::newer::settings(1 + self.below(5) as u32) }
    }

    fn slice(&mut self) -> Option<Command> {
        let slice = match self.matching(|command| !matches!(command, Command::XAdd(_))) {
            Command::XReadGroup(read) => Slice::Read { read, progress: ReadProgress::START },
            Command::XTrim(trim) if self.one_in(2) => Slice::Trim { trim, from: self.id() },
            Command::XTrim(trim) => Slice::BoundedTrim { trim, from: EntryId::MIN, last: self.id() },
            Command::XGroupDelConsumer(target) => Slice::DeleteConsumer(target),
            _ => return None,
        };
        Some(Command::Slice(slice.into()))
    }

    fn restore(&mut self, machine: &Machine) -> Option<Command> {
        let Outcome::Bytes(payload) = machine.query(UnixMillis::default(), &Query::Dump(self.key())) else {
            return None;
        };
        Some(Command::Restore(Restore {
            key: self.key(),
            deadline: None,
            payload,
            if_exists: IfExists::Replace,
        }))
    }

    fn load(&mut self, machine: &Machine) -> Option<Command> {
        let snapshot = machine.snapshot();
        let from = self.key();
        let key = key_of(2);
        let image =
            snapshot.stream_images().find(|image| image.key == from).filter(|_| self.later.is_empty())?;
        let all: Vec<_> = image.records(&NoBlobs).collect::<Result<_, _>>().expect("nothing is cold");
        let counters = image.outline().counters;
        let each = all.len() / 4 + 1;
        for (position, some) in (0..).step_by(each).zip(all.chunks(each)) {
            let mut records = Vec::new();
            for record in some {
                record.write(&mut records, &mut Vec::new()).expect("nothing is cold");
            }
            let key = key.clone();
            let records = records.into();
            self.later.push_back(Command::Load(Load {
                value_type: None,
                key,
                counters,
                position,
                records,
                deadline: None,
                totals: None,
            }));
        }
        if self.one_in(2) && from == key_of(0) {
            let name = KEYS[0].1;
            let mistake = if self.one_in(3) {
                format!("DEL {name}")
            } else {
                format!("XTRIM {name} MAXLEN {}", self.below(40))
            };
            self.later.push_back(crate::text::command(&mistake));
            self.later.push_back(crate::text::command(&format!("XADD {name} * after mistake")));
            let merge = Merge {
                from: key.clone(),
                counters,
                records: all.len() as u64,
                to: from,
                first_id: None,
                mode: rivermark_commands::command::MergeMode::KeepGroups,
                deadline: None,
            };
            self.later.push_back(Command::Merge(Box::new(merge)));
        }
        Some(Command::Delete(vec![key]))
    }

    fn next_incoming(&mut self) -> MessageId {
        self.received += 1;
        MessageId { shard_pair: INCOMING, number: self.received - 1 }
    }

    /// The shard gets back the streams that it sends.
    fn outbox(&mut self, machine: &Machine) -> Option<OutboxCommand> {
        let via = DeliveryPath::Router;
        Some(match (self.below(6), machine.pending_messages(1).pop()) {
            (0, _) => {
                OutboxCommand::Post { from: OUTGOING.from, own: self.transaction(), others: Vec::new() }
            }
            (1 | 2, _) => {
                let message_id = self.next_incoming();
                let message = InboxMessage::Part(self.transaction().pack());
                let deliver = OutboxCommand::Deliver { message_id, message, via };
                if self.one_in(2) {
                    // The following ones have to wait for it.
                    self.later.push_back(deliver.into());
                    return None;
                }
                deliver
            }
            (_, Some((sent, OutboxMessage::Stream(leaving)))) if self.later.is_empty() => {
                let message_id = self.next_incoming();
                let all = pieces(&leaving, &NoBlobs);
                for (index, piece) in (0..).zip(all.chunks(all.len() / 3 + 1).map(Bytes::copy_from_slice)) {
                    let if_exists = IfExists::Replace;
                    self.later.push_back(
                        OutboxCommand::ReceivePiece { message_id, index, piece, if_exists }.into(),
                    );
                }
                let rejection = self.one_in(3).then_some(rivermark_commands::Rejection::KeyExists);
                self.later.push_back(OutboxCommand::Acknowledge { message_id: sent, rejection }.into());
                let reservation =
                    Reservation { key: leaving.image().key, bytes: 1, memory: MemoryCheck::Skip };
                OutboxCommand::Deliver { message_id, message: InboxMessage::Reserve(reservation), via }
            }
            (_, Some(_)) => return None,
            (_, None) => {
                let kind = if self.one_in(3) { MoveKind::Rename } else { MoveKind::Copy };
                let to = key_of(self.below(2) as usize);
                OutboxCommand::PostStream(
                    OUTGOING,
                    Move { from: self.key(), to, kind, if_exists: IfExists::Replace },
                )
            }
        })
    }
}
