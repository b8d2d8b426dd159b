//! Restoring a chain reproduces the state at its last backup.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use rivermark_commands::command::XDel;
use rivermark_commands::query::{Direction, XRange};
use rivermark_types::EntryId;
use rivermark_types::limits::{BATCH_BYTES_TARGET, COMMAND_BYTES_MAX};

use super::*;
use crate::catalog::Catalog;
use crate::listing::{LISTED_SPANS_MAX, ListedStream, decode_listing, listings};

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn every_backup_of_a_chain_restores_its_moment(rounds in vec(vec(commands::command(), 0..30), 1..5)) {
        let (mut machine, mut files) = (machine_after(commands::prelude()), Vec::new());
        for (id, commands) in (1..).zip(rounds) {
            apply(&mut machine, commands);
            files.insert(0, back_up(&machine, id, files.first()));
            prop_assert_eq!(contents(&restored(&files)), contents(&machine));
        }
    }

    #[test]
    fn a_restore_continues_wherever_it_stopped(commands in vec(commands::command(), 0..60), stop: prop::sample::Index) {
        let machine = machine_after([commands::prelude(), commands].concat());
        let chain = checked(&[back_up(&machine, 1, None)]).expect("intact");
        let (first, mut copy) = (loads(&chain, 1, |_| 0), machine_after([]));
        let first = &first[..stop.index(first.len() + 1)];
        let mut accept = |one: &Load| match load(&mut copy, one) {
            Outcome::Integer(held) => held.unsigned_abs(),
            other => panic!("{other:?}"),
        };
        first.iter().for_each(|one| _ = accept(one));
        // A node that timed out may still propose the loads that it had received.
        loads(&chain, 100, &mut accept).iter().chain(first).for_each(|one| _ = accept(one));
        prop_assert_eq!(contents(&copy), contents(&machine));
    }
}

#[test]
fn an_incremental_backup_is_about_as_large_as_the_change() {
    let add =
        |numbers: std::ops::Range<u64>| numbers.map(|number| xadd(number as usize % 3, &noise(number, 200)));
    let mut machine = Machine::new(Settings::default());
    apply(&mut machine, add(0..20_000));
    let mut files = vec![back_up(&machine, 1, None)];
    let delete = Command::XDel(XDel { key: key_of(0), ids: vec![EntryId::new(NOW.get(), 3000)] });
    for (id, change, per_mille_max) in
        [(2, add(20_000..20_200).collect(), 15), (3, vec![], 1), (4, vec![delete], 40)]
    {
        apply(&mut machine, change);
        let file = back_up(&machine, id, files.last());
        assert!(
            file.len() * 1000 <= files[0].len() * per_mille_max,
            "backup {id}: {} of {}",
            file.len(),
            files[0].len()
        );
        files.push(file);
    }
    assert!(contents(&restored(&files)) == contents(&machine));
}

#[test]
fn a_recreated_stream_with_the_same_ids_is_not_mistaken_for_the_old_one() {
    let [old, new] = [b"a", b"b"]
        .map(|middle| machine_after((0..12).map(|at| xadd(0, if at == 4 { middle } else { b"-" }))));
    let full = back_up(&old, 1, None);
    assert_eq!(contents(&restored(&[back_up(&new, 2, Some(&full)), full])), contents(&new));
}

#[test]
fn a_block_that_is_larger_than_a_command_is_split() {
    let mut machine =
        Machine::new(Settings { block_entries_max: 0, block_bytes_max: 0, ..Settings::default() });
    apply(&mut machine, (0..65).map(|number| xadd(0, &vec![number; COMMAND_BYTES_MAX / 64])));
    let loads = loads(&checked(&[back_up(&machine, 1, None)]).expect("intact"), LOAD_BYTES_TARGET, |_| 0);
    assert!(loads.iter().all(|load| load.records.len() <= BATCH_BYTES_TARGET));
    let all = Query::XRange(XRange {
        key: key_of(0),
        start: EntryId::MIN,
        end: EntryId::MAX,
        count: None,
        direction: Direction::Forward,
    });
    assert!(machine_after(loads.into_iter().map(Command::Load)).query(NOW, &all) == machine.query(NOW, &all));
}

#[test]
fn a_stream_with_any_number_of_spans_is_listed_whole() {
    let catalog = open(&back_up(&machine_after([xadd(0, b"v")]), 1, None))
        .and_then(|file| file.catalog())
        .expect("intact");
    let one = catalog.streams().next().expect("a stream").expect("in memory");
    for (count, frames) in
        [(0, 1), (LISTED_SPANS_MAX, 1), (LISTED_SPANS_MAX + 1, 1), (10 * LISTED_SPANS_MAX, 2)]
    {
        let listed = ListedStream { spans: vec![one.spans[0]; count], ..one.clone() };
        let written: Vec<_> =
            listings([Ok(listed.clone())].into_iter()).map(|it| it.expect("in memory")).collect();
        let mut read = Catalog::default();
        for part in written.iter().cloned().flat_map(decode_listing) {
            read.add(0, &part.expect("intact")).expect("in memory");
        }
        assert!(written.len() == frames && read.streams().flatten().eq([listed]), "{count} spans");
    }
}

#[test]
fn a_catalog_merges_runs_that_are_larger_than_its_memory() {
    let one = open(&back_up(&machine_after([xadd(0, b"v")]), 1, None))
        .and_then(|file| file.catalog())
        .expect("intact");
    let one = one.streams().flatten().next().expect("a stream");
    let keys = (0..60_000).map(|seed| StreamKey::new(Default::default(), noise(seed, 20)));
    let mut all: Vec<_> = keys.map(|key| ListedStream { key, ..one.clone() }).collect();
    all.sort_by(|one, other| one.key.cmp(&other.key));
    let mut catalog = Catalog::default();
    for (number, listed) in (0..).zip(&all) {
        catalog.add(number % 7, listed).expect("it has a fallback");
    }
    assert!(catalog.streams().flatten().eq(all.iter().cloned()));

    let regrouped =
        catalog.with(&catalog, |listed| u32::from(listed.key.slot().get() % 2)).expect("readable");
    let odd = all.iter().filter(|listed| listed.key.slot().get() % 2 == 1);
    assert!(regrouped.run(1).flatten().eq(odd.cloned()), "equal spans are kept once");

    let mut names = Vec::new();
    catalog.visit_by_name(|listed| names.push(listed.key.name().clone())).expect("readable");
    assert!(names.len() == all.len() && names.is_sorted());
}
