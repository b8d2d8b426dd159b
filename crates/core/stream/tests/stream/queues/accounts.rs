//! What each command books.

use rivermark_commands::command::QueueCommand;
use rivermark_commands::{Command, NoBlobs};
use rivermark_types::{UnixMillis, versions};

use crate::queues::shards::Shards;
use crate::text::key;

#[test]
fn every_way_in_and_out_is_booked() {
    let mut shards = Shards::with_account("ACKWAIT 0", 20);
    for (command, expected) in [
        ("XREADGROUP GROUP g a COUNT 4 STREAMS j >", (20, [0, 20, 0, 0, 0])),
        ("XACK j g 1 1 19", (20, [1, 19, 0, 0, 0])),
        ("XREADGROUP GROUP g a COUNT 2 NOACK STREAMS j >", (20, [3, 17, 0, 0, 0])),
        ("XDEL j 2 20", (20, [3, 16, 0, 1, 0])),
        ("XCLAIM j g a 0 2", (20, [3, 15, 0, 2, 0])),
        ("XDELEX j DELREF IDS 1 3", (20, [3, 14, 0, 3, 0])),
        ("XGROUP SETID j g 3", (23, [3, 17, 0, 3, 0])),
        ("XREADGROUP GROUP g b COUNT 1 STREAMS j >", (23, [3, 16, 0, 4, 0])),
        ("XGROUP DELCONSUMER j g b", (23, [3, 15, 0, 5, 0])),
        ("XGROUP SETID j g 8", (23, [3, 11, 0, 9, 0])),
        ("XCLAIM j g a 0 1 FORCE", (24, [3, 12, 0, 9, 0])),
        ("XNACK j g FAIL IDS 1 5 FORCE", (25, [3, 13, 0, 9, 0])),
        ("XTRIM j MINID 11", (25, [3, 11, 0, 9, 2])),
        ("XAUTOCLAIM j g a 0 0", (25, [3, 9, 0, 9, 4])),
        ("XSETID j 30 ENTRIESADDED 500", (25, [3, 9, 0, 9, 4])),
        ("XGROUP SETID j g 40 ENTRIESREAD 1", (25, [3, 0, 0, 18, 4])),
        ("XADD j 35 n 1", (25, [3, 0, 0, 18, 4])),
        ("XADD j MAXLEN 0 45 n 1", (26, [3, 0, 0, 18, 5])),
    ] {
        shards.run(command);
        assert_eq!(shards.account("j g"), expected, "{command}");
    }
}

#[test]
fn a_stored_group_starts_from_its_open_entries_and_finds_its_dead_letters() {
    let mut shards = Shards::with_queue("ACKWAIT 100 DEADLETTER dead", 9);
    shards.read("a", 3);
    for command in ["XACK j g 1", "XNACK j g FATAL IDS 1 2", "XTRIM j MINID 6"] {
        shards.run(command);
    }
    shards.everywhere(&Command::Version(versions::ACCOUNTS));
    assert_eq!((shards.account("j g"), shards.group("j g").missed), ((5, [0, 5, 0, 0, 0]), Some(2)));
    shards.ok("RENAME j {j}new");
    assert_eq!(shards.redrive("{j}new", "dead"), 1);
    shards.wait(100);
    assert_eq!(shards.account("{j}new g"), (6, [0, 5, 0, 0, 1]));
}

#[test]
fn a_group_whose_consumers_come_and_go_remembers_only_the_skipped_ids_that_its_stream_has() {
    for (version, first_skipped) in [(versions::TRIMMED_SKIPS - 1, 1), (versions::TRIMMED_SKIPS, 91)] {
        let mut shards = Shards::at_version(version);
        shards.ok("XGROUP CREATE j g 0 MKSTREAM");
        for ms in 1..=100 {
            shards.run(&format!("XADD j MAXLEN 10 {ms} n 1"));
            shards.read("a", 1);
            assert_eq!(shards.integer("XGROUP DELCONSUMER j g a"), 1);
        }
        let key = key("j");
        let stream = shards.both[0]
            .fresh
            .view_of(&key, UnixMillis::new(shards.now), &NoBlobs)
            .expect("the stream exists");
        let skipped = stream.groups().flat_map(|group| group.skipped()).map(|(first, _)| first.ms);
        assert_eq!(Vec::from_iter(skipped), Vec::from_iter(first_skipped..=100), "version {version}");
    }
}

#[test]
fn what_retain_acked_removes_without_an_acknowledgement_is_lost() {
    for (commands, lost) in [
        ("XGROUP DESTROY j g|XGROUP CREATE j h $", 6),
        ("XREADGROUP GROUP g a STREAMS j >|XACK j g 2|XGROUP DELCONSUMER j g a", 5),
        ("XREADGROUP GROUP g a COUNT 2 NOACK STREAMS j >|XGROUP SETID j g $", 4),
        ("XGROUP CREATE j h $|XGROUP DESTROY j g", 6),
        ("XGROUP CREATE j h $|XREADGROUP GROUP g a NOACK STREAMS j >", 0),
        ("XGROUP SETID j g $|XGROUP SETID j g 1|XREADGROUP GROUP g a NOACK STREAMS j >", 1),
    ] {
        let mut shards = Shards::with_account("ACKWAIT 0", 6);
        for command in commands.split('|') {
            shards.run(command);
        }
        shards.ok("XCFGSET j RETAIN-ACKED 0");
        shards.wait(1000);
        assert_eq!((shards.integer("XLEN j"), shards.stream("j").lost), (0, lost), "{commands}");
    }
}

#[test]
fn an_import_suspends_policies_and_books_nothing() {
    let mut shards = Shards::with_account("ACKWAIT 100 PREFETCH 1 MAXDELIVER 1 DEADLETTER dead", 4);
    let importing = |is_importing| QueueCommand::SetImporting { key: key("j"), is_importing }.into();
    shards.apply(&importing(true));
    shards.ok("XCFGSET j DELAY-FIELD at RETAIN-ACKED 0");
    shards.ok("XGROUP SETPOLICY j g MAXPENDING 1");
    shards.ok("XGROUP SETID j g 2");
    assert_eq!(shards.ms("XADD j 5 at 2100-01-01"), [5]);
    assert_eq!(shards.read("a", 9), [3, 4, 5]);
    shards.wait(5000);
    assert_eq!((shards.integer("XLEN j"), shards.account("j g")), (5, (3, [0, 3, 0, 0, 0])));
    shards.apply(&importing(false));
    shards.wait(1000);
    assert_eq!((shards.account("j g"), shards.stream("j").lost), ((3, [0, 0, 3, 0, 0]), 0));
}

#[test]
fn an_entry_that_a_removed_job_with_its_id_hides_is_lost() {
    let mut shards = Shards::with_account("ACKWAIT 100", 1);
    shards.read("a", 1);
    for command in ["XTRIM j MAXLEN 0", "XSETID j 0-1", "XADD j 1 n new", "XGROUP SETID j g 0"] {
        shards.run(command);
    }
    assert_eq!((shards.read("b", 1), shards.account("j g")), (vec![], (2, [0, 1, 0, 0, 1])));
}
