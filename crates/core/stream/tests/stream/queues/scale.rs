//! Alarms do a bounded amount of work in a batch, and none while nothing is due.

use rivermark_commands::command::Settings;
use rivermark_commands::{Command, NoBlobs, Outcome};
use rivermark_protocol::Parsed;
use rivermark_stream::Machine;
use rivermark_types::limits::ALARM_STEPS_PER_BATCH;
use rivermark_types::{UnixMillis, versions};

use crate::queues::shards::{START, batch, cluster_info};
use crate::text::{command, parse};

const MANY: u64 = 20 * ALARM_STEPS_PER_BATCH;

fn machine(texts: impl IntoIterator<Item = String>) -> Machine {
    let setup = [Command::Version(versions::QUEUES), Command::ClusterInfo(Box::new(cluster_info()))];
    let commands: Vec<_> = setup.into_iter().chain(texts.into_iter().map(|text| command(&text))).collect();
    let mut machine = Machine::new(Settings::default());
    machine.try_apply(&batch(START, &commands), &NoBlobs).expect("nothing is cold");
    machine
}

fn queue(settings: &[&str], add: &str, last: &str) -> Machine {
    let settings = ["XGROUP CREATE j g 0 MKSTREAM"].iter().chain(settings).map(ToString::to_string);
    machine(settings.chain((0..MANY).map(|_| add.to_owned())).chain([last.to_owned()]))
}

/// How many batches it takes until nothing is due at a time.
fn batches_to_catch_up(machine: &mut Machine, now: u64) -> u64 {
    let mut count = 0;
    while machine.next_deadline().is_some_and(|deadline| deadline.get() <= now) {
        machine.try_apply(&batch(now, &[]), &NoBlobs).expect("nothing is cold");
        count += 1;
        assert!(count < 1000, "an alarm stays due");
    }
    count
}

fn length(machine: &Machine, name: &str) -> Outcome {
    let Parsed::Query(query) = parse(&format!("XLEN {name}")) else { unreachable!() };
    machine.try_query(UnixMillis::default(), &query, &NoBlobs).expect("nothing is cold")
}

#[test]
fn what_is_due_at_once_is_spread_over_batches() {
    let (read, delayed) = ("XREADGROUP GROUP g a STREAMS j >", format!("XADD j * at {}", START + 5));
    for (setting, add, name, entries, batches) in [
        ("XGROUP SETPOLICY j g ACKWAIT 100 BACKOFF 0", "XADD j * n 1", "j", MANY, 20),
        (
            "XGROUP SETPOLICY j g ACKWAIT 100 MAXDELIVER 1 DEADLETTER {j}dead",
            "XADD j * n 1",
            "{j}dead",
            MANY,
            40,
        ),
        ("XCFGSET j DELAY-FIELD at", &delayed, "j", MANY, 20),
        ("XCFGSET j RETAIN-AGE 1", "XADD j * n 1", "j", 0, 21),
    ] {
        let mut machine = queue(&[setting], add, read);
        assert_eq!(batches_to_catch_up(&mut machine, START + 2000), batches, "{setting}");
        assert_eq!(length(&machine, name), Outcome::Integer(entries.cast_signed()), "{setting}");
    }
}

#[test]
fn an_xadd_does_not_overtake_entries_that_are_due() {
    let mut machine = queue(&["XCFGSET j DELAY-FIELD at"], &format!("XADD j * at {}", START + 5), "XDEL j 1");
    machine.try_apply(&batch(START + 9, &[command("XADD j * n 1")]), &NoBlobs).expect("nothing is cold");
    assert_eq!(length(&machine, "j"), Outcome::Integer(MANY.cast_signed() + 1));
}

#[test]
fn ten_thousand_idle_groups_need_no_batch_until_the_next_hour() {
    let of_group = |number| {
        [
            format!("XGROUP CREATE j g{number} 0 MKSTREAM"),
            format!("XGROUP SETPOLICY j g{number} ACKWAIT 100"),
            format!("XREADGROUP GROUP g{number} a STREAMS j >"),
        ]
    };
    let mut machine = machine((0..10_000).flat_map(of_group));
    assert_eq!(machine.next_deadline(), Some(UnixMillis::new(START + 3_600_000)));
    assert_eq!(batches_to_catch_up(&mut machine, START + 3_600_000), 40);
}
