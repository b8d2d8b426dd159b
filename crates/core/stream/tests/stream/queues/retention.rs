//! Retention by age, bytes and acknowledgement.

use rivermark_commands::{NoBlobs, Outcome, Rejection, Tiered};
use rivermark_types::EntryId;

use crate::queues::shards::{START, Shards, batch};

/// The stream `j` with an entry for each of `count` seconds, and the groups `g` and `h`.
fn seconds(count: u64) -> Shards {
    let mut shards = Shards::new();
    shards.ok("XGROUP CREATE j g 0 MKSTREAM");
    shards.ok("XGROUP CREATE j h 0");
    for _ in 0..count {
        shards.run("XADD j * n 1");
        shards.now += 1000;
    }
    shards
}

#[test]
fn age_removes_entries_and_their_pending_records_without_any_command() {
    let mut shards = seconds(10);
    shards.read("a", 6);
    shards.run("XREADGROUP GROUP h a COUNT 2 STREAMS j >");
    shards.run(&format!("XACK j g {START}"));
    shards.run(&format!("XACK j h {START}"));
    shards.ok("XCFGSET j RETAIN-AGE 60");
    shards.wait(50_000);
    assert_eq!(shards.integer("XLEN j"), 10);
    shards.wait(500);
    assert_eq!((shards.integer("XLEN j"), shards.stream("j").lost), (9, 0));
    shards.wait(9000);
    let counts =
        ["j g", "j h"].map(|names| shards.group(names)).map(|info| (info.leased, info.lost, info.missed));
    assert_eq!(counts, [(0, 5, Some(4)), (0, 1, Some(8))]);
    assert_eq!((shards.integer("XLEN j"), shards.stream("j").lost), (0, 9));
    assert_eq!(shards.both[0].fresh.next_deadline(), None);
}

#[test]
fn age_drops_whole_sections_without_reading_them() {
    let mut shards = seconds(19);
    shards.read("a", 7);
    shards.ok("XCFGSET j RETAIN-AGE 60");
    let machine = &mut shards.both[0].cold.machine;
    assert_eq!(machine.footprint().fresh, 0);
    assert!(machine.try_apply(&batch(START + 100_000, &[]), &NoBlobs).is_ok());
    assert_eq!(machine.footprint().cold, 0);
}

#[test]
fn bytes_remove_the_oldest_blocks_but_never_the_newest() {
    let mut shards = seconds(20);
    let usage = shards.integer("MEMORY USAGE j");
    shards.ok("XCFGSET j RETAIN-BYTES 400");
    shards.wait(0);
    assert_eq!(shards.integer("XLEN j"), 8);
    assert!(shards.integer("MEMORY USAGE j") < usage);
    shards.ok("XCFGSET j RETAIN-BYTES 1");
    shards.wait(0);
    assert_eq!((shards.integer("XLEN j"), shards.group("j g").missed), (2, Some(18)));
    assert_eq!(shards.both[0].fresh.next_deadline(), None);
}

#[test]
fn an_entry_goes_once_every_group_has_finished_it() {
    let mut shards = seconds(4);
    shards.ok("XCFGSET j RETAIN-ACKED 0");
    shards.read("a", 4);
    shards.run(&format!("XACK j g {} {} {}", START + 1000, START + 2000, START + 3000));
    shards.run("XREADGROUP GROUP h a COUNT 2 STREAMS j >");
    shards.run(&format!("XACK j h {START} {}", START + 1000));
    assert_eq!(shards.ms("XRANGE j - +"), [START, START + 2000, START + 3000]);
    shards.run("XREADGROUP GROUP h a NOACK COUNT 1 STREAMS j >");
    shards.wait(500);
    assert_eq!(shards.ms("XRANGE j - +"), [START, START + 3000]);
    shards.run("XGROUP DESTROY j h");
    shards.wait(500);
    assert_eq!(shards.ms("XRANGE j - +"), [START]);
    shards.run("XGROUP DESTROY j g");
    shards.wait(500);
    assert_eq!((shards.integer("XLEN j"), shards.stream("j").lost), (1, 0));
}

#[test]
fn with_gap_error_a_reader_learns_that_its_next_entries_are_gone() {
    let mut shards = Shards::new();
    for ms in 1..=8 {
        shards.run(&format!("XADD j {ms} n 1"));
    }
    shards.ok("XCFGSET j GAP-ERROR 1");
    let gap = |after, first| Outcome::Rejected(Rejection::Trimmed(EntryId::new(after, 0), first));
    for (length, trimmed) in [(7, 1), (5, 3), (1, 7)] {
        shards.run(&format!("XTRIM j MAXLEN {length}"));
        for id in ["0-0".to_owned(), trimmed.to_string()] {
            assert_eq!(shards.ms(&format!("XREAD COUNT 1 STREAMS j {id}")), [trimmed + 1]);
        }
    }
    assert_eq!(shards.run("XREAD STREAMS j 6"), gap(6, EntryId::new(8, 0)));
    shards.run("XTRIM j MAXLEN 0");
    assert_eq!(shards.run("XREAD STREAMS j 7"), gap(7, EntryId::new(8, 1)));
    assert!(["8", "$", "+"].iter().all(|id| shards.ms(&format!("XREAD STREAMS j {id}")).is_empty()));
}
