//! The keyspace statistics of INFO.

use rivermark_commands::query::{GroupsExist, KeyProperty, Property};
use rivermark_commands::{Query, StateMachine, Tally};

use super::*;

fn machine() -> Machine {
    let mut machine = Machine::new(Settings::default());
    apply(&mut machine, 1, &[xadd("s"), xgroup_create("s", GroupStart::After(EntryId::MIN))]);
    machine
}

fn counts(hits: u64, misses: u64) -> Tally {
    Tally { hits, misses, ..Tally::default() }
}

#[test]
fn commands_count_the_keys_that_they_read() {
    let mut machine = machine();
    let ack = |name| {
        let target = GroupRef { key: key(name), group: group("g") };
        Command::XAck(XAck { target, ids: vec![id(1)] })
    };
    let copy =
        |name| Command::Copy(CopyKey { from: key(name), to: key("copy"), if_exists: IfExists::Replace });
    let length = |name| Step::Query(Query::XLen(key(name)));
    let steps = vec![length("s"), length("none"), Step::Command(ack("s"))];
    for (command, expected) in [
        (xadd("s"), counts(0, 0)),
        (xadd("new"), counts(0, 0)),
        (Command::Delete(vec![key("new"), key("none")]), counts(0, 0)),
        (xreadgroup("s", 1), counts(1, 0)),
        (xreadgroup("none", 1), counts(0, 1)),
        (ack("s"), counts(1, 0)),
        (ack("none"), counts(0, 1)),
        (copy("s"), counts(1, 0)),
        (copy("none"), counts(0, 1)),
        (Command::Transaction(Transaction { watches: vec![(key("none"), 0)], steps }), counts(2, 1)),
    ] {
        assert_eq!(apply(&mut machine, 1, std::slice::from_ref(&command)).tally, expected, "{command:?}");
    }
}

#[test]
fn a_repeated_command_is_not_counted_again() {
    let mut machine = machine();
    let read = || vec![part(7, 1, 0, &[xreadgroup("s", 1)])];
    assert_eq!(apply_parts(&mut machine, 1, read()).tally, counts(1, 0));
    assert_eq!(apply_parts(&mut machine, 1, read()).tally, counts(0, 0));
}

#[test]
fn queries_count_the_keys_that_they_read() {
    let mut machine = machine();
    apply(&mut machine, 1, &[xadd("brief"), expire_in("brief", 10)]);
    let property = |property| Query::KeyProperty(KeyProperty { key: key("s"), property });
    for (query, expected) in [
        (Query::XLen(key("s")), counts(1, 0)),
        (Query::XLen(key("none")), counts(0, 1)),
        (Query::XLen(key("brief")), counts(0, 1)),
        (Query::Exists(vec![key("s"), key("none"), key("s")]), counts(2, 1)),
        (Query::KeyCount(None), counts(0, 0)),
        (Query::KeyVersions(vec![key("s")]), counts(0, 0)),
        (Query::GroupsExist(GroupsExist { group: group("g"), keys: vec![key("s")] }), counts(0, 0)),
        (property(Property::ReferenceCount), counts(1, 0)),
        (property(Property::MemoryBytes), counts(0, 0)),
    ] {
        assert_eq!(machine.lookups(at(11), &query), expected, "{query:?}");
    }
}

#[test]
fn expired_keys_are_counted_when_they_are_removed() {
    let mut machine = machine();
    apply(&mut machine, 1, &[xadd("t"), expire_in("s", 10), expire_in("t", 10)]);
    for (stamp, expired) in [(10, 0), (11, 2), (12, 0)] {
        assert_eq!(apply(&mut machine, stamp, &[]).tally.expired, expired, "at {stamp}");
    }
    // A deadline in the past deletes the key at once.
    assert_eq!(apply(&mut machine, 13, &[xadd("s"), expire_in("s", -1)]).tally.expired, 0);
}

#[test]
fn deliveries_after_the_first_are_counted() {
    let mut machine = machine();
    let Command::XReadGroup(read) = xreadgroup("s", 9) else { unreachable!() };
    let target = ConsumerRef { key: key("s"), group: group("g"), consumer: read.consumer.clone() };
    let claim = |reply| XAutoClaim {
        target: target.clone(),
        min_idle_ms: 0,
        start: id(0),
        count: 9,
        reply,
        connection: None,
    };
    let history = vec![(key("s"), GroupReadFrom::Pending(id(0)))];
    for (command, redelivered) in [
        (xreadgroup("s", 9), 0),
        (Command::XReadGroup(XReadGroup { streams: history, ..read.clone() }), 1),
        (Command::XReadGroup(XReadGroup { claim_min_idle_ms: Some(0), ..read }), 1),
        (Command::XAutoClaim(claim(ClaimReply::Entries)), 1),
        (Command::XAutoClaim(claim(ClaimReply::Ids)), 0),
    ] {
        assert_eq!(apply(&mut machine, 2, &[command]).tally.redelivered, redelivered);
    }
}

#[test]
fn reading_pending_entries_again_is_no_change() {
    let mut machine = machine();
    apply(&mut machine, 2, &[Command::Bound(Bound::Slots(vec![(key("s").slot(), key("s").slot())]))]);
    let Command::XReadGroup(read) = xreadgroup("s", 9) else { unreachable!() };
    let again = XReadGroup { streams: vec![(key("s"), GroupReadFrom::Pending(id(0)))], ..read };
    for (command, changes) in
        [(xreadgroup("s", 9), 1), (Command::XReadGroup(again), 0), (Command::FlushAll, 1)]
    {
        let before = machine.changes();
        apply(&mut machine, 2, &[command]);
        assert_eq!(machine.changes() - before, changes);
    }
}
