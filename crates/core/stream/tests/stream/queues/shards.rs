//! Two shards with an outbox relay. Each has a replica that keeps every blob, and one that keeps none and restarts from a
//! snapshot after every batch. So every test also shows that they agree, and that no blob is read unforeseen.

use rivermark_commands::command::{
    ClusterInfo, DeliveryPath, GroupRef, InboxMessage, OutboxCommand, QueueCommand, Settings,
};
use rivermark_commands::outcome::{Claimed, GroupPolicyInfo, StreamPolicyInfo};
use rivermark_commands::{
    Answer, Batch, Command, Entries, MachineKind, NoBlobs, Outcome, PartBuilder, PartOutcome, Query,
    StateMachine,
};
use rivermark_protocol::Parsed;
use rivermark_stream::invariants::check;
use rivermark_stream::{Machine, OutboxMessage, streams_with_sections_of};
use rivermark_types::{EntryId, GroupName, SessionId, ShardId, Slot, StreamKey, UnixMillis, versions};

use crate::host::{Host, downcast};
use crate::text::{command, key, parse};

/// A multiple of an hour.
pub const START: u64 = 1_800_000_000_000;
const KIND: MachineKind = streams_with_sections_of::<2>();
/// `j` and names with the tag `{j}` are on the first shard, and `dead` is on the second.
const SECOND_SLOT: u16 = 8192;

pub struct Shard {
    pub fresh: Machine,
    pub cold: Host,
}

pub struct Shards {
    pub both: [Shard; 2],
    pub now: u64,
    pub time_epoch: u32,
    /// While this is set, messages stay in their outboxes.
    pub is_relay_down: bool,
}

pub fn batch(stamp: u64, commands: &[Command]) -> Batch {
    let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
    for command in commands {
        part.push(command);
    }
    Batch { stamp: UnixMillis::new(stamp).into(), parts: vec![part.finish()] }
}

pub fn cluster_info() -> ClusterInfo {
    let owner = |slot, shard| (Slot::new(slot).expect("a slot"), ShardId::new(shard));
    ClusterInfo { epoch: 1, owners: vec![owner(0, 1), owner(SECOND_SLOT, 2)], defaults: Vec::new() }
}

/// The ids of the entries in an outcome.
pub fn ids(outcome: &Outcome) -> Vec<EntryId> {
    let of = |entries: &Entries| entries.iter().map(|entry| entry.id).collect::<Vec<_>>();
    match outcome {
        Outcome::EntryId(id) => vec![*id],
        Outcome::EntryIds(ids) => ids.clone(),
        Outcome::Entries(entries) => of(entries),
        Outcome::Streams(read) => read.streams.iter().flat_map(|stream| of(&stream.entries)).collect(),
        Outcome::StreamsClaimed(streams) => {
            streams.iter().flat_map(|stream| of(&stream.read.entries)).collect()
        }
        Outcome::AutoClaimed(auto) => match &auto.claimed {
            Claimed::Entries(entries) => of(entries),
            Claimed::Ids(ids) => ids.clone(),
        },
        other => panic!("no entries: {other:?}"),
    }
}

fn index_of(key: &StreamKey) -> usize {
    usize::from(key.slot().get() >= SECOND_SLOT)
}

impl Shards {
    pub fn new() -> Self {
        let mut shards = Self::at_version(versions::QUEUES);
        shards.everywhere(&Command::ClusterInfo(Box::new(cluster_info())));
        shards
    }

    pub fn at_version(version: u32) -> Self {
        let shard = || Shard { fresh: downcast((KIND.empty)()), cold: Host::new(KIND) };
        let mut shards = Self { both: [shard(), shard()], now: START, time_epoch: 0, is_relay_down: false };
        shards.everywhere(&Command::Version(version));
        shards.everywhere(&Command::Configure(Settings { block_entries_max: 3, ..Settings::default() }));
        shards
    }

    /// The stream `j` with the entries 1-0 to `count`-0, and its group `g` with a policy.
    pub fn with_queue(options: &str, count: u64) -> Self {
        let mut shards = Self::new();
        shards.ok("XGROUP CREATE j g 0 MKSTREAM");
        shards.ok(&format!("XGROUP SETPOLICY j g {options}"));
        for ms in 1..=count {
            shards.run(&format!("XADD j {ms} n {ms}"));
        }
        shards
    }

    /// [`Self::with_queue`], upgraded to the version with accounts.
    pub fn with_account(options: &str, count: u64) -> Self {
        let mut shards = Self::with_queue(options, count);
        shards.everywhere(&Command::Version(versions::ACCOUNTS));
        shards
    }

    /// Offered; then acknowledged, open, dead-lettered, discarded and lost. The rest was filtered.
    pub fn account(&mut self, names: &str) -> (u64, [u64; 5]) {
        let Outcome::Account(info) = self.run(&format!("XINFO POLICY {names} ACCOUNT")) else {
            panic!("no group {names}")
        };
        let it = info.account;
        let parts = [it.acknowledged, it.open, it.dead_lettered, it.discarded, it.lost];
        assert_eq!(it.offered, parts.iter().sum::<u64>() + it.filtered, "{it:?}");
        (it.offered, parts)
    }

    /// Offers every entry of a dead-letter stream to the group `g` of a stream, and returns how many were sent.
    pub fn redrive(&mut self, stream: &str, from: &str) -> u64 {
        let Outcome::Account(info) = self.run(&format!("XINFO POLICY {stream} g ACCOUNT")) else {
            panic!("no group")
        };
        let ids = ids(&self.run(&format!("XRANGE {from} - +")));
        let target = GroupRef { key: key(stream), group: GroupName::new("g".into()) };
        match self.apply(&QueueCommand::Redrive { key: key(from), target, origins: info.origins, ids }.into())
        {
            Outcome::Posted { own, .. } if let [Outcome::Integer(sent)] = own[..] => sent.unsigned_abs(),
            other => panic!("{other:?}"),
        }
    }

    pub fn everywhere(&mut self, command: &Command) {
        for index in 0..2 {
            drop(self.apply_at(index, std::slice::from_ref(command)));
        }
    }

    pub fn apply_at(&mut self, index: usize, commands: &[Command]) -> Vec<Outcome> {
        let Shard { fresh, cold } = &mut self.both[index];
        let mut batch = batch(self.now, commands);
        batch.stamp.epoch = self.time_epoch;
        let mut applied = fresh.try_apply(&batch, &NoBlobs).expect("nothing is cold");
        assert_eq!(cold.apply(&batch).0.answer, Answer::Parts(applied.parts.clone()), "{commands:?}");
        cold.restart();
        cold.evict_all();
        assert_eq!(cold.machine.digest(), fresh.digest(), "{commands:?}");
        assert_eq!(cold.machine.next_deadline(), fresh.next_deadline(), "{commands:?}");
        assert_eq!(cold.machine.memory_bytes(), fresh.memory_bytes(), "{commands:?}");
        assert_eq!(check(fresh, &NoBlobs), Ok(()), "{commands:?}");
        let Some(PartOutcome::Applied(outcomes)) = applied.parts.pop() else { panic!("not applied") };
        outcomes
    }

    pub fn apply(&mut self, command: &Command) -> Outcome {
        let index = index_of(command.keys().next().expect("a key"));
        let outcome = self.apply_at(index, std::slice::from_ref(command)).remove(0);
        self.relay();
        outcome
    }

    pub fn run(&mut self, text: &str) -> Outcome {
        let query = match parse(text) {
            Parsed::Query(query) => query,
            Parsed::Read(read) => Query::XRead(read.read),
            _ => return self.apply(&command(text)),
        };
        let machine = &self.both[index_of(query.keys().next().expect("a key"))].fresh;
        machine.try_query(UnixMillis::new(self.now), &query, &NoBlobs).expect("nothing is cold")
    }

    #[track_caller]
    pub fn ok(&mut self, text: &str) {
        assert_eq!(self.run(text), Outcome::Done, "{text}");
    }

    #[track_caller]
    pub fn integer(&mut self, text: &str) -> i64 {
        let Outcome::Integer(value) = self.run(text) else { panic!("{text} gives no integer") };
        value
    }

    /// The millisecond parts of the ids in the reply.
    pub fn ms(&mut self, text: &str) -> Vec<u64> {
        ids(&self.run(text)).iter().map(|id| id.ms).collect()
    }

    /// What `>` gives a consumer of `g`.
    pub fn read(&mut self, consumer: &str, count: u64) -> Vec<u64> {
        self.ms(&format!("XREADGROUP GROUP g {consumer} COUNT {count} STREAMS j >"))
    }

    pub fn group(&mut self, names: &str) -> GroupPolicyInfo {
        let Outcome::GroupPolicy(info) = self.run(&format!("XINFO POLICY {names}")) else {
            panic!("no group {names}")
        };
        *info
    }

    /// The leased, waiting and ready entries of `g`.
    pub fn states(&mut self) -> [u64; 3] {
        let info = self.group("j g");
        [info.leased, info.waiting, info.ready]
    }

    pub fn stream(&mut self, name: &str) -> StreamPolicyInfo {
        let Outcome::StreamPolicy(info) = self.run(&format!("XINFO POLICY {name}")) else {
            panic!("no stream {name}")
        };
        *info
    }

    /// Lets time pass, with a batch at each deadline, as a leader proposes them.
    pub fn wait(&mut self, ms: u64) {
        let end = self.now + ms;
        for _ in 0..10_000 {
            let deadlines =
                (0..2).filter_map(|index| Some((self.both[index].fresh.next_deadline()?.get(), index)));
            let Some((deadline, index)) = deadlines.min().filter(|(deadline, _)| *deadline <= end) else {
                self.now = end;
                return;
            };
            self.now = self.now.max(deadline);
            self.apply_at(index, &[]);
            self.relay();
        }
        panic!("an alarm stays due");
    }

    pub fn elect(&mut self) {
        for Shard { fresh, cold } in &mut self.both {
            fresh.begin_term();
            cold.machine.begin_term();
        }
    }

    /// Delivers each message twice, as two leaders may.
    pub fn relay(&mut self) {
        let pending =
            |shards: &Self| shards.both.iter().find_map(|shard| shard.fresh.pending_messages(1).pop());
        while let Some((message_id, OutboxMessage::Part(part))) =
            pending(self).filter(|_| !self.is_relay_down)
        {
            let message = InboxMessage::Part(part);
            let via = DeliveryPath::OutboxRelay;
            let deliver = Command::from(OutboxCommand::Deliver { message_id, message, via });
            let index = message_id.shard_pair.to.get() as usize - 1;
            self.apply_at(index, &[deliver.clone(), deliver]);
            self.apply_at(1 - index, &[OutboxCommand::Acknowledge { message_id, rejection: None }.into()]);
        }
    }
}
