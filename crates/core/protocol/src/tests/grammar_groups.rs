//! XGROUP, XACK, XPENDING, XCLAIM, XAUTOCLAIM, XINFO.

use rivermark_commands::command::{
    ClaimReply, ConsumerRef, DeliveryTime, Force, GroupRef, GroupStart, MissingKey, XAck, XAutoClaim, XClaim,
    XGroupCreate, XGroupSetId,
};
use rivermark_commands::query::{PendingRange, PendingSummary, XInfoConsumers, XInfoStreamFull};
use rivermark_commands::{Command, Query};
use rivermark_types::EntryId;

use crate::tests::check::{INVALID_ID, NOT_AN_INTEGER, command, consumer, group, id, key, query, refuse};

fn target() -> GroupRef {
    GroupRef { key: key("s"), group: group("g") }
}

fn member() -> ConsumerRef {
    ConsumerRef { key: key("s"), group: group("g"), consumer: consumer("c") }
}

#[test]
fn xgroup_create() {
    let create = XGroupCreate {
        target: target(),
        start: GroupStart::Last,
        missing_key: MissingKey::Keep,
        entries_read: None,
    };
    let check = |tail: &str, expected: XGroupCreate| {
        command(&format!("XGROUP CREATE s g {tail}"), Command::XGroupCreate(expected));
    };
    check("$", create.clone());
    check("0", XGroupCreate { start: GroupStart::After(EntryId::MIN), ..create.clone() });
    check("5-1", XGroupCreate { start: GroupStart::After(id(5, 1)), ..create.clone() });
    check("$ MKSTREAM", XGroupCreate { missing_key: MissingKey::Create, ..create.clone() });
    check("$ ENTRIESREAD 3", XGroupCreate { entries_read: Some(3), ..create.clone() });
    check("$ ENTRIESREAD -1", create.clone());
    check(
        "$ entriesread 0 mkstream",
        XGroupCreate { missing_key: MissingKey::Create, entries_read: Some(0), ..create.clone() },
    );
}

#[test]
fn xgroup_create_refusals() {
    for id in ["-", "+", "x", "*", "(1"] {
        refuse(&format!("XGROUP CREATE s g {id} MKSTREAM"), INVALID_ID);
    }
    let tail = "ERR unknown subcommand or wrong number of arguments for 'create'. Try XGROUP HELP.";
    refuse("XGROUP create s g $ FOO", tail);
    refuse("XGROUP create s g $ ENTRIESREAD", tail);
    refuse("XGROUP create s g $ MKSTREAM MKSTREAM MKSTREAM MKSTREAM", tail);
}

#[test]
fn xgroup_setid() {
    let set = XGroupSetId { target: target(), start: GroupStart::Last, entries_read: None };
    let check = |tail: &str, expected: XGroupSetId| {
        command(&format!("XGROUP SETID s g {tail}"), Command::XGroupSetId(expected));
    };
    check("$", set.clone());
    check("-", XGroupSetId { start: GroupStart::After(EntryId::MIN), ..set.clone() });
    check("+", XGroupSetId { start: GroupStart::After(EntryId::MAX), ..set.clone() });
    check("5", XGroupSetId { start: GroupStart::After(id(5, 0)), ..set.clone() });
    check("$ ENTRIESREAD 9", XGroupSetId { entries_read: Some(9), ..set.clone() });
    check("$ ENTRIESREAD -1", set.clone());
    let tail = "ERR unknown subcommand or wrong number of arguments for 'SETID'. Try XGROUP HELP.";
    refuse("XGROUP SETID s g $ MKSTREAM", tail);
    refuse("XGROUP SETID s g $ ENTRIESREAD", tail);
    refuse("XGROUP SETID s g $ ENTRIESREAD 1 ENTRIESREAD 1", tail);
}

#[test]
fn xgroup_others() {
    command("XGROUP DESTROY s g", Command::XGroupDestroy(target()));
    command("xgroup createconsumer s g c", Command::XGroupCreateConsumer(member()));
    command("XGROUP DelConsumer s g c", Command::XGroupDelConsumer(member()));
    refuse("XGROUP FOO", "ERR unknown subcommand 'FOO'. Try XGROUP HELP.");
}

#[test]
fn xack() {
    let ids = vec![id(1, 1), id(2, 0), id(1, 1)];
    command("XACK s g 1-1 2 1-1", Command::XAck(XAck { target: target(), ids }));
}

#[test]
fn xpending() {
    let summary = PendingSummary { key: key("s"), group: group("g") };
    query("XPENDING s g", Query::XPendingSummary(summary));
    let range = PendingRange {
        key: key("s"),
        group: group("g"),
        min_idle_ms: 0,
        start: EntryId::MIN,
        end: EntryId::MAX,
        count: 10,
        consumer: None,
    };
    let check = |tail: &str, expected: PendingRange| {
        query(&format!("XPENDING s g {tail}"), Query::XPendingRange(expected));
    };
    check("- + 10", range.clone());
    check("- + -1", PendingRange { count: 0, ..range.clone() });
    check("- + 10 c", PendingRange { consumer: Some(consumer("c")), ..range.clone() });
    check("idle 5 - + 10", PendingRange { min_idle_ms: 5, ..range.clone() });
    check("IDLE -5 - + 10", range.clone());
    check("IDLE 5 - + 10 c", PendingRange { min_idle_ms: 5, consumer: Some(consumer("c")), ..range.clone() });
    check("(1-1 (2-0 10", PendingRange { start: id(1, 2), end: id(1, u64::MAX), ..range.clone() });
    check("1 2 10", PendingRange { start: id(1, 0), end: id(2, u64::MAX), ..range.clone() });
    refuse("XPENDING s g x + y", NOT_AN_INTEGER);
}

#[test]
fn xclaim() {
    let claim = XClaim {
        target: member(),
        min_idle_ms: 100,
        ids: vec![id(1, 1)],
        delivery_time: DeliveryTime::Now,
        retry_count: None,
        force: Force::No,
        reply: ClaimReply::Entries,
        last_id: None,
        connection: None,
    };
    let check = |tail: &str, expected: XClaim| {
        command(&format!("XCLAIM s g c {tail}"), Command::XClaim(expected));
    };
    check("100 1-1", claim.clone());
    check("-5 1-1", XClaim { min_idle_ms: 0, ..claim.clone() });
    check("100 1-1 2 1-1", XClaim { ids: vec![id(1, 1), id(2, 0), id(1, 1)], ..claim.clone() });
    check("100 JUSTID", XClaim { ids: Vec::new(), reply: ClaimReply::Ids, ..claim.clone() });
    check("100 1-1 FORCE justid", XClaim { force: Force::Yes, reply: ClaimReply::Ids, ..claim.clone() });
    check("100 1-1 IDLE 7", XClaim { delivery_time: DeliveryTime::IdleMs(7), ..claim.clone() });
    check("100 1-1 IDLE -7", XClaim { delivery_time: DeliveryTime::IdleMs(-7), ..claim.clone() });
    check("100 1-1 IDLE 7 TIME 9", XClaim { delivery_time: DeliveryTime::AtUnixMs(9), ..claim.clone() });
    check("100 1-1 RETRYCOUNT 3", XClaim { retry_count: Some(3), ..claim.clone() });
    check("100 1-1 RETRYCOUNT -3", claim.clone());
    check("100 1-1 LASTID 9", XClaim { last_id: Some(id(9, 0)), ..claim.clone() });
    check("100 1-1 LASTID 9 LASTID 8-8", XClaim { last_id: Some(id(9, 0)), ..claim.clone() });
    refuse("XCLAIM s g c 0 1-1 FORCE 2-2", "ERR Unrecognized XCLAIM option '2-2'");
}

#[test]
fn xautoclaim() {
    let claim = XAutoClaim {
        target: member(),
        min_idle_ms: 100,
        start: EntryId::MIN,
        count: 100,
        reply: ClaimReply::Entries,
        connection: None,
    };
    let check = |tail: &str, expected: XAutoClaim| {
        command(&format!("XAUTOCLAIM s g c {tail}"), Command::XAutoClaim(expected));
    };
    check("100 0", claim.clone());
    check("100 -", claim.clone());
    check("-1 0", XAutoClaim { min_idle_ms: 0, ..claim.clone() });
    check("100 (5-5", XAutoClaim { start: id(5, 6), ..claim.clone() });
    check("100 0 COUNT 1", XAutoClaim { count: 1, ..claim.clone() });
    check("100 0 justid count 7", XAutoClaim { count: 7, reply: ClaimReply::Ids, ..claim.clone() });
    for count in ["0", "-1", "x", "9223372036854775807"] {
        refuse(&format!("XAUTOCLAIM s g c 0 0 COUNT {count}"), "ERR COUNT must be > 0");
    }
}

#[test]
fn xinfo() {
    let full = |count| Query::XInfoStreamFull(XInfoStreamFull { key: key("s"), count });
    query("XINFO STREAM s", Query::XInfoStream(key("s")));
    query("xinfo stream s full", full(10));
    query("XINFO STREAM s FULL COUNT 3", full(3));
    query("XINFO STREAM s FULL COUNT 0", full(0));
    query("XINFO STREAM s FULL COUNT -1", full(10));
    query("XINFO GROUPS s", Query::XInfoGroups(key("s")));
    query("XINFO CONSUMERS s g", Query::XInfoConsumers(XInfoConsumers { key: key("s"), group: group("g") }));
    let tail = "ERR unknown subcommand or wrong number of arguments for 'STREAM'. Try XINFO HELP.";
    refuse("XINFO STREAM s FOO", tail);
    refuse("XINFO STREAM s FULL COUNT", tail);
    refuse("XINFO STREAM s FULL COUNT 1 2", tail);
    refuse("XINFO STREAM s FULL FOO 1", tail);
    refuse("XINFO FOO s", "ERR unknown subcommand 'FOO'. Try XINFO HELP.");
}
