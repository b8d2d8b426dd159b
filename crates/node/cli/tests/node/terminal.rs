//! `rivermark top | streams | groups | peek` in scripts and on a terminal, and all subcommands at a closed pipe.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use crate::process::Server;
use crate::shell::{Running, bash, finish, run};

/// The groups `billing`, `mail` and `audit` have waited for 30 minutes, for 5, and not at all. Also returns the node's flag.
fn shop() -> (Server, String) {
    let server = Server::start();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis();
    let old = now - 30 * 60_000;
    let newer = now - 5 * 60_000;
    server.perform(&format!(
        "XADD orders {old} item book
         XADD orders {newer} item pen
         XGROUP CREATE orders billing 0
         XGROUP CREATE orders mail {old}
         XGROUP CREATE orders audit $
         XGROUP CREATECONSUMER orders billing ann
         XADD clicks 1 page home"
    ));
    let at = server.address_flag();
    (server, at)
}

fn column(table: &str, index: usize) -> Vec<&str> {
    table.lines().filter_map(|line| line.split_whitespace().nth(index)).collect()
}

fn json_of(line: &str) -> Value {
    serde_json::from_str(&run(line).printed()).expect("one document")
}

#[test]
fn a_script_finds_the_group_that_waits() {
    let (mut server, at) = shop();
    let head = run(&format!("rivermark groups {at} --sort wait | head -3"));
    head.ends(0, "group billing of orders is stopped. Restart the consumers");
    let head = head.out;
    assert_eq!(column(&head, 1), ["GROUP", "billing", "mail"]);
    let cron = format!("rivermark groups {at} --fail-if 'wait>10m'");
    run(&cron).ends(1, "group billing of orders matches wait>10m");
    run(&format!("{cron} --sort group --limit 1")).ends(1, "showing 1 of 3 groups");
    run(&format!("{cron} --watch")).ends(1, "billing");
    run(&format!("{cron} --match mail")).printed();
    run(&format!("rivermark streams {at} --fail-if state=stopped")).ends(1, "of orders");
    for nothing in [
        format!("{cron} --match biling"),
        format!("rivermark streams {at} --fail-if state=stopped --match clicks"),
    ] {
        run(&nothing).ends(0, "--fail-if checked nothing");
        run(&format!("{nothing} --fail-if-empty")).ends(1, "found no group");
    }

    server.perform("XGROUP SETID orders billing $");
    run(&cron).printed();
    run(&format!("{cron} nowhere")).ends(1, "nowhere");
    run(&format!("{cron} --sort age")).ends(2, "undelivered");
    run(&format!("{cron} > /dev/full")).ends(2, "No space left");
    run(&format!("rivermark groups --address 127.0.0.1:{}", server.port)).ends(2, "HTTP address");
    server.kill();
    run(&cron).ends(2, "no node responds at that address");
}

#[test]
fn lists_come_as_tables_and_as_json() {
    let (_server, at) = shop();
    let streams = run(&format!("rivermark streams {at} --sort entries --reverse")).printed();
    assert_eq!(
        (column(&streams, 0), column(&streams, 3)),
        (vec!["STREAM", "clicks", "orders"], vec!["ENTRIES", "1", "2"])
    );
    let groups = run(&format!("rivermark groups orders {at} 2> /dev/null")).printed();
    assert_eq!(column(&groups, 1), ["GROUP", "billing", "mail", "audit", "CONSUMER", "ann"]);
    let row = &json_of(&format!("rivermark streams {at} --match 'c*' --format json"))["rows"][0];
    assert_eq!((&row["last_id"], row.get("last_added_at")), (&json!("1-0"), Some(&Value::Null)));
    let top = run(&format!("rivermark top {at}")).printed();
    assert!(top.contains("Groups: 3, 2 stopped   undelivered: 3") && !top.contains('\x1b'), "{top}");
    let top = json_of(&format!("rivermark top {at} --view commands --match xadd --format json"));
    assert_eq!(top["commands"][0]["calls"], 3);
}

#[test]
fn every_subcommand_ends_quietly_at_a_closed_pipe() {
    let (server, at) = shop();
    let into_closed_pipe = |line: &str| {
        let (_, writer) = std::io::pipe().expect("a pipe");
        finish(bash(&format!("timeout 60 rivermark {line}")).stdout(writer))
    };
    let lists = ["top", "top --watch", "streams", "groups --watch --format json", "peek orders --follow"];
    for command in ["cluster status", "cluster rebalance", "health"].iter().chain(&lists) {
        into_closed_pipe(&format!("{command} {at}")).printed();
    }
    let bench = format!("bench --target a=127.0.0.1:{} --shape 1x1 --rounds 1 --seconds 1", server.port);
    let measured = into_closed_pipe(&bench);
    assert!(
        measured.code == 0 && measured.err.lines().all(|line| line.starts_with("note: ")),
        "{measured:?}"
    );
    for line in ["--help", "secret", "completions bash"] {
        into_closed_pipe(line).printed();
    }
    into_closed_pipe(&format!("doctor {at}")).ends(run(&format!("rivermark doctor {at}")).code, "");
    into_closed_pipe(&format!("groups {at} --fail-if 'wait>10m' 2>&1")).ends(1, "");
    run(&format!("timeout 60 rivermark peek clicks --follow {at} | head -1")).printed();
    run("rivermark secret > /dev/full").ends(1, "No space left");
}

#[test]
fn peek_pages_through_a_stream_and_follows_it_over_a_restart() {
    let mut server = Server::start();
    let at = server.address_flag();
    server.perform(&(1..=2100).map(|n| format!("XADD s {n} n {n}\n")).collect::<String>());
    server.perform("XGROUP CREATE s g 0\nXREADGROUP GROUP g ann COUNT 3 STREAMS s >\nXACK s g 2");
    for (flags, expected) in [
        ("", (2091..=2100).collect()),
        ("-n 2001", (100..=2100).collect()),
        ("-n 0", vec![]),
        ("--from 7 -n 1001", (7..=1007).collect()),
        ("--from 7 -n 2 --reverse", vec![8, 7]),
        ("--match '*007' --reverse", vec![2007, 1007]),
        ("--contains 007", vec![1007, 2007]),
        ("--contains 99 --from 1900 -n 2", vec![1990, 1991]),
        ("--where 'n >= 5 and n < 1100' -n 1095", (5..1100).collect()),
        ("--where 'n > 1000' --match '*007'", vec![1007, 2007]),
        ("--group g --where 'n != 1'", vec![3]),
        ("--from 2026-02-09T10:00", vec![]),
        ("--group g", vec![1, 3]),
        ("--group g -n 1", vec![1]),
    ] {
        let printed = run(&format!("rivermark peek s {at} --field n --raw {flags}")).printed();
        assert_eq!(printed.lines().map(|n| n.parse().expect(n)).collect::<Vec<u32>>(), expected, "{flags}");
    }
    assert!(run(&format!("rivermark peek s {at} --group g")).printed().contains("3-0  [delivery 1 to ann"));

    let mut follower =
        Running::start(&format!("exec rivermark peek s {at} --field n --raw -n 1 --follow 2>&1"));
    assert_eq!(follower.until("2100\n"), "");
    server.kill();
    follower.until("retrying\n");
    server.restart();
    server.perform("XADD s * n next\nXADD s * n last");
    let followed = follower.until("last\n");
    assert_eq!(followed.lines().filter(|line| !line.starts_with("rivermark:")).collect::<Vec<_>>(), ["next"]);
}

#[test]
fn peek_follows_a_search_and_explains_an_empty_result() {
    let server = Server::start();
    let at = server.address_flag();
    server.perform("XADD s 1 n order-17\nXADD s 2 n order-18");
    let missed = run(&format!("rivermark peek s {at} --match 17 2>&1")).printed();
    assert!(missed.contains("no entry matches (2 searched); --match compares whole values"), "{missed}");
    run(&format!("rivermark peek s {at} --where 'n ='")).ends(2, "expected a value at the end");

    let mut follower =
        Running::start(&format!("exec rivermark peek s {at} --contains 17 --field n --raw -f"));
    assert_eq!(follower.until("order-17\n"), "");
    server.perform("XADD s 3 n order-19\nXADD s 4 n order-170");
    assert_eq!(follower.until("order-170\n"), "");
}

#[test]
fn names_and_values_stay_text() {
    let server = Server::start();
    let at = server.address_flag();
    let long = "v".repeat(300);
    server.perform(&format!(r#"XADD "a\x1b[2J\n&\xff" 1 f "\x07\xfe" long {long}"#));
    assert_eq!(column(&run(&format!("rivermark streams {at}")).printed(), 0), ["STREAM", r"a\x1b[2J\n&\xff"]);
    let peek = format!(r"rivermark peek $'a\x1b[2J\n&\xff' {at}");
    assert_eq!(run(&peek).printed(), format!("–  1-0  f=\\x07\\xfe  long={}… (300 B)\n", &long[..256]));
    assert_eq!(
        json_of(&format!("{peek} --format json"))["fields"],
        json!([["f", {"base64": "B/4="}], ["long", long]])
    );
    assert_eq!(run(&format!("{peek} -n 1 --field f --raw | base64")).printed(), "B/4=\n");
}

#[test]
fn tables_fit_a_terminal_and_are_complete_in_a_pipe() {
    let server = Server::start();
    let at = server.address_flag();
    let long = format!("begin:{}:end", "x".repeat(300));
    server.perform(&format!("XGROUP CREATE {long} {long} $ MKSTREAM"));
    for (command, shown) in
        [("streams", "begin:x"), ("groups", "(not shown at this width: "), ("cluster status", "ROLE")]
    {
        let mut terminal =
            Running::on_terminal(&format!("stty cols 80; rivermark {command} {at}; echo code $?"));
        let screen = terminal.until("code 0");
        // Findings are sentences, which the terminal wraps.
        let mut lines = screen.lines().filter(|line| !line.starts_with("- "));
        assert!(screen.contains(shown) && lines.all(|line| line.chars().count() <= 80), "{screen}");
    }
    let piped = Running::on_terminal(&format!("rivermark groups {at} | cat; echo code $?")).until("code 0");
    assert!(piped.contains(&format!("{long}  {long}  ok")) && piped.contains("DONE IN"), "{piped}");
}

#[test]
fn the_command_line_suggests_nested_subcommands_and_keeps_examples_whole() {
    run("rivermark status").ends(2, "'cluster status'");
    let help = run("COLUMNS=40 rivermark peek --help").printed();
    assert!(help.contains("\n  rivermark peek orders --from 2026-02-09T10:00 -n 100\n"), "{help}");
}

#[test]
fn no_error_repeats_a_password_that_was_typed_in_the_wrong_place() {
    for line in [
        "rivermark bench --target a=redis://:sesame@127.0.0.1:1",
        "rivermark bench --target 'a=127.0.0.1:1?password=sesame'",
        "rivermark context set a --save-password sesame",
        "rivermark context set a --save-password=sesame",
        "rivermark users list '>sesame'",
        "rivermark import old new:6379:sesame",
        "rivermark import rediss://127.0.0.1:1 --cacert redis://ann:sesame@old",
        "rivermark promote --address 127.0.0.1:1:sesame",
        "rivermark promote --address redis://ann:sesame",
        "rivermark promote --address 'redis://127.0.0.1:1?password=sesame'",
        "rivermark promote --address http://127.0.0.1:1/password=sesame",
        "rivermark promote --address 127.0.0.1:1,password=sesame",
        "rivermark promote --address 127.0.0.1:1 --password-file sesame",
        "rivermark promote --config=redis://ann:sesame@old",
        "rivermark promote --context ann:sesame@old:6379",
        "RIVERMARK_CONTEXT=old,password=sesame rivermark promote",
    ] {
        let printed = run(&format!("! {line} 2>&1")).printed();
        assert!(!printed.is_empty() && !printed.contains("sesame"), "{line}\n{printed}");
    }
}

#[test]
fn passwords_come_from_a_variable_a_file_or_a_prompt() {
    let (server, at) = shop();
    server.perform("ACL SETUSER guest on >pa:ss ~clicks +@read\nACL SETUSER default >secret");
    run(&format!("rivermark streams {at}")).ends(2, "RIVERMARK_PASSWORD");
    run(&format!("RIVERMARK_PASSWORD=wrong rivermark streams {at}")).ends(2, "password");
    run(&format!("rivermark streams {at} --password-file <(echo 'secret ')"))
        .ends(2, "ends with white space");
    assert!(run(&format!("RIVERMARK_PASSWORD=secret rivermark streams {at}")).printed().contains("orders"));
    let guest = format!(r"{at} --user guest --password-file <(printf 'pa:ss\r\n')");
    assert_eq!(column(&run(&format!("rivermark streams {guest}")).printed(), 0), ["STREAM", "clicks"]);
    run(&format!("rivermark peek orders {guest}")).ends(1, "orders");

    let mut terminal = Running::on_terminal(&format!("rivermark streams {at}"));
    terminal.until("Password for default: ");
    terminal.press("secret\n");
    terminal.until("orders");
}

#[test]
fn top_obeys_keys_outlives_its_node_and_restores_the_terminal() {
    let (mut server, at) = shop();
    let mut top = Running::on_terminal(&format!("rivermark top {at} --watch 0.2; echo code $?; stty -a"));
    for (keys, shown) in
        [("", "billing"), ("s", "clicks"), ("/cli\r", "Streams: 1 "), ("c", "xadd"), ("n", "UPTIME")]
    {
        top.press(keys);
        top.until(shown);
    }
    server.kill();
    top.until("out of date");
    top.press("q");
    top.until("\x1b[?1049lcode 0");
    top.until(" icanon");
}

#[test]
fn top_opens_the_row_under_its_cursor_and_goes_back() {
    let (server, at) = shop();
    server.perform("SELECT 2\nXGROUP CREATE orders other $ MKSTREAM\nXGROUP CREATECONSUMER orders other bob");
    let mut top =
        Running::on_terminal(&format!("rivermark top {at} --view streams --sort stream --watch 0.2"));
    let down = "\x1b[B";
    let highlighted = "\x1b[7m";
    for (keys, title, row) in [
        ("", "Streams: 3 ", "clicks "),
        (down, "Streams", "orders "),
        ("\r", "Groups of orders", "orders  billing "),
        ("\r", "Consumers of billing on orders", "billing  ann "),
        ("\x1b", "Groups of orders", "orders  billing "),
        ("\x1b", "Streams: 3 ", "orders "),
        ("j\r", "Groups of orders (db 2)", "orders (db 2)  other "),
        ("\r", "Consumers of other on orders (db 2)", "other  bob "),
    ] {
        top.press(keys);
        top.until(title);
        top.until(&format!("{highlighted}{row}"));
    }
    server.perform("FLUSHALL");
    top.until("out of date");
    top.press("s");
    top.until("Streams: none");
}
