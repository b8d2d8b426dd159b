//! Comparisons of large keys with their copies, also when they are interrupted.

use rivermark_commands::command::{AssignedRole, Fragment, Role, Settings, StageMode, StandbyCommand};
use rivermark_commands::point::{CommittedPoint, KeyRange, KeySummary, Selection};
use rivermark_commands::{Batch, Command, NoBlobs, Outcome, PartBuilder, PartOutcome, StateMachine};
use rivermark_stream::Machine;
use rivermark_stream::delta::{self, Delta, PartialKey};
use rivermark_stream::invariants::check;
use rivermark_types::{KeyPosition, Random, SessionId, UnixMillis, versions};

use crate::fresh::AllFresh;
use crate::text::{command, key};

const EPOCH: u64 = 1;
const MEMBERS: u64 = 4000;
const PAGE_BYTES: usize = 4000;
const ALL: (KeyPosition, KeyPosition) = (KeyPosition::START, KeyPosition::new(u64::MAX));

/// The commands that add and remove the member with the number `#`, or an item at one end.
const TYPES: [(&str, &str); 5] = [
    ("ZADD k # member-#", "ZREM k member-#"),
    ("HSET k field-# value-#", "HDEL k field-#"),
    ("SADD k member-#", "SREM k member-#"),
    ("LPUSH k item-#", "RPOP k"),
    ("XADD k * number #-----------------------------------------", "XDEL k 1-#"),
];

fn apply(machine: &mut Machine, command: &Command) -> Outcome {
    let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
    part.push(command);
    let applied = machine.apply(&Batch { stamp: UnixMillis::new(1).into(), parts: vec![part.finish()] });
    let [PartOutcome::Applied(outcomes)] = &applied.parts[..] else { panic!("{command:?} is not applied") };
    outcomes[0].clone()
}

fn run(machine: &mut Machine, line: &str, number: u64) {
    apply(machine, &command(&line.replace('#', &number.to_string())));
}

fn machine_at(version: u32) -> Machine {
    let mut machine = Machine::new(Settings::default());
    apply(&mut machine, &Command::Version(version));
    machine
}

fn filled(add: &str) -> Machine {
    let mut source = machine_at(versions::PROTOCOL_VERSION);
    (0..MEMBERS).for_each(|number| run(&mut source, add, number));
    source
}

fn standby(version: u32) -> Machine {
    let mut copy = machine_at(version);
    apply(&mut copy, &Command::SetRole(AssignedRole { role: Role::Standby { follower: 7 }, epoch: EPOCH }));
    copy
}

fn list(machine: &Machine) -> Vec<KeySummary> {
    let all = KeyRange::Between(ALL.0, ALL.1);
    delta::list(machine, &all, &Selection::default(), usize::MAX, &NoBlobs).expect("nothing is cold").listed
}

/// The fragments of the first pages, and whether those are all.
fn compare(listed: Vec<KeySummary>, source: &Machine, pages: u64) -> (Vec<Fragment>, bool) {
    let all = KeyRange::Between(ALL.0, ALL.1);
    let mut delta = Delta::compared(listed, all, source, Selection::default()).with_page_bytes(PAGE_BYTES);
    let mut fragments = Vec::new();
    for _ in 0..pages {
        let (page, is_last) = delta.next_page(&NoBlobs).expect("nothing is cold");
        fragments.extend(page.fragments);
        if is_last {
            return (fragments, true);
        }
    }
    (fragments, false)
}

/// Returns the size of the edits.
fn stage(copy: &mut Machine, point: u64, mode: StageMode, fragments: Vec<Fragment>) -> usize {
    let bytes = fragments.iter().map(Fragment::bytes).sum();
    assert_eq!(
        apply(copy, &StandbyCommand::Stage { epoch: EPOCH, point, mode, fragments }.into()),
        Outcome::Done
    );
    bytes
}

fn catch_up(copy: &mut Machine, source: &Machine) -> usize {
    let bytes = stage(copy, 1, StageMode::Direct, compare(list(copy), source, u64::MAX).0);
    assert_equal(copy, source);
    bytes
}

#[track_caller]
fn assert_equal(copy: &Machine, source: &Machine) {
    check(copy, &NoBlobs).expect("the invariants hold");
    let contents = |machine| list(machine).into_iter().map(|it| (it.key, it.state, it.uid.map(|_| it.spans)));
    assert!(contents(copy).eq(contents(source)));
}

fn change(source: &mut Machine, (add, remove): (&str, &str), random: &mut Random) {
    run(source, add, random.number() % (2 * MEMBERS));
    run(source, remove, random.number() % MEMBERS);
}

#[test]
fn a_few_changes_of_a_large_collection_send_a_small_part_of_it() {
    let mut random = Random::new(1);
    for kind in TYPES[..4].iter().copied().chain([("RPUSH k equal", "LPOP k 3")]) {
        let mut source = filled(kind.0);
        let mut copy = standby(versions::PROTOCOL_VERSION);
        let whole = catch_up(&mut copy, &source);
        for round in 0..8 {
            change(&mut source, kind, &mut random);
            run(&mut source, ["PEXPIRE k 100000", "PERSIST k"][round % 2], 0);
            let bytes = catch_up(&mut copy, &source);
            assert!(bytes < whole / 5, "{kind:?}: {bytes} of {whole} bytes");
        }
        for changes in [30, 300, 3000] {
            (0..changes).for_each(|_| change(&mut source, kind, &mut random));
            catch_up(&mut copy, &source);
        }
    }
}

#[test]
fn a_key_that_changes_its_type_is_replaced() {
    let mut copy = standby(versions::PROTOCOL_VERSION);
    for add in ["SADD k #", "RPUSH k #", "ZADD k 0 #", "SET k #", "SADD k #"] {
        catch_up(&mut copy, &filled(add));
    }
}

#[test]
fn a_standby_from_before_spans_gets_a_changed_collection_whole() {
    let mut source = filled(TYPES[0].0);
    let mut copy = standby(versions::MEMBER_SPANS - 1);
    let whole = catch_up(&mut copy, &source);
    run(&mut source, TYPES[0].0, MEMBERS);
    assert!(catch_up(&mut copy, &source) > whole);
}

#[test]
fn a_key_that_no_single_point_lasts_for_is_copied_once() {
    for (seed, kind) in (0..20).zip(TYPES.iter().cycle()) {
        let mut random = Random::new(seed);
        let mut source = filled(kind.0);
        let whole = catch_up(&mut standby(versions::PROTOCOL_VERSION), &source);
        let pages = (whole / PAGE_BYTES) as u64;
        let mut copy = standby(versions::PROTOCOL_VERSION);
        let mut listed: Option<KeySummary> = None;
        let mut bytes = 0;
        loop {
            let (mut fragments, is_last) =
                compare(Vec::from_iter(listed.clone()), &source, pages / 3 + random.number() % 3);
            let mut partial = PartialKey::new(&key("k"), listed.as_ref());
            fragments.iter().for_each(|fragment| partial.add(fragment));
            fragments.truncate(fragments.iter().rposition(|it| it.ends_step).map_or(0, |last| last + 1));
            bytes += stage(&mut copy, 1, StageMode::Direct, fragments);
            assert!(bytes < 2 * whole, "seed {seed}: {bytes} bytes for {whole}");
            if is_last {
                break;
            }
            listed = partial.summary(list(&source).first()).or(listed);
            change(&mut source, *kind, &mut random);
        }
        assert_equal(&copy, &source);
    }
}

#[test]
fn a_later_point_builds_on_what_was_staged_for_a_lost_one() {
    let mut random = Random::new(1);
    for kind in TYPES {
        let mut source = filled(kind.0);
        run(&mut source, "SET gone 1", 0);
        let mut copy = standby(versions::PROTOCOL_VERSION);
        let (mut fragments, _) = compare(Vec::new(), &source, u64::MAX);
        let whole: usize = fragments.iter().map(Fragment::bytes).sum();
        fragments.truncate(fragments.len() * 3 / 4);
        stage(&mut copy, 1, StageMode::Hidden, fragments);
        change(&mut source, kind, &mut random);
        run(&mut source, "DEL gone", 0);

        let restage = |copy: &mut Machine, from| {
            apply(copy, &StandbyCommand::Restage { epoch: EPOCH, from, to: 2 }.into())
        };
        assert!(matches!(restage(&mut copy, 9), Outcome::Rejected(_)));
        assert_eq!(restage(&mut copy, 1), Outcome::Integer(1));
        let staged = delta::list_staged(&copy, 2, ALL, &Selection::default(), usize::MAX, &NoBlobs)
            .expect("it is staged");
        let bytes = stage(&mut copy, 2, StageMode::Hidden, compare(staged.listed, &source, u64::MAX).0);
        assert!(bytes < whole / 2, "{kind:?}: {bytes} of {whole} bytes");
        assert_eq!(list(&copy), []);
        apply(&mut copy, &StandbyCommand::Swap { point: 2 }.into());
        assert_equal(&copy, &source);
    }
}

#[test]
fn a_standby_shows_the_committed_point_with_its_completion_and_no_later_one() {
    let states = ["RPUSH k a", "RPUSH k b", "RPUSH k c"].iter().scan(
        machine_at(versions::PROTOCOL_VERSION),
        |source, line| {
            run(source, line, 0);
            Some(source.clone())
        },
    );
    let [visible, staged, completed] =
        <[Machine; 3]>::try_from(Vec::from_iter(states)).expect("three states");
    let mut copy = standby(versions::PROTOCOL_VERSION);
    catch_up(&mut copy, &visible);
    stage(&mut copy, 2, StageMode::Hidden, compare(list(&visible), &staged, u64::MAX).0);
    let completion = compare(list(&staged), &completed, u64::MAX).0;
    for (point, completion, expected) in
        [(1, Vec::new(), &visible), (2, Vec::new(), &staged), (2, completion, &completed)]
    {
        let shown = copy
            .at_committed_point(&CommittedPoint { point, completion }, &NoBlobs)
            .expect("nothing is cold");
        assert_eq!(list(&shown.expect("the completion fits")), list(expected));
    }
}

#[test]
fn a_clone_keeps_only_the_memory_of_keys_that_have_changed() {
    let mut machine = filled("SET key-# #");
    run(&mut machine, "SETRANGE large 5000000 x", 0);
    let clone = machine.clone();
    assert_eq!(machine.bytes_kept_by(&clone), 0);
    (0..1000).for_each(|number| run(&mut machine, "SET key-1 #", number));
    assert!((1..10_000).contains(&machine.bytes_kept_by(&clone)));
    run(&mut machine, "SETRANGE large 0 x", 0);
    assert!(machine.bytes_kept_by(&clone) > 5_000_000);
}
