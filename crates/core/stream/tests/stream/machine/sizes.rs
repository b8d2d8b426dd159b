//! What values count for towards `maxmemory`, and take in a snapshot.

use rivermark_commands::{Rejection, Tiered};
use rivermark_types::versions;

use super::*;
use crate::text::command;

fn run(machine: &mut Machine, line: &str) -> Outcome {
    outcomes(apply(machine, 1, &[command(line)])).remove(0)
}

fn with_a_set_of_forty(version: u32) -> Machine {
    let mut machine = Machine::new(Settings::default());
    apply(&mut machine, 1, &[Command::Version(version)]);
    run(&mut machine, &format!("SADD s{}", (10..50).map(|n| format!(" member{n}")).collect::<String>()));
    machine
}

#[test]
fn a_log_is_refused_as_in_the_previous_release_until_the_version_is_raised() {
    let mut machine = with_a_set_of_forty(versions::SMALLER_VALUES - 1);
    assert_eq!(machine.memory_bytes(), 48 + 1 + 56 + 640 + 40 * (48 + 8));
    apply(&mut machine, 1, &[Command::Bound(Bound::Bytes(Some(1000)))]);
    assert_eq!(run(&mut machine, "SET a b"), Outcome::Rejected(Rejection::OutOfMemory));

    apply(&mut machine, 1, &[Command::Version(versions::SMALLER_VALUES)]);
    assert_eq!(machine.memory_bytes(), 48 + 1 + 32 + 40 * (1 + 8));
    assert_eq!(machine.memory_bytes(), with_a_set_of_forty(versions::SMALLER_VALUES).memory_bytes());
    assert_eq!(run(&mut machine, "SET a b"), Outcome::Done);
}

#[test]
fn the_size_of_values_in_a_snapshot_is_known_within_a_tenth() {
    let long = "x".repeat(3000);
    for template in
        ["SET key:N v", "SET key:N LONG", "RPUSH l N", "SADD s:D N", "HSET h N LONG", "ZADD z N N"]
    {
        let mut machine = with_a_set_of_forty(versions::PROTOCOL_VERSION);
        let line = |n: u32| {
            template
                .replace("LONG", &long)
                .replace(":D", &(n / 50).to_string())
                .replace(" N", &format!(" {n}"))
                .replace(":N", &n.to_string())
        };
        apply(&mut machine, 1, &(1..2000).map(|n| command(&line(n))).collect::<Vec<_>>());
        let actual: u64 = machine.snapshot().chunks().map(|chunk| chunk.len() as u64).sum();
        let predicted = machine.footprint().value_records;
        assert!(predicted.abs_diff(actual) < actual / 10, "{template}: {predicted} and {actual}");
    }
}
