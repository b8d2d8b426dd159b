//! Work that would block a shard for long is recognised, spread over batches, or left to the host.

use rivermark_commands::command::{References, Slice, Trim, TrimKeep, TrimPrecision, XTrim};
use rivermark_commands::query::{Direction, XRange};
use rivermark_commands::{Attempt, Query, StateMachine};
use rivermark_types::limits::{EXPIRED_PER_BATCH, LIGHT_ANSWERS_BYTES_MAX, LIGHT_STEPS_MAX, SLICE_ENTRIES};

use super::*;

fn long_stream() -> Machine {
    let mut machine = Machine::new(Settings::default());
    apply(&mut machine, 1, &[xgroup_create("a", GroupStart::Last), xgroup_create("empty", GroupStart::Last)]);
    apply(&mut machine, 1, &vec![xadd("a"); 3 * LIGHT_STEPS_MAX as usize]);
    machine
}

#[test]
fn a_heavy_batch_leaves_the_machine_alone_and_has_the_same_result_on_the_copy() {
    let mut machine = long_stream();
    let payload = |command| Batch { stamp: at(2).into(), parts: vec![part(0, 0, 0, &[command])] }.encode();
    for light in [xreadgroup("a", LIGHT_STEPS_MAX), xreadgroup("empty", u64::MAX)] {
        assert!(matches!(machine.apply_if_light(&payload(light), &NoBlobs), Ok(Attempt::Applied { .. })));
    }
    let heavy = payload(xreadgroup("a", LIGHT_STEPS_MAX + 1));
    let before = machine.digest();
    assert!(matches!(machine.apply_if_light(&heavy, &NoBlobs), Ok(Attempt::Heavy)));
    let mut copy = machine.fork();
    let applied = copy.apply_payload(&heavy, &NoBlobs);
    assert_eq!(machine.digest(), before);
    assert!(machine.apply_payload(&heavy, &NoBlobs) == applied);
    assert_eq!(machine.digest(), copy.image().digest());
}

#[test]
fn a_slice_of_a_trim_counts_the_groups_that_it_looks_at() {
    let trim =
        Trim { keep: TrimKeep::MaxLength(0), precision: TrimPrecision::Exact, references: References::Drop };
    let slice = Slice::Trim { trim: XTrim { key: key("a"), trim }, from: EntryId::MIN };
    let batch = Batch { stamp: at(2).into(), parts: vec![part(0, 0, 0, &[Command::Slice(slice.into())])] };
    let Ok(Attempt::Applied { steps, .. }) = long_stream().apply_if_light(&batch.encode(), &NoBlobs) else {
        panic!("taken for heavy")
    };
    assert_eq!(steps, SLICE_ENTRIES + 1);
}

#[test]
fn each_xadd_of_a_batch_counts_its_own_trim_of_its_own_stream() {
    let trimming = |name, max| {
        let Command::XAdd(mut add) = xadd(name) else { unreachable!() };
        let keep = TrimKeep::MaxLength(max);
        add.trim = Some(Trim { keep, precision: TrimPrecision::Exact, references: References::Drop });
        Command::XAdd(add)
    };
    let is_heavy = |commands: &[Command]| {
        let batch = Batch { stamp: at(2).into(), parts: vec![part(0, 0, 0, commands)] };
        matches!(long_stream().apply_if_light(&batch.encode(), &NoBlobs), Ok(Attempt::Heavy))
    };
    let others = (0..200).map(|number| trimming(&*number.to_string().leak(), 0));
    let light: Vec<_> = others.chain([trimming("a", u64::MAX), trimming("a", u64::MAX)]).collect();
    assert!(!is_heavy(&light));
    assert!(is_heavy(&[&light[..], &[trimming("a", 0)]].concat()), "after another trim of the stream");
    assert!(is_heavy(&[&light[..200], &[trimming("a", 0)]].concat()), "after the same trim of other streams");
}

#[test]
fn the_cost_of_a_read_depends_on_its_result_and_not_on_the_stream() {
    let machine = long_stream();
    let is_heavy = |start, count| {
        let range = XRange { key: key("a"), start, end: EntryId::MAX, count, direction: Direction::Forward };
        machine.estimate_bytes(at(1), &Query::XRange(range), &NoBlobs) > LIGHT_ANSWERS_BYTES_MAX
    };
    assert_eq!(
        [is_heavy(id(0), None), is_heavy(id(0), Some(1000)), is_heavy(id(2), None)],
        [true, false, false]
    );
}

#[test]
fn large_values_are_dropped_by_the_host() {
    let machine = long_stream();
    let delete = |name| Command::Delete(vec![key(name)]);
    for (command, count) in [(delete("empty"), 0), (delete("a"), 1), (Command::FlushAll, 1)] {
        let mut machine = machine.clone();
        apply(&mut machine, 2, &[command]);
        assert_eq!(machine.take_discarded().len(), count);
    }
}

#[test]
fn many_keys_expire_over_several_batches_and_no_command_sees_one() {
    let mut machine = Machine::new(Settings::default());
    let names = (0..2 * EXPIRED_PER_BATCH).map(|number| &*number.to_string().leak());
    let commands: Vec<_> = names.flat_map(|name| [xadd(name), expire_in(name, 5)]).collect();
    apply(&mut machine, 1, &commands);
    apply(&mut machine, 1, &[xadd("last"), expire_in("last", 6)]);
    let mut first_release = machine.clone();
    apply(&mut first_release, 9, &[]);
    assert_eq!(first_release.key_count(), 0);
    apply(&mut machine, 1, &[Command::Bound(Bound::Bytes(Some(u64::MAX)))]);
    assert_eq!(outcomes(apply(&mut machine, 9, &[Command::Persist(key("last"))])), [Outcome::Integer(0)]);
    assert_eq!(machine.key_count(), EXPIRED_PER_BATCH - 1, "one more went for the command");
    assert_eq!(machine.query(at(9), &Query::KeyCount(None)), Outcome::Integer(0));
    apply(&mut machine, 9, &[]);
    assert_eq!((machine.key_count(), machine.memory_bytes()), (0, 0));
}
