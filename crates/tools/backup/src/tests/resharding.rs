//! Backups and restores at each step of a migration.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use rivermark_cluster::command::Bootstrap;
use rivermark_cluster::{self as cluster, Node, NodeState, Step, versions};
use rivermark_commands::command::{Bound, Route};
use rivermark_commands::{ImageLookup, Tiered};
use rivermark_types::{DatabaseIndex, NodeId, ShardId, Slot};
use rivermark_wire::backup as wire;

use super::*;
use crate::access::ShardAccess;
use crate::previous_release::coverage::{Coverage, describe, shards_to_capture};
use crate::service::propose_in_order;

const SOURCE: ShardId = ShardId::new(1);
const TARGET: ShardId = ShardId::new(2);

/// Two shards on one node. The first is about to give all of its slots to the second.
struct Merge {
    metadata: cluster::Machine,
    shards: [Machine; 2],
}

impl Merge {
    fn new() -> Self {
        let rpc_address = "host:1".to_owned();
        let resp_address = "host:2".to_owned();
        let id = NodeId::new(1);
        let resp_tls_address = String::new();
        let http_address = String::new();
        let node =
            Node { id, rpc_address, resp_address, resp_tls_address, http_address, state: NodeState::Active };
        let bootstrap = Bootstrap { cluster_id: 1, nodes: vec![node], shards: 2, replication: 1 };
        let shards = [(); 2].map(|()| machine_after([Command::Version(versions::RESHARDING)]));
        let mut merge = Self { metadata: cluster::Machine::new(), shards };
        merge.change(cluster::Command::BootstrapAt { bootstrap, version: versions::RESHARDING });
        merge.change(cluster::Command::MarkBootstrapped([SOURCE, TARGET].into()));
        for (shard, machine) in merge.metadata.topology().stream_shards().zip(&mut merge.shards) {
            let slots = shard.slots.as_slice().iter().map(|range| (range.first(), range.last()));
            apply(machine, [Command::Bound(Bound::Slots(slots.collect()))]);
        }
        merge
    }

    fn change(&mut self, command: cluster::Command) {
        self.metadata.apply(&command).into_result().expect("it is valid");
    }

    fn take_step(&mut self, step: Step) {
        self.change(cluster::Command::TakeSteps {
            epoch: self.metadata.topology().epoch(),
            steps: vec![step],
        });
    }

    fn id(&self) -> u64 {
        self.metadata.topology().migrations()[0].id
    }

    fn begin(&mut self) {
        let slots = self.metadata.topology().shards()[&SOURCE].slots.clone();
        self.take_step(Step::BeginMigration { source: SOURCE, target: TARGET, slots });
        self.change(cluster::Command::CommitMigration(self.id()));
    }

    fn detach(&mut self) {
        let topology = self.metadata.topology();
        apply(&mut self.shards[0], [topology.detach_command(&topology.migrations()[0]).into()]);
    }

    fn attach(&mut self) {
        let topology = self.metadata.topology();
        let ImageLookup::Found(image) = self.shards[0].slot_image(self.id()) else { panic!("not detached") };
        self.shards[1].offer_image(image);
        apply(&mut self.shards[1], [topology.attach_command(&topology.migrations()[0]).into()]);
    }

    fn run(&mut self) {
        self.begin();
        self.detach();
        self.attach();
        self.change(cluster::Command::SwitchSlots(self.id()));
    }

    fn images(&self) -> [wire::Image; 2] {
        self.shards.each_ref().map(|machine| describe(machine, NOW))
    }
}

/// `b` is in the source, and `a` in the target.
fn key(name: &'static str) -> StreamKey {
    StreamKey::new(DatabaseIndex::default(), name.into())
}

fn adding(name: &'static str, numbers: std::ops::Range<u64>) -> impl Iterator<Item = Command> {
    numbers.map(move |number| match xadd(0, &noise(number, 200)) {
        Command::XAdd(add) => Command::XAdd(XAdd { key: key(name), ..add }),
        other => other,
    })
}

#[test]
fn images_are_accepted_only_if_they_have_each_slot_once() {
    let owner = |topology: &Topology, [source, target]: [&wire::Image; 2]| {
        let coverage = Coverage::of(topology, [(SOURCE, source), (TARGET, target)].into_iter())?;
        let letter = wire::TransactionPart { slot: Some(Slot::of(b"b").get().into()), ..Default::default() };
        assert_eq!(coverage.address(letter).to_shard, coverage.shard_of(Slot::of(b"b")).get());
        Some(coverage.shard_of(Slot::of(b"b")))
    };
    let mut merge = Merge::new();
    let earlier = merge.metadata.topology();
    let [whole, waiting] = merge.images();
    merge.begin();
    merge.detach();
    merge.attach();
    let topology = merge.metadata.topology();
    let [detached, attached] = merge.images();
    assert_eq!(owner(&topology, [&whole, &waiting]), Some(SOURCE));
    assert_eq!(owner(&topology, [&detached, &waiting]), None);
    assert_eq!(owner(&topology, [&whole, &attached]), None);
    assert_eq!(owner(&topology, [&detached, &attached]), Some(TARGET), "before the topology says so");
    assert_eq!(owner(&earlier, [&detached, &attached]), None, "it may not list all shards");
}

#[test]
fn a_retired_shard_is_captured_and_a_forming_one_is_not() {
    let mut merge = Merge::new();
    merge.run();
    merge.take_step(Step::EndMigration(merge.id()));
    merge.take_step(Step::AddShard { shard: ShardId::new(3), replicas: vec![NodeId::new(1)] });
    let topology = merge.metadata.topology();
    assert_eq!(Vec::from_iter(shards_to_capture(&topology).map(|shard| shard.id)), [SOURCE, TARGET]);
}

#[test]
fn an_incremental_backup_recognises_blocks_that_have_migrated_beside_others_with_their_ids() {
    let mut merge = Merge::new();
    let mut unsharded = machine_after([]);
    for (machine, name, numbers) in [(0, "b", 0..600), (1, "a", 600..1200)] {
        apply(&mut merge.shards[machine], adding(name, numbers.clone()));
        apply(&mut unsharded, adding(name, numbers));
    }
    let mut writer = Writer::new(Vec::new(), 1, Vec::new());
    for (run, machine) in (0..).zip(&merge.shards) {
        let mut emit = |piece| writer.add(run, &piece).map(drop);
        cut(machine.snapshot().stream_images(), std::iter::empty(), &NoBlobs, &mut emit).expect("in memory");
    }
    let full = finished(writer);
    merge.run();
    let next = back_up(&merge.shards[1], 2, Some(&full));
    assert!(next.len() < full.len() / 50, "{} of {} bytes", next.len(), full.len());
    assert!(contents(&restored(&[next, full])) == contents(&unsharded));
}

/// The migration runs just before the command with this number.
struct Migrating {
    state: Mutex<(Merge, usize)>,
    before: usize,
}

impl ShardAccess for Migrating {
    fn submit(
        &self,
        shard: ShardId,
        slot_epoch: u64,
        command: Command,
    ) -> BoxFuture<'static, Result<Outcome, String>> {
        let (merge, submitted) = &mut *self.state.lock();
        if *submitted == self.before {
            merge.run();
        }
        *submitted += 1;
        let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
        part.push_routed(&Route { slot_epoch, receivers: Vec::new() }, &command);
        let batch = Batch { stamp: NOW.into(), parts: vec![part.finish()] };
        let mut applied = merge.shards[usize::from(shard == TARGET)].apply(&batch);
        let Some(PartOutcome::Applied(mut outcomes)) = applied.parts.pop() else { panic!("not applied") };
        ready(Ok(outcomes.remove(0))).boxed()
    }

    fn slot_map_changed<'a>(&'a self, topology: &'a Topology) -> BoxFuture<'a, bool> {
        ready(self.state.lock().0.metadata.topology().slot_map_epoch() > topology.slot_map_epoch()).boxed()
    }

    fn query(&self, _: Query) -> BoxFuture<'_, Result<Outcome, String>> {
        unreachable!("loads need no query")
    }

    fn take_point(&self, _: crate::PointRequest) -> BoxFuture<'_, Result<bytes::Bytes, String>> {
        unreachable!("loads need no point")
    }

    fn read_point(
        &self,
        _: rivermark_commands::point::ReadRequest,
    ) -> BoxFuture<'_, Result<bytes::Bytes, String>> {
        unreachable!("loads need no point")
    }

    fn take_backup_point(
        &self,
        _: wire::BackupPointRequest,
    ) -> BoxFuture<'_, Result<wire::BackupPoint, crate::NoPoint>> {
        unreachable!("loads need no point")
    }

    fn claim_point(&self, _: ShardId, _: u64) -> Option<rivermark_shards::BackupShard> {
        unreachable!("loads need no point")
    }

    fn shard_ahead(&self) -> BoxFuture<'_, Option<ShardId>> {
        ready(None).boxed()
    }
}

#[test]
fn loads_follow_their_stream_wherever_a_migration_interrupts_them() {
    let original = machine_after(adding("b", 0..9).chain(adding("a", 9..18)));
    let loads = loads(&checked(&[back_up(&original, 1, None)]).expect("intact"), 1, |_| 0);
    let loads: Vec<_> = loads.into_iter().map(rivermark_commands::Command::Load).collect();
    assert!(loads.len() >= 4, "each stream takes several loads");
    for before in 0..loads.len() {
        let shards = Migrating { state: Mutex::new((Merge::new(), 0)), before };
        let topology = || -> Arc<Topology> { shards.state.lock().0.metadata.topology() };
        let outcomes = propose_in_order(&shards, topology, &loads).now_or_never().expect("nothing waits");
        assert!(outcomes.expect("accepted").iter().all(|outcome| matches!(outcome, Outcome::Integer(_))));
        let (merge, submitted) = &*shards.state.lock();
        assert_eq!(*submitted, 2 * loads.len() - before, "only the refused ones are repeated");
        assert!(contents(&merge.shards[1]) == contents(&original), "{before}");
    }
}
