//! The count of entries that were removed before a group got them.

use rivermark_commands::Command;
use rivermark_types::versions;

use crate::queues::shards::Shards;

fn add(shards: &mut Shards, ids: std::ops::RangeInclusive<u64>) {
    for ms in ids {
        shards.run(&format!("XADD j {ms} n 1"));
    }
}

#[test]
fn trims_and_deletions_count_only_what_is_after_the_cursor() {
    let mut shards = Shards::new();
    add(&mut shards, 1..=20);
    // The group's lag is unknown.
    shards.ok("XGROUP CREATE j g 5");
    for (text, missed) in [
        ("XDEL j 4 7 7 99", 1),
        ("XTRIM j MINID 6", 1),
        ("XTRIM j MINID 10", 4),
        ("XDELEX j IDS 1 11", 5),
        ("XREADGROUP GROUP g a COUNT 2 STREAMS j >", 5),
        ("XSETID j 20 ENTRIESADDED 1000", 5),
        ("XGROUP SETID j g 16", 5),
        ("XTRIM j DELREF MAXLEN 2", 7),
        ("XADD j MAXLEN 0 21 n 1", 10),
        ("XGROUP SETID j g 0", 10),
        ("XGROUP SETID j g 21 ENTRIESREAD 1001", 0),
    ] {
        shards.run(text);
        assert_eq!(shards.group("j g").missed, Some(missed), "{text}");
    }
}

#[test]
fn a_group_that_starts_in_the_future_misses_nothing_before_that() {
    let mut shards = Shards::new();
    shards.ok("XGROUP CREATE j g 5 MKSTREAM");
    add(&mut shards, 1..=9);
    shards.run("XTRIM j MAXLEN 5");
    assert_eq!((shards.read("a", 1), shards.group("j g").missed), (vec![6], Some(0)));
    shards.run("XTRIM j MAXLEN 1");
    assert_eq!(shards.group("j g").missed, Some(2));
}

#[test]
fn counting_begins_with_the_version() {
    let mut shards = Shards::at_version(versions::HISTORY);
    add(&mut shards, 1..=9);
    shards.ok("XGROUP CREATE j g 0");
    shards.read("a", 2);
    assert_eq!(shards.group("j g").missed, None);
    shards.everywhere(&Command::Version(versions::QUEUES));
    shards.run("XTRIM j MAXLEN 4");
    assert_eq!(shards.group("j g").missed, Some(3));
}
