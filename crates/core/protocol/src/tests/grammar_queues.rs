//! The options of policies, and the commands of work queues.

use rivermark_commands::command::{GroupRef, QueueCommand, QueueTable};
use rivermark_commands::{Command, Query};
use rivermark_types::versions;

use crate::Parsed;
use crate::commands::parsed::{NodeCommand, QueueRequest};
use crate::tests::check::{SYNTAX, accept, command, group, id, key, parsed, query, refuse};

const OF_GROUP: &[&str] = &["XGROUP SETPOLICY s g ACKWAIT 100", "XDEFAULT SET s* ACKWAIT 100"];
const OF_STREAM: &[&str] = &["XCFGSET s", "XDEFAULT SET s*"];
const NACK: &str = "XNACK s g FAIL IDS 1 1-1";
const DAY_MS: u64 = 86_400_000;
/// Each option that takes a time: its commands, the milliseconds of its unit, and its limit in days.
const TIMES: [(&str, &[&str], u64, u64); 6] = [
    ("ACKWAIT", &["XGROUP SETPOLICY s g", "XDEFAULT SET s*"], 1, 30),
    ("BACKOFF", OF_GROUP, 1, 30),
    ("CLOSEWAIT", OF_GROUP, 1, 30),
    ("PAUSE", &["XGROUP SETPOLICY s g"], 1, 30),
    ("DELAY", &[NACK], 1, 30),
    ("RETAIN-AGE", OF_STREAM, 1000, 36_500),
];

#[track_caller]
fn same(start: &str, one: &str, other: &str) {
    accept(&format!("{start} {one}"), parsed(&format!("{start} {other}")).expect(other));
}

#[track_caller]
fn fails(start: &str, rest: &str, part: &str) {
    let error = parsed(&format!("{start} {rest}")).expect_err(rest).to_string();
    assert!(error.contains(part), "{start} {rest}: {error}");
}

#[test]
fn times_take_units_up_to_their_limits() {
    for (option, commands, unit_ms, days) in TIMES {
        for start in commands.iter().map(|command| format!("{command} {option}")) {
            let max = days * DAY_MS;
            for (text, ms) in [
                ("0s", 0),
                ("30s", 30_000),
                ("1.5m", 90_000),
                ("1H30M", 5_400_000),
                (&format!("{days}d"), max),
            ] {
                same(&start, text, &(ms / unit_ms).to_string());
            }
            for text in ["-1".to_owned(), format!("{days}d1ms"), (max / unit_ms + 1).to_string()] {
                fails(&start, &text, &format!("{option} must be between"));
            }
            fails(&start, "6M", "write 6m for minutes, or 180d for months");
            fails(&start, "5parsecs", &format!("{option}: `5parsecs` is not a duration"));
        }
    }
    same("XGROUP SETPOLICY s g ACKWAIT", "0.1s", "100");
    fails("XGROUP SETPOLICY s g ACKWAIT", "99ms", "between 100 and");
    same("XGROUP SETPOLICY s g BACKOFF", "\"500, 2s,1m\"", "500,2000,60000");
    // Rounding down would switch it off.
    same("XCFGSET s RETAIN-AGE", "1ms", "1");
}

#[test]
fn options_of_redis_take_no_units() {
    fails("XCFGSET s", "IDMP-DURATION 30s", "not an integer");
    fails("XREAD", "BLOCK 1s STREAMS s 0", "not an integer");
}

#[test]
fn words_for_nothing_are_no_names() {
    for (option, commands) in [("DEADLETTER", OF_GROUP), ("ORDERFIELD", OF_GROUP), ("DELAY-FIELD", OF_STREAM)]
    {
        for start in commands.iter().map(|command| format!("{command} {option}")) {
            for word in ["off", "NONE", "no", "false", "null", "nil", "0"] {
                fails(&start, word, "write \"\" to switch it off");
            }
            assert!(["offers", "\"\""].iter().all(|name| parsed(&format!("{start} {name}")).is_ok()));
        }
    }
}

#[test]
fn the_options_of_order_and_filters_have_limits() {
    for start in OF_GROUP {
        let accepts = |rest: &str| parsed(&format!("{start} {rest}")).is_ok();
        let field = format!("ORDERFIELD {}", "f".repeat(4096));
        let filter = format!("FILTER f={}", "v".repeat(4094));
        assert!(
            [&field, &filter, "MAXQUEUED 1", "MAXQUEUED 1000000", "FILTER \"\""].into_iter().all(accepts)
        );
        for rest in &[field, filter] {
            fails(start, &format!("{rest}x"), "between 0 and 4096 bytes long");
        }
        for count in &["0", "1000001"] {
            fails(start, &format!("MAXQUEUED {count}"), "between 1 and 1000000");
        }
        fails(start, "FILTER refund", "FILTER: write a field, = and its values");
    }
}

#[test]
fn xnack_takes_a_delay_and_a_reason() {
    let Ok(Parsed::Command(Command::XNack(nack))) = parsed("XNACK s g FAIL reason IDS IDS 1 1-1 delay 5s")
    else {
        panic!("not an XNACK")
    };
    assert_eq!((nack.details.delay_ms, nack.details.reason), (Some(5000), Some("IDS".into())));
    let longest = format!("REASON {}", "x".repeat(16_384));
    assert!(parsed(&format!("{NACK} {longest}")).is_ok());
    fails(NACK, &format!("{longest}x"), "REASON must be between 0 and 16384 bytes long");
    fails(NACK, "DELAY", "DELAY");
    fails(NACK, "REASON", "REASON");
}

#[test]
fn only_new_options_need_the_new_version() {
    let version = |line: &str| match parsed(line) {
        Ok(Parsed::Command(command)) => command.version(),
        Ok(Parsed::Node(NodeCommand::Queue(QueueRequest::SetDefault(default)))) => default.version(),
        other => panic!("{line}: {other:?}"),
    };
    let of_nack = ["", "DELAY 0", "REASON x"].map(|option| version(&format!("{NACK} {option}")));
    assert_eq!(of_nack, [versions::FIRST, versions::ACCOUNTS, versions::ACCOUNTS]);
    for start in OF_STREAM {
        assert_eq!(version(&format!("{start} RETAIN-AGE 1d")), versions::QUEUES);
        assert_eq!(version(&format!("{start} full-error 1")), versions::ACCOUNTS);
        fails(start, "FULL-ERROR 2", "FULL-ERROR must be between 0 and 1");
        fails(start, "FULL-ERROR 1 FULL-ERROR 0", "multiple times");
    }
}

#[test]
fn redrive_takes_each_option_once_in_any_order() {
    const START: &str = "XGROUP REDRIVE s g";
    for (options, count, from, ids) in [
        ("", 100, None, None),
        ("COUNT 1000000", 1_000_000, None, None),
        ("IDS 2 1-1 2", u64::MAX, None, Some(vec![id(1, 1), id(2, 0)])),
        ("ids 1 1-1 from dead count 1", 1, Some("dead".into()), Some(vec![id(1, 1)])),
    ] {
        let target = GroupRef { key: key("s"), group: group("g") };
        accept(
            &format!("{START} {options}"),
            Parsed::Node(NodeCommand::Queue(QueueRequest::Redrive { target, count, from, ids })),
        );
    }
    for options in [
        "COUNT 0",
        "COUNT 1000001",
        "COUNT 1 COUNT 1",
        "FROM",
        "FROM a FROM b",
        "IDS 0",
        "IDS 2 1",
        "IDS 1 1 2",
        "IDS 1 x",
    ] {
        fails(START, options, "ERR");
    }
}

#[test]
fn account_follows_the_group() {
    query("XINFO POLICY s g account", Query::XInfoAccount(key("s"), group("g")));
    query("XINFO POLICY s ACCOUNT", Query::XInfoPolicy(key("s"), Some(group("ACCOUNT"))));
    fails("XINFO POLICY s g", "FULL", "XINFO HELP");
    fails("XINFO POLICY s g", "ACCOUNT ACCOUNT", "XINFO HELP");
}

#[test]
fn rows_belong_to_a_table() {
    let table = QueueTable::Jobs(group("g"));
    query("XINFO EXPORT s jobs g (1-1", Query::XInfoExport(key("s"), table.clone(), id(1, 2)));
    command(
        "XIMPORT SET s JOBS g 1-1",
        QueueCommand::ImportRow { key: key("s"), table, id: id(1, 1), fields: None }.into(),
    );
    refuse("XIMPORT SET s JOBS 1-1", SYNTAX);
    refuse("XINFO EXPORT s DELAYED - +", SYNTAX);
    fails("XIMPORT SET s DELAYED", "1-1 field", "wrong number of arguments");
}
