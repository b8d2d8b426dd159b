//! Commands for keys.

use crate::Parsed;
use crate::commands::parse;
use crate::commands::parsed::{KeyspaceScan, ScanRequest};
use bytes::Bytes;
use rivermark_commands::command::{
    CopyKey, Deadline, ExistingOnly, Expire, ExpireCondition, IfExists, Rename, Restore,
};
use rivermark_commands::outcome::KeyType;
use rivermark_commands::query::{DeadlineForm, KeyProperty, Keys, Property, TimeToLive};
use rivermark_commands::value::ValueType;
use rivermark_commands::{Command, Query};
use rivermark_types::{DatabaseIndex, KeyPosition, StreamKey};

use crate::tests::check::{NOT_AN_INTEGER, SYNTAX, accept, command, key, query, refuse, request};

#[test]
fn existence() {
    let keys = || vec![key("a"), key("b"), key("a")];
    command("DEL a b a", Command::Delete(keys()));
    command("UNLINK a b a", Command::Delete(keys()));
    query("EXISTS a b a", Query::Exists(keys()));
    query("TOUCH a b a", Query::Exists(keys()));
    query("TYPE a", Query::KeyType(key("a")));
    accept("OBJECT ENCODING a", Parsed::Encoding(key("a")));
    for name in ["del", "unlink", "exists", "touch", "type", "persist", "ttl"] {
        refuse(name, &format!("ERR wrong number of arguments for '{name}' command"));
    }
    refuse("OBJECT AGE a", "ERR unknown subcommand 'AGE'. Try OBJECT HELP.");
}

#[test]
fn properties() {
    let check = |line: &str, property: Property| {
        query(line, Query::KeyProperty(KeyProperty { key: key("a"), property }));
    };
    check("OBJECT REFCOUNT a", Property::ReferenceCount);
    check("object idletime a", Property::IdleTime);
    check("OBJECT FREQ a", Property::AccessFrequency);
    check("MEMORY USAGE a", Property::MemoryBytes);
    check("MEMORY USAGE a SAMPLES 0", Property::MemoryBytes);
    refuse("MEMORY FOO", "ERR unknown subcommand 'FOO'. Try MEMORY HELP.");
}

#[test]
fn rename_and_copy() {
    let rename = |if_exists| Command::Rename(Rename { from: key("a"), to: key("b"), if_exists });
    command("RENAME a b", rename(IfExists::Replace));
    command("RENAMENX a b", rename(IfExists::Keep));
    let copy = |to, if_exists| Command::Copy(CopyKey { from: key("a"), to, if_exists });
    let elsewhere = |name: &'static str| {
        StreamKey::new(DatabaseIndex::new(3).expect("one of sixteen"), Bytes::from_static(name.as_bytes()))
    };
    command("COPY a b", copy(key("b"), IfExists::Keep));
    command("copy a b replace", copy(key("b"), IfExists::Replace));
    command("COPY a a DB 3 REPLACE", copy(elsewhere("a"), IfExists::Replace));
}

#[test]
fn dump_and_restore() {
    query("DUMP a", Query::Dump(key("a")));
    let check = |tail: &str, deadline: Option<Deadline>, if_exists: IfExists| {
        let restore = Restore { key: key("a"), deadline, payload: Bytes::from_static(b"x"), if_exists };
        command(&format!("RESTORE a {tail}"), Command::Restore(restore.clone()));
        command(&format!("RESTORE-ASKING a {tail}"), Command::Restore(restore));
    };
    check("0 x", None, IfExists::Keep);
    check("5 x", Some(Deadline::InMs(5)), IfExists::Keep);
    check("5 x ABSTTL REPLACE", Some(Deadline::AtUnixMs(5)), IfExists::Replace);
    check("0 x ABSTTL IDLETIME 5", None, IfExists::Keep);
    check("0 x FREQ 255", None, IfExists::Keep);
    refuse("RESTORE a x x FOO", SYNTAX);
    refuse("RESTORE a 0 x FREQ 1 IDLETIME 1", SYNTAX);
    refuse("RESTORE-ASKING a 0", "ERR wrong number of arguments for 'restore-asking' command");
}

#[test]
fn keys_belong_to_the_selected_database() {
    let database = DatabaseIndex::new(9).expect("one of sixteen");
    let expected = StreamKey::new(database, Bytes::from_static(b"a"));
    assert_eq!(parse(&request("TYPE a"), database), Ok(Parsed::Query(Query::KeyType(expected))));
}

#[test]
fn deadlines() {
    let expire = |deadline| Expire {
        key: key("a"),
        deadline,
        condition: ExpireCondition::Always,
        existing_only: ExistingOnly::No,
    };
    let check = |line: &str, deadline: Deadline| command(line, Command::Expire(expire(deadline)));
    check("EXPIRE a 5", Deadline::InMs(5000));
    check("EXPIRE a -5", Deadline::InMs(-5000));
    check("PEXPIRE a 5", Deadline::InMs(5));
    check("EXPIREAT a 5", Deadline::AtUnixMs(5000));
    check("PEXPIREAT a 5", Deadline::AtUnixMs(5));
    check("PEXPIREAT a 9223372036854775807", Deadline::AtUnixMs(i64::MAX));
    check("EXPIREAT a 9223372036854775", Deadline::AtUnixMs(9_223_372_036_854_775_000));
    let conditional = |word: &str, condition, existing_only| {
        let expected = Expire { condition, existing_only, ..expire(Deadline::InMs(5)) };
        command(&format!("PEXPIRE a 5 {word}"), Command::Expire(expected));
    };
    conditional("NX", ExpireCondition::IfNone, ExistingOnly::No);
    conditional("xx", ExpireCondition::IfSome, ExistingOnly::No);
    conditional("GT", ExpireCondition::IfLater, ExistingOnly::No);
    conditional("LT", ExpireCondition::IfEarlier, ExistingOnly::No);
    conditional("GT XX", ExpireCondition::IfLater, ExistingOnly::Yes);
    conditional("XX LT", ExpireCondition::IfEarlier, ExistingOnly::Yes);
    command("PERSIST a", Command::Persist(key("a")));
    let left = |line: &str, form| query(line, Query::TimeToLive(TimeToLive { key: key("a"), form }));
    left("TTL a", DeadlineForm::SecondsLeft);
    left("PTTL a", DeadlineForm::MillisLeft);
    left("EXPIRETIME a", DeadlineForm::UnixSeconds);
    left("PEXPIRETIME a", DeadlineForm::UnixMillis);
}

#[test]
fn deadline_refusals() {
    for name in ["expire", "pexpire", "expireat", "pexpireat"] {
        refuse(&format!("{name} a"), &format!("ERR wrong number of arguments for '{name}' command"));
        refuse(&format!("{name} a x"), NOT_AN_INTEGER);
        refuse(&format!("{name} a x FOO"), "ERR Unsupported option FOO");
    }
    const NX: &str = "ERR NX and XX, GT or LT options at the same time are not compatible";
    refuse("EXPIRE a 5 LT NX", NX);
    refuse("EXPIRE a -9223372036854776", "ERR invalid expire time in 'expire' command");
    refuse("EXPIREAT a 9223372036854776", "ERR invalid expire time in 'expireat' command");
}

#[test]
fn keyspaces() {
    let database = DatabaseIndex::default();
    accept("DBSIZE", Parsed::Query(Query::KeyCount(Some(database))));
    accept("RANDOMKEY", Parsed::KeyspaceScan(KeyspaceScan::RandomKey(database)));
    accept("KEYS a*", Parsed::Query(Query::Keys(Keys { database, pattern: Bytes::from_static(b"a*") })));
    for mode in ["", " ASYNC", " sync"] {
        accept(&format!("FLUSHDB{mode}"), Parsed::Command(Command::FlushDatabase(database)));
        accept(&format!("FLUSHALL{mode}"), Parsed::Command(Command::FlushAll));
    }
    refuse("FLUSHDB SYNC ASYNC", SYNTAX);
}

#[test]
fn scan() {
    let scan = ScanRequest {
        database: DatabaseIndex::default(),
        cursor: KeyPosition::START,
        count: 10,
        pattern: None,
        key_type: None,
    };
    let check = |tail: &str, expected: ScanRequest| {
        accept(&format!("SCAN {tail}"), Parsed::KeyspaceScan(KeyspaceScan::Scan(expected)));
    };
    check("0", scan.clone());
    check("18446744073709551615", ScanRequest { cursor: KeyPosition::new(u64::MAX), ..scan.clone() });
    check("0 COUNT 5", ScanRequest { count: 5, ..scan.clone() });
    check("0 match a* count 1", ScanRequest { count: 1, pattern: Some("a*".into()), ..scan.clone() });
    check("0 TYPE Stream", ScanRequest { key_type: Some(KeyType::Stream), ..scan.clone() });
    check(
        "0 TYPE zset",
        ScanRequest { key_type: Some(KeyType::Value(ValueType::SortedSet)), ..scan.clone() },
    );
    for cursor in ["x", "1x", "18446744073709551616", "\"\"", "\" 1\""] {
        refuse(&format!("SCAN {cursor}"), "ERR invalid cursor");
    }
    refuse("SCAN 0 FOO", SYNTAX);
}
