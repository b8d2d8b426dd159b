//! Shards with a router, an outbox relay and a driver of migrations. Each shard has a replica that keeps every blob, and one that
//! keeps none and restarts from a snapshot after every batch. So every test also shows that they agree, and that no blob is read
//! unforeseen.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use rivermark_commands::command::{
    DeliveryPath, InboxMessage, MigrationCommand, OutboxCommand, Route, Settings, SlotMap,
};
use rivermark_commands::{
    Answer, Batch, Command, ImageLookup, MachineKind, NoBlobs, Outcome, PartBuilder, PartOutcome, Query,
    SlotImage, Tiered,
};
use rivermark_protocol::Parsed;
use rivermark_stream::invariants::check;
use rivermark_stream::{Machine, OutboxMessage, streams_with_sections_of};
use rivermark_types::{SLOT_COUNT, SessionId, ShardId, Slot, UnixMillis, versions};

use crate::host::{Host, downcast};
use crate::text::{command, parse};

pub const START: u64 = 1_800_000_000_000;
pub const KIND: MachineKind = streams_with_sections_of::<2>();
/// This half has the slot of `j`, and `dead` is in the other half.
pub const LOW: RangeInclusive<u16> = 0..=8191;
pub const HIGH: RangeInclusive<u16> = 8192..=16_383;

pub struct Shard {
    pub fresh: Machine,
    pub cold: Host,
    /// As routers know it.
    pub slot_epoch: u64,
}

pub struct Cluster {
    pub shards: BTreeMap<u32, Shard>,
    /// The owner of each slot, as routers know it.
    owners: Vec<u32>,
    epoch: u64,
    pub now: u64,
}

pub struct Migration {
    pub id: u64,
    pub source: u32,
    pub target: u32,
    owners_after: Vec<u32>,
}

pub fn batch(stamp: u64, route: &Route, commands: &[Command]) -> Batch {
    let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
    for command in commands {
        part.push_routed(route, command);
    }
    Batch { stamp: UnixMillis::new(stamp).into(), parts: vec![part.finish()] }
}

pub fn slot(raw: u16) -> Slot {
    Slot::new(raw).expect("a slot")
}

pub fn image_of(machine: &Machine, id: u64) -> SlotImage {
    let ImageLookup::Found(image) = machine.slot_image(id) else { panic!("no image of migration {id}") };
    image
}

/// Each range with its owner.
fn ranges(owners: &[u32]) -> impl Iterator<Item = ((Slot, Slot), u32)> {
    owners.chunk_by(|one, next| one == next).scan(0, |end, same| {
        let first = std::mem::replace(end, *end + same.len() as u16);
        Some(((slot(first), slot(*end - 1)), same[0]))
    })
}

fn slots_of(owners: &[u32], shard: u32) -> Vec<(Slot, Slot)> {
    ranges(owners).filter(|(_, owner)| *owner == shard).map(|(range, _)| range).collect()
}

impl Cluster {
    /// Shard 1 has all slots.
    pub fn new() -> Self {
        let mut cluster =
            Self { shards: BTreeMap::new(), owners: vec![1; SLOT_COUNT.into()], epoch: 1, now: START };
        cluster.add_shard(1);
        cluster.housekeep(1, Command::Version(versions::RESHARDING));
        cluster.housekeep(1, Command::Configure(Settings { block_entries_max: 3, ..Settings::default() }));
        cluster.set_maps(None, None);
        cluster
    }

    /// Shard 1 has the low slots, and shard 2 the high ones.
    pub fn of_two() -> Self {
        let mut cluster = Self::new();
        cluster.migrate(1, 2, HIGH);
        cluster
    }

    fn add_shard(&mut self, id: u32) {
        let new = || Shard { fresh: downcast((KIND.empty)()), cold: Host::new(KIND), slot_epoch: 0 };
        self.shards.entry(id).or_insert_with(new);
    }

    pub fn machine(&self, shard: u32) -> &Machine {
        &self.shards[&shard].fresh
    }

    pub fn owner(&self, slot: Slot) -> u32 {
        self.owners[usize::from(slot.get())]
    }

    /// As a router that knows the current slots would plan it.
    pub fn route(&self, shard: u32) -> Route {
        let receivers = self.shards.iter().map(|(id, shard)| (ShardId::new(*id), shard.slot_epoch));
        Route { slot_epoch: self.shards[&shard].slot_epoch, receivers: receivers.collect() }
    }

    pub fn apply_batch(&mut self, shard: u32, batch: &Batch) -> Vec<Outcome> {
        let Shard { fresh, cold, .. } = self.shards.get_mut(&shard).expect("a shard");
        let mut applied = fresh.try_apply(batch, &NoBlobs).expect("nothing is cold");
        assert_eq!(cold.apply(batch).0.answer, Answer::Parts(applied.parts.clone()));
        cold.restart();
        cold.files.cache.clear();
        assert_eq!(cold.machine.digest(), fresh.digest());
        assert_eq!(cold.machine.next_deadline(), fresh.next_deadline());
        assert_eq!(cold.machine.memory_bytes(), fresh.memory_bytes());
        assert_eq!(check(fresh, &NoBlobs), Ok(()));
        let Some(PartOutcome::Applied(outcomes)) = applied.parts.pop() else { panic!("not applied") };
        outcomes
    }

    pub fn apply(&mut self, shard: u32, route: &Route, command: impl Into<Command>) -> Outcome {
        self.apply_batch(shard, &batch(self.now, route, &[command.into()])).remove(0)
    }

    /// Applies a command without a route.
    pub fn housekeep(&mut self, shard: u32, command: impl Into<Command>) -> Outcome {
        self.apply(shard, &Route::default(), command)
    }

    /// Applies a command at the owner of its first key.
    pub fn propose(&mut self, command: impl Into<Command>) -> Outcome {
        let command = command.into();
        let shard = self.owner(command.keys().next().expect("a key").slot());
        self.apply(shard, &self.route(shard), command)
    }

    /// The cold replica answers.
    pub fn ask(&self, shard: u32, query: &Query) -> Outcome {
        let Host { machine, files, .. } = &self.shards[&shard].cold;
        machine.try_query(UnixMillis::new(self.now), query, files).expect("no blob is missing")
    }

    pub fn run(&mut self, text: &str) -> Outcome {
        match parse(text) {
            Parsed::Query(query) => self.ask(self.owner(query.keys().next().expect("a key").slot()), &query),
            _ => self.propose(command(text)),
        }
    }

    /// Applies an empty batch at each shard.
    pub fn tick(&mut self, ms: u64) {
        self.now += ms;
        for shard in Vec::from_iter(self.shards.keys().copied()) {
            self.apply_batch(shard, &batch(self.now, &Route::default(), &[]));
        }
    }

    pub fn relay(&mut self) {
        let pending =
            |cluster: &Self| cluster.shards.values().find_map(|it| it.fresh.pending_messages(1).pop());
        while let Some((message_id, OutboxMessage::Part(part))) = pending(self) {
            let message = InboxMessage::Part(part);
            let via = DeliveryPath::OutboxRelay;
            self.housekeep(
                message_id.shard_pair.to.get(),
                OutboxCommand::Deliver { message_id, message, via },
            );
            self.housekeep(
                message_id.shard_pair.from.get(),
                OutboxCommand::Acknowledge { message_id, rejection: None },
            );
        }
    }

    /// A new map for a shard.
    pub fn map(
        &mut self,
        shard: u32,
        listed: Option<&Migration>,
        fenced: Option<&Migration>,
    ) -> MigrationCommand {
        self.epoch += 1;
        MigrationCommand::SetMap(SlotMap {
            shard: ShardId::new(shard),
            epoch: self.epoch,
            owners: ranges(&self.owners).map(|((first, _), owner)| (first, ShardId::new(owner))).collect(),
            slot_epochs: self.route(shard).receivers.into_iter().filter(|(_, epoch)| *epoch > 0).collect(),
            fenced: fenced.iter().flat_map(|it| [it.source, it.target]).map(ShardId::new).collect(),
            migrations: listed.iter().map(|migration| migration.id).collect(),
        })
    }

    pub fn set_maps(&mut self, listed: Option<&Migration>, fenced: Option<&Migration>) {
        for shard in Vec::from_iter(self.shards.keys().copied()) {
            let map = self.map(shard, listed, fenced);
            assert_eq!(self.housekeep(shard, map), Outcome::Done);
        }
    }

    /// Begins to move those of the slots that the source has.
    pub fn fence(&mut self, source: u32, target: u32, slots: RangeInclusive<u16>) -> Migration {
        self.add_shard(target);
        self.epoch += 1;
        let owner_after = |(slot, owner): (u16, &u32)| {
            if *owner == source && slots.contains(&slot) { target } else { *owner }
        };
        let owners_after = (0..).zip(&self.owners).map(owner_after).collect();
        let migration = Migration { id: self.epoch, source, target, owners_after };
        self.set_maps(Some(&migration), Some(&migration));
        migration
    }

    /// The shards that are not drained.
    pub fn busy(&self, epoch: u64) -> Vec<u32> {
        self.shards
            .keys()
            .copied()
            .filter(|shard| self.ask(*shard, &Query::Drained { epoch }) != Outcome::Done)
            .collect()
    }

    pub fn detach(&mut self, migration: &Migration) {
        let kept = slots_of(&migration.owners_after, migration.source);
        assert_eq!(
            self.housekeep(migration.source, MigrationCommand::Detach { id: migration.id, kept }),
            Outcome::Done
        );
    }

    pub fn attach(&mut self, migration: &Migration) {
        let source = &self.shards[&migration.source];
        let [fresh, cold] =
            [&source.fresh, &source.cold.machine].map(|machine| image_of(machine, migration.id));
        let files = source.cold.files.written.clone();
        let target = self.shards.get_mut(&migration.target).expect("a shard");
        target.fresh.offer_image(fresh);
        target.cold.machine.offer_image(cold);
        target.cold.files.written.extend(files);
        assert_eq!(self.housekeep(migration.target, migration.attach_command()), Outcome::Done);
    }

    /// Routers learn the new slots, but shards do not yet.
    pub fn switch(&mut self, migration: &Migration) {
        self.owners.clone_from(&migration.owners_after);
        for shard in [migration.source, migration.target] {
            self.shards.get_mut(&shard).expect("a shard").slot_epoch = migration.id;
        }
    }

    /// All steps after the fence.
    pub fn finish(&mut self, migration: &Migration) {
        self.relay();
        assert_eq!(self.busy(migration.id), [0; 0]);
        self.detach(migration);
        self.attach(migration);
        self.switch(migration);
        self.set_maps(Some(migration), None);
        self.relay();
        self.set_maps(None, None);
    }

    pub fn migrate(&mut self, source: u32, target: u32, slots: RangeInclusive<u16>) {
        let migration = self.fence(source, target, slots);
        self.finish(&migration);
    }
}

impl Migration {
    pub fn attach_command(&self) -> MigrationCommand {
        let owned = slots_of(&self.owners_after, self.target);
        MigrationCommand::Attach { id: self.id, source: ShardId::new(self.source), owned }
    }
}
