//! What the slot image carries, and how long it lives.

use std::collections::BTreeSet;
use std::time::Instant;

use rivermark_commands::command::{Bound, MigrationCommand, Route, Settings, Transaction};
use rivermark_commands::{
    ApplyError, Attempt, Command, Effect, ImageLookup, NoBlobs, Outcome, Query, StateMachine, Tiered,
};
use rivermark_stream::Machine;
use rivermark_stream::invariants::check;
use rivermark_types::limits::LEASE_HOLD_MS;
use rivermark_types::{ShardId, versions};

use crate::host::Host;
use crate::migrations::cluster::{Cluster, HIGH, KIND, START, batch, image_of, slot};
use crate::text::{command, key};

fn detach_all() -> Command {
    MigrationCommand::Detach { id: 5, kept: Vec::new() }.into()
}

fn attach_all() -> Command {
    MigrationCommand::Attach { id: 5, source: ShardId::new(1), owned: vec![(slot(0), slot(16_383))] }.into()
}

/// A machine without a version, with ten entries in a stream.
fn host_with(name: &str) -> Host {
    let mut host = Host::new(KIND);
    let settings = Command::Configure(Settings { block_entries_max: 3, ..Settings::default() });
    let adds = (1..=10).map(|ms| command(&format!("XADD {name} {ms} of {name}")));
    host.apply(&batch(START, &Route::default(), &Vec::from_iter([settings].into_iter().chain(adds))));
    host
}

fn apply(host: &mut Host, command: Command) -> Vec<Effect> {
    host.apply(&batch(START, &Route::default(), &[command])).0.effects
}

fn leased(cluster: &mut Cluster) -> u64 {
    let Outcome::GroupPolicy(info) = cluster.run("XINFO POLICY dead g") else { panic!("no group") };
    info.leased
}

fn with_lease() -> Cluster {
    let mut cluster = Cluster::new();
    for text in ["XADD dead 1 n 1", "XGROUP CREATE dead g 0", "XGROUP SETPOLICY dead g ACKWAIT 100"] {
        cluster.run(text);
    }
    cluster.run("XREADGROUP GROUP g c STREAMS dead >");
    cluster
}

#[test]
fn the_time_of_scripts_moves_to_the_target_even_after_a_restart_of_the_source() {
    let digest_of_target = |version: u32, script_time_us: u64| {
        let mut source = host_with("j");
        let mut target = host_with("dead");
        for command in [Command::Version(version), Command::ScriptTime(script_time_us), detach_all()] {
            apply(&mut source, command);
        }
        source.restart();
        target.machine.offer_image(image_of(&source.machine, 5));
        target.files.written.extend(source.files.written.clone());
        apply(&mut target, Command::Version(version));
        apply(&mut target, attach_all());
        target.machine.digest()
    };
    let version = versions::MIGRATED_SCRIPT_TIME;
    assert_ne!(digest_of_target(version, 7), digest_of_target(version, 8));
    assert_eq!(digest_of_target(version - 1, 7), digest_of_target(version - 1, 8));
}

#[test]
fn an_attach_changes_nothing_until_it_has_its_image() {
    let mut source = host_with("j");
    let mut target = host_with("dead");
    let payload = batch(START + 1, &Route::default(), &[command("XADD dead * n 1"), attach_all()]).encode();
    let digest = target.machine.digest();
    let needed = ApplyError::NeedsImage { source: ShardId::new(1), id: 5 };
    assert_eq!(target.machine.apply_payload(&payload, &NoBlobs).err(), Some(needed));
    assert_eq!(target.machine.apply_if_light(&payload, &NoBlobs).err(), Some(needed));
    assert!(matches!(source.machine.slot_image(5), ImageLookup::NotYet));
    assert_eq!(apply(&mut source, detach_all()), [Effect::SlotsChanged]);
    target.machine.offer_image(image_of(&source.machine, 5));
    assert_eq!(target.machine.digest(), digest);
    assert_eq!(apply(&mut target, attach_all()), [Effect::SlotsChanged]);
    assert_eq!((target.machine.last_attach(), target.machine.key_count()), (5, 2));
    for (host, repeated) in [(&mut source, detach_all()), (&mut target, attach_all())] {
        host.restart();
        let digest = host.machine.digest();
        assert_eq!(apply(host, repeated), []);
        assert_eq!((host.machine.digest(), host.machine.version()), (digest, versions::RESHARDING));
    }
}

#[test]
fn the_image_neither_changes_nor_counts_as_memory_until_its_release() {
    let mut cluster = Cluster::new();
    cluster.run("XADD dead 1 n 1");
    cluster.run("PEXPIRE dead 50");
    let bytes = cluster.machine(1).memory_bytes() as u64;
    cluster.housekeep(1, Command::Bound(Bound::Bytes(Some(bytes + 7))));
    let migration = cluster.fence(1, 2, HIGH);
    cluster.housekeep(2, Command::Bound(Bound::Bytes(Some(3))));
    cluster.detach(&migration);
    cluster.tick(100);
    cluster.apply(1, &Route { slot_epoch: migration.id, ..Route::default() }, Command::FlushAll);
    let source = cluster.machine(1);
    assert_eq!(source.detached(), Some((migration.id, &[(slot(8192), slot(16_383))][..], bytes)));
    assert_eq!(
        (source.memory_bytes(), source.next_deadline(), source.bounds().bytes_max),
        (0, None, Some(7))
    );
    cluster.attach(&migration);
    assert_eq!(cluster.machine(2).bounds().bytes_max, Some(bytes + 3));
    cluster.switch(&migration);
    assert_eq!(cluster.run("XLEN dead"), Outcome::Integer(0), "it has expired meanwhile");
    cluster.set_maps(Some(&migration), None);
    assert_eq!(cluster.shards[&1].cold.reachable().len(), 1);
    cluster.set_maps(None, None);
    assert!(matches!(cluster.machine(1).slot_image(migration.id), ImageLookup::Released));
    assert!(cluster.shards[&1].cold.reachable().is_empty());
}

#[test]
fn time_does_not_go_back_for_attached_keys() {
    let mut cluster = Cluster::new();
    let migration = cluster.fence(1, 2, HIGH);
    cluster.now += 5000;
    cluster.detach(&migration);
    cluster.now = START;
    cluster.attach(&migration);
    assert_eq!(cluster.machine(2).last_stamp().get(), START + 5000);
}

#[test]
fn watch_notices_changes_but_not_migrations() {
    let mut cluster = Cluster::new();
    cluster.run("XADD dead 1 n 1");
    let Outcome::KeyVersions(versions) = cluster.ask(1, &Query::KeyVersions(vec![key("dead")])) else {
        panic!("no versions")
    };
    let exec =
        Command::Transaction(Transaction { watches: vec![(key("dead"), versions[0])], steps: Vec::new() });
    cluster.migrate(1, 2, HIGH);
    assert_eq!(cluster.propose(exec.clone()), Outcome::Transaction(Vec::new()));
    cluster.run("DEL dead");
    cluster.migrate(2, 3, HIGH);
    cluster.run("XADD dead 1 n 1");
    assert_eq!(cluster.propose(exec), Outcome::WatchFailed);
}

#[test]
fn leases_stay_held_after_an_election_at_the_source() {
    let mut cluster = with_lease();
    let source = cluster.shards.get_mut(&1).expect("a shard");
    source.fresh.begin_term();
    source.cold.machine.begin_term();
    cluster.migrate(1, 2, HIGH);
    cluster.tick(LEASE_HOLD_MS - 1);
    assert_eq!(leased(&mut cluster), 1);
    cluster.tick(1);
    assert_eq!(leased(&mut cluster), 0);
}

#[test]
fn leases_are_held_for_as_long_as_the_pause_took() {
    let mut cluster = with_lease();
    let migration = cluster.fence(1, 2, HIGH);
    cluster.detach(&migration);
    cluster.now += 700;
    cluster.attach(&migration);
    cluster.switch(&migration);
    cluster.tick(699);
    assert_eq!(leased(&mut cluster), 1);
    cluster.tick(1);
    assert_eq!(leased(&mut cluster), 0);
}

#[test]
fn blobs_with_the_same_id_stay_apart() {
    let mut source = host_with("j");
    let mut target = host_with("dead");
    apply(&mut source, detach_all());
    let image = image_of(&source.machine, 5);
    source.evict_all();
    assert_eq!(source.machine.footprint().fresh, 0, "the source releases the blobs of its image");
    apply(&mut target, Command::Version(versions::RESHARDING));
    let before = target.write_out();
    let own = target.reachable();
    target.machine.offer_image(image);
    apply(&mut target, attach_all());
    target.release(before);
    assert_eq!(check(&target.machine, &target.files), Ok(()), "blobs that were not written out stay fresh");
    target.files.written.extend(source.files.written.clone());
    let attached = source.reachable();
    let ids =
        |blobs: &BTreeSet<_>| blobs.iter().map(|blob: &rivermark_types::BlobRef| blob.id).collect::<Vec<_>>();
    assert_eq!(ids(&own), ids(&attached));
    assert_eq!(target.reachable(), &own | &attached);
    for (blobs, name) in [(own, "dead"), (attached, "j")] {
        for blob in blobs {
            let found = target.machine.locate_all(&[blob].into(), &target.files);
            assert_eq!(Vec::from_iter(found.into_iter().map(|location| location.key)), [key(name)]);
        }
    }
}

/// Prints the times with `--nocapture`.
#[test]
fn many_keys_take_the_heavy_path() {
    let keys = std::env::var("MIGRATED_KEYS").map_or(20_000, |count| count.parse().expect("a number"));
    let new = || {
        let mut machine = Machine::new(Settings::default());
        let version = batch(START, &Route::default(), &[Command::Version(versions::RESHARDING)]);
        machine.try_apply(&version, &NoBlobs).map(|_| machine).expect("nothing is cold")
    };
    let mut source = new();
    let mut target = new();
    let adds = Vec::from_iter((0..keys).map(|index| command(&format!("XADD k{index} 1 n 1"))));
    source.try_apply(&batch(START, &Route::default(), &adds), &NoBlobs).expect("nothing is cold");
    let apply_heavy = |machine: &mut Machine, command: Command| {
        let payload = batch(START, &Route::default(), std::slice::from_ref(&command)).encode();
        assert!(matches!(machine.apply_if_light(&payload, &NoBlobs), Ok(Attempt::Heavy)));
        let began = Instant::now();
        machine.apply_payload(&payload, &NoBlobs).expect("nothing is missing");
        println!("{command:?} of {keys} keys took {:?}", began.elapsed());
    };
    apply_heavy(&mut source, detach_all());
    target.offer_image(image_of(&source, 5));
    apply_heavy(&mut target, attach_all());
    assert_eq!((source.key_count(), target.key_count()), (0, keys));
}
