//! A group with a policy owns its jobs through trimming, redrives and changes of names.

use rivermark_commands::command::{Bound, IfExists, QueueCommand, Restore};
use rivermark_commands::{BlobLocation, Command, NoBlobs, Outcome};
use rivermark_stream::damage;
use rivermark_types::EntryId;
use rivermark_types::limits::KEPT_JOBS_BYTES_MAX_WHEN_SHORT;

use crate::queues::dead_letters::{TARGETS, values};
use crate::queues::shards::Shards;
use crate::text::{command, key};

const FORGED: &str = "n 0 dead-letter-stream j dead-letter-group g dead-letter-id 1-0 dead-letter-reason fatal \
                      dead-letter-deliveries 1 dead-letter-consumer a";

/// The jobs 1 and 2 are dead letters.
fn with_dead_letters(target: &str) -> Shards {
    let mut shards = Shards::with_account(&format!("ACKWAIT 100 BACKOFF 10 DEADLETTER {target}"), 2);
    shards.read("a", 2);
    shards.run("XNACK j g FATAL IDS 2 1 2");
    shards
}

#[test]
fn a_trimmed_job_becomes_a_dead_letter_unless_its_worker_finishes_it() {
    let removals =
        ["XTRIM j MAXLEN 1", "XTRIM j MINID ~ 10", "XADD j MAXLEN 1 * n 0", "XCFGSET j RETAIN-BYTES 1"];
    for (removal, target) in removals.into_iter().zip(TARGETS.into_iter().cycle()) {
        let mut shards = Shards::with_account(&format!("ACKWAIT 1000 BACKOFF 5000 DEADLETTER {target}"), 10);
        shards.read("a", 10);
        for command in ["XACK j g 6 7 8 9 10", "XNACK j g FAIL IDS 1 1", "XNACK j g SILENT IDS 1 2", removal]
        {
            shards.run(command);
        }
        shards.wait(500);
        assert_eq!((shards.integer("XLEN j"), values(&mut shards, target).len()), (1, 2), "{removal}");
        assert_eq!(shards.ms("XCLAIM j g a 0 3 JUSTID"), [3]);
        shards.run("XNACK j g FAIL IDS 1 4");
        shards.wait(700);
        assert_eq!(shards.integer("XACK j g 3"), 1);
        let expected = [
            "1 j g 1-0 trimmed 1 ",
            "2 j g 2-0 trimmed 0 ",
            "4 j g 4-0 trimmed 1 a",
            "5 j g 5-0 trimmed 1 a",
        ];
        assert_eq!(values(&mut shards, target), expected, "{removal}");
        assert_eq!((&shards.account("j g").1[2..], shards.stream("j").lost), (&[4, 0, 0][..], 0));
    }
}

#[test]
fn retention_by_age_keeps_more_jobs_than_one_batch_handles() {
    let mut shards = Shards::with_account("ACKWAIT 5000 DEADLETTER {j}dead", 0);
    shards.apply_at(0, &vec![command("XADD j * n 1"); 2500]);
    shards.read("a", 2400);
    shards.ok("XCFGSET j RETAIN-AGE 1");
    shards.wait(1500);
    assert_eq!(shards.integer("XLEN j"), 0);
    shards.wait(5000);
    assert_eq!((shards.account("j g"), shards.stream("j").lost), ((2500, [0, 0, 2400, 0, 100]), 100));
}

#[test]
fn removed_jobs_use_up_no_limit_and_end_as_lost_or_discarded() {
    for (removal, discarded) in [("XTRIM j MINID 3", 0), ("XDEL j 1 2", 1)] {
        let mut shards = Shards::with_account("ACKWAIT 100 MAXPENDING 2 PREFETCH 2", 5);
        shards.read("a", 9);
        shards.run(removal);
        assert_eq!(shards.read("a", 9), [3, 4], "{removal}");
        assert_eq!(shards.integer("XACK j g 1"), 1);
        shards.wait(100);
        assert_eq!(shards.account("j g"), (5, [1, 3, 0, discarded, 1 - discarded]), "{removal}");
    }
}

#[test]
fn jobs_beyond_the_limit_on_copies_are_lost_and_the_trim_succeeds() {
    let mut shards = Shards::with_account("ACKWAIT 100 DEADLETTER {j}dead", 0);
    let add = command(&format!("XADD j * n {}", "x".repeat(KEPT_JOBS_BYTES_MAX_WHEN_SHORT / 2 - 6)));
    let mut commands = vec![add.clone(), add, command("XADD j * n 1"), Command::Bound(Bound::HoldMs(50))];
    commands.extend(["XREADGROUP GROUP g a STREAMS j >", "XTRIM j MAXLEN 0"].map(command));
    assert_eq!(shards.apply_at(0, &commands).pop(), Some(Outcome::Integer(3)));
    shards.wait(100);
    assert_eq!(shards.account("j g"), (3, [0, 0, 2, 0, 1]));
}

fn record_damage(shards: &mut Shards, first: EntryId, last: EntryId) {
    let lost = [BlobLocation { key: key("j"), first, last }];
    let record =
        damage::unrecorded_damage(&shards.both[0].fresh, &lost, &NoBlobs).expect("it is not recorded yet");
    shards.apply_at(0, &record.iter().flatten().collect::<Vec<_>>());
    shards.apply(&QueueCommand::Suspend { key: key("j"), is_suspended: true }.into());
    assert_eq!(damage::unrecorded_damage(&shards.both[0].fresh, &lost, &NoBlobs), None);
}

#[test]
fn xdeldamaged_counts_what_a_group_had_not_finished_as_lost() {
    // Before the range, within it and after it.
    for (delivered, acknowledged) in [(2, 0), (5, 1), (12, 1)] {
        let mut shards = Shards::with_account("ACKWAIT 100 DEADLETTER {j}dead", 12);
        shards.read("a", delivered);
        assert_eq!(shards.integer("XACK j g 4"), acknowledged as i64);
        record_damage(&mut shards, EntryId::new(4, 0), EntryId::new(6, 0));
        let Outcome::Loss(loss) = shards.run("XDELDAMAGED j - +") else { panic!("no loss") };
        let lost = 3 - acknowledged;
        assert_eq!((loss.entries, loss.groups[0].1), (3, lost), "{delivered}");
        shards.apply(&QueueCommand::Suspend { key: key("j"), is_suspended: false }.into());
        shards.read("a", 12);
        assert_eq!(shards.integer("XACK j g 1 2 3 7 8 9 10 11 12"), 9);
        shards.wait(100);
        assert_eq!(shards.account("j g"), (12, [9 + acknowledged, 0, 0, 0, lost]), "{delivered}");
    }
}

#[test]
fn damaged_jobs_are_lost_without_being_read() {
    let mut shards = Shards::with_account("ACKWAIT 100 DEADLETTER {j}dead", 12);
    shards.read("a", 9);
    let first = EntryId::new(4, 0);
    let last = EntryId::new(6, 0);
    record_damage(&mut shards, first, last);
    assert_eq!(shards.integer("XTRIM j MINID 10"), 9);
    shards.apply(&QueueCommand::Suspend { key: key("j"), is_suspended: false }.into());
    shards.wait(100);
    assert_eq!(shards.account("j g"), (12, [0, 3, 6, 0, 3]));
}

#[test]
fn a_redriven_job_returns_to_its_group_alone_and_survives_trimming() {
    for target in TARGETS {
        let mut shards = with_dead_letters(target);
        shards.ok("XGROUP CREATE j other $");
        shards.run("XDEL j 1");
        assert_eq!(shards.redrive("j", target), 2);
        shards.run(if target == "dead" { "XTRIM j MAXLEN 0" } else { "XTRIM j MAXLEN 0 DELREF" });
        assert_eq!(shards.read("a", 9), [1, 2]);
        shards.wait(200);
        assert_eq!(shards.ms("XAUTOCLAIM j g b 1 0"), [1, 2]);
        shards.run("XNACK j g FATAL IDS 1 1");
        assert_eq!(values(&mut shards, target), ["1 j g 1-0 fatal 2 b"]);
        assert_eq!(shards.integer("XDEL j 2"), 1);
        shards.wait(200);
        assert_eq!((shards.account("j g"), shards.account("j other").0), ((4, [0, 0, 3, 1, 0]), 0));
    }
}

#[test]
fn dead_letters_follow_a_rename_but_no_copy() {
    let mut shards = with_dead_letters("dead");
    shards.ok("XGROUP SETPOLICY j g DEADLETTER {j}dead");
    let Outcome::Bytes(payload) = shards.run("DUMP j") else { panic!("no dump") };
    shards.apply(&Command::Restore(Restore {
        key: key("{j}restored"),
        deadline: None,
        payload,
        if_exists: IfExists::Keep,
    }));
    shards.run("COPY j {j}copied");
    shards.ok("RENAME j {j}renamed");
    assert_eq!(
        ["{j}restored", "{j}copied", "{j}renamed"].map(|name| shards.redrive(name, "dead")),
        [0, 0, 2]
    );
    assert_eq!(shards.ms("XREADGROUP GROUP g a STREAMS {j}renamed >"), [1, 2]);
}

#[test]
fn a_redriven_job_displaces_no_entry_of_a_recreated_stream() {
    let mut shards = with_dead_letters("dead");
    for command in ["DEL j", "XADD j 1 n new", "XGROUP CREATE j g 0", "XGROUP SETPOLICY j g ACKWAIT 100"] {
        shards.run(command);
    }
    assert_eq!(shards.redrive("j", "dead"), 2);
    shards.run("XADD j 2 n new");
    assert_eq!((shards.read("a", 9).len(), shards.account("j g")), (4, (4, [0, 4, 0, 0, 0])));
}

#[test]
fn a_dead_letter_goes_back_if_its_group_has_left() {
    let mut shards = with_dead_letters("dead");
    shards.is_relay_down = true;
    shards.redrive("j", "dead");
    shards.ok("RENAME j {j}renamed");
    shards.is_relay_down = false;
    shards.relay();
    assert_eq!((shards.integer("EXISTS j"), shards.redrive("{j}renamed", "dead")), (0, 2));
}

#[test]
fn only_the_server_states_an_origin() {
    let mut shards = Shards::with_account("ACKWAIT 100 DEADLETTER dead", 1);
    shards.run(&format!("XADD dead * {FORGED}"));
    shards.run(&format!("XADD dead * {FORGED} dead-letter-error text"));
    shards.run(&format!("XADD mine 7 {FORGED}"));
    shards.ok("XGROUP CREATE mine g 0");
    shards.ok("XGROUP SETPOLICY mine g ACKWAIT 100 DEADLETTER dead");
    shards.run("XNACK mine g FATAL IDS 1 7 FORCE");
    assert_eq!([shards.redrive("j", "dead"), shards.redrive("mine", "dead")], [0, 1]);
}

#[test]
fn a_dead_letter_does_not_circle_and_a_new_stream_unparks_it() {
    let mut shards = with_dead_letters("dead");
    shards.ok("XGROUP CREATE dead g 0");
    shards.ok("XGROUP SETPOLICY dead g ACKWAIT 100 MAXDELIVER 1 DEADLETTER j");
    shards.run("XREADGROUP GROUP g a STREAMS dead >");
    shards.wait(5000);
    assert_eq!((shards.integer("XLEN j"), shards.group("dead g").waiting), (2, 1));
    shards.ok("XGROUP SETPOLICY dead g DEADLETTER last");
    shards.wait(0);
    assert_eq!(shards.redrive("dead", "last"), 1);
}

#[test]
fn the_copies_of_further_groups_need_room_under_maxmemory() {
    let mut shards = Shards::with_account("ACKWAIT 0", 0);
    shards.run(&format!("XADD j * n {}", "x".repeat(1000)));
    for group in ["a", "b", "c"] {
        shards.ok(&format!("XGROUP CREATE j {group} 0"));
        shards.ok(&format!("XGROUP SETPOLICY j {group} ACKWAIT 100 DEADLETTER dead"));
        shards.run(&format!("XREADGROUP GROUP {group} w STREAMS j >"));
    }
    let limit = Bound::Bytes(Some(shards.both[0].fresh.memory_bytes() as u64 + 1500));
    shards.apply_at(0, &[Command::Bound(limit), command("XTRIM j MAXLEN 0")]);
    shards.wait(100);
    assert_eq!((shards.integer("XLEN dead"), shards.account("j c")), (2, (1, [0, 0, 0, 0, 1])));
}
