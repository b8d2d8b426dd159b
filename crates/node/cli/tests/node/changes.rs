//! `rivermark add | consume | ack | trim | seek | delete | users | context`.

use serde_json::{Value, json};

use crate::process::Server;
use crate::shell::{CommandOutput, Running, run};

/// A home directory whose current context names a dead address and then a node.
struct Shell {
    server: Server,
    home: tempfile::TempDir,
}

impl Shell {
    fn new(flags: &[&str]) -> Self {
        let shell =
            Self { server: Server::start_with(flags), home: tempfile::tempdir().expect("a directory") };
        let [dead] = rivermark_tests::ports::free_ports();
        let addresses = format!("127.0.0.1:{dead},127.0.0.1:{}", shell.server.http);
        shell
            .run(&format!("rivermark context set test --address {addresses} && rivermark context use test"))
            .printed();
        shell
    }

    fn line(&self, line: &str) -> String {
        format!("export HOME={}; cd; {line}", self.home.path().display())
    }

    fn run(&self, line: &str) -> CommandOutput {
        run(&self.line(line))
    }

    /// The last word of each line.
    #[track_caller]
    fn last_words(&self, line: &str) -> String {
        let printed = self.run(line).printed();
        printed.lines().filter_map(|line| line.split(' ').next_back()).collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn entries_are_added_from_arguments_files_and_pipes() {
    let shell = Shell::new(&[]);
    assert_eq!(shell.last_words("rivermark add s --id 5-1 'a=b=c d'"), "5-1");
    let once = shell.last_words("rivermark add s --idempotent-id 7 n=0");
    assert_eq!(
        shell.last_words("rivermark add s --idempotent-id 7 n=0 --json 2>/dev/null"),
        json!({"id": once}).to_string()
    );
    shell.run(r#"seq 250 | sed 's/.*/{"n": &}\r/' > all; rivermark add s --file all"#).printed();
    let numbers: Vec<String> = (0..=250).map(|n| format!("n={n}")).collect();
    assert_eq!(shell.last_words("rivermark peek s --since 1h"), numbers.join(" "));
    assert_eq!(shell.last_words("rivermark peek s --until 1h"), "d");
    shell.run("rivermark peek s --since 1m --until 1h").ends(2, "the later time");

    shell.run("(cat all; echo '{oops}') > bad; rivermark add t --file bad").ends(2, "line 251");
    shell.run("rivermark peek t").ends(1, "");
    shell.run("rivermark add t < bad").ends(2, "stopped after adding 250");
    shell.run("rivermark policy set d --create --delay-field at").printed();
    shell
        .run(r#"echo '[{"a":1},{"at":"bad"},{"a":3}]' | rivermark add d"#)
        .ends(2, "rivermark: stopped after adding");
    shell.run("rivermark add t item 1").ends(2, "NAME=VALUE");
    shell.run("rivermark add s --id 1 n=1").ends(2, "equal or smaller");

    shell
        .run(r"rivermark add raw $'v=\x81\xa2id\x2a'; rivermark peek raw --json | rivermark add copy")
        .printed();
    assert_eq!(shell.last_words("rivermark peek copy --where 'v.id = 42'"), r#"{"id":42}"#);
    assert_eq!(
        shell.last_words("rivermark peek copy -n 1 --field v --raw | od -An -tx1 | tr -d ' '"),
        "81a269642a"
    );
    shell
        .run(r"rivermark add raw $'v=\x08\x2a' && rivermark peek raw --contains x")
        .ends(0, "1 entry has a binary value");
}

#[test]
fn consume_searches_further_than_one_read() {
    let shell = Shell::new(&[]);
    let other = format!("XADD s * k {}\n", "b".repeat(50_000)).repeat(800);
    shell.server.perform(&format!("{other}XADD s * k a\nXGROUP CREATE s g 0\n"));
    shell.run("rivermark policy set s g --ackwait 1h --filter k=a").printed();
    assert_eq!(shell.last_words("rivermark consume s g"), "k=a");
    shell.run("rivermark consume s g").ends(0, "no new entries");
}

#[test]
fn a_group_is_consumed_acknowledged_and_moved() {
    let mut shell = Shell::new(&[]);
    shell.server.perform(&(1..=5).map(|n| format!("XADD s {n} n {n}\n")).collect::<String>());
    shell.run("rivermark consume s g").ends(1, "--create");
    assert_eq!(shell.last_words("rivermark consume s g --create -n 2"), "n=1 n=2");
    shell.run("rivermark ack s g 1-0 4-0").ends(1, "1 not pending");
    assert_eq!(shell.last_words("rivermark consume s g --create --ack -n 2"), "n=2 n=3");
    shell.run("rivermark consume s g --ack -n 1 > /dev/full").ends(2, "stay pending");
    assert_eq!(shell.last_words("rivermark consume s g --consumer bob --claim 0s -n 9"), "n=4 n=5");
    shell.run("rivermark delete consumer s g bob").ends(0, "2 pending entries are never delivered again");
    shell.run("rivermark seek s g 3").ends(0, "3 entries are redelivered");
    let mut following = Running::start(&shell.line("exec rivermark consume s g --ack --follow"));
    following.until("n=5");
    shell.server.kill();
    shell.server.restart();
    shell.run("rivermark add s n=6").printed();
    following.until("n=6");
}

#[test]
fn destructive_commands_show_their_preview_first() {
    let shell = Shell::new(&[]);
    shell.server.perform(&(1..=300).map(|n| format!("XADD s {n} n {n}\n")).collect::<String>());
    shell.server.perform("XGROUP CREATE s g 100\nXREADGROUP GROUP g ann COUNT 1 STREAMS s >");
    let preview: Value =
        serde_json::from_str(&shell.run("rivermark trim s --keep 150 --dry-run --json").printed())
            .expect("JSON");
    assert_eq!(
        (&preview["command"], &preview["count"]),
        (&json!(["XTRIM", "s", "MINID", "150-1"]), &Value::Null)
    );
    let mut asking = Running::on_terminal(&shell.line("rivermark trim s --keep 0"));
    assert!(asking.until("Continue?").contains("deletes 300 entries and keeps 0"));
    asking.press("n\n");
    asking.until("nothing was changed");
    shell.run("rivermark trim s --before 11").ends(0, "deletes 10 entries and keeps 290");
    shell.run("rivermark delete entry s 101 999").ends(1, "no entry 999-0");
    shell
        .run("rivermark delete entry s 101 102")
        .ends(0, "1 undelivered entry is never delivered.\n  group: g, effect: Lost. 1 entry stays pending");
    shell.run("rivermark delete stream s --dry-run | grep '288 entries and 1 group'").printed();
    shell.run("rivermark delete group s h").ends(1, "no group");
    shell.run("rivermark delete group s g").ends(0, "198 undelivered entries");
    shell.run("rivermark delete stream s").ends(0, "288 entries and 0 groups");
    shell.run("rivermark delete stream s").ends(1, "");
}

#[test]
fn users_and_contexts_hold_to_their_permissions() {
    let directory = tempfile::tempdir().expect("a directory");
    let secret = directory.path().join("secret");
    std::fs::write(&secret, "p w\r\n").expect("written");
    let shell = Shell::new(&[&format!("--requirepass-file={}", secret.display())]);
    shell.run("rivermark add s n=1").ends(2, "--password-file");
    shell
        .run("RIVERMARK_PASSWORD='p w' rivermark context set test --save-password | grep -vc 'p w'")
        .printed();
    assert_eq!(shell.last_words("stat -c %a .config/rivermark/contexts.toml"), "600");
    shell.run(&format!("rivermark add s n=1 {}", shell.server.address_flag())).ends(2, "--password-file");
    shell
        .run("echo ann-pw > pw; rivermark users set ann 'on ~s +@stream -xtrim' --new-password-file pw")
        .ends(0, "created the user");
    shell.run("rivermark users set ann +nonsense").ends(2, "nonsense");
    shell.run("rivermark context set ann --context test --user ann --password-file pw").printed();
    shell.run("cd /; RIVERMARK_CONTEXT=ann rivermark add s n=1").printed();
    for forbidden in ["add t n=1", "trim s --keep 0", "delete stream s", "users list", "users set ann +@all"]
    {
        shell.run(&format!("rivermark {forbidden} --context ann")).ends(2, "requires permission");
    }
    shell.run("rivermark users delete ann").ends(0, "~s");
    shell.run("rivermark users delete default").ends(2, "cannot be removed");
    assert_eq!(shell.last_words("rivermark users list | cut -d' ' -f1"), "USER default");
    shell.run("rivermark groups --context prod").ends(2, "no context `prod`");
}

#[test]
fn doctor_names_a_password_variable_that_protects_nothing() {
    let data = tempfile::tempdir().expect("a directory");
    let [port, rpc, http] = rivermark_tests::ports::free_ports();
    let flags = format!(
        "--data-dir {} --port {port} --rpc-address 127.0.0.1:{rpc} --http-address 127.0.0.1:{http}",
        data.path().display()
    );
    let mut node = Running::start(&format!("REDIS_PASSWORD=secret exec rivermark server {flags} 2>&1"));
    node.until("REDIS_PASSWORD is set, but protects nothing: set RIVERMARK_REQUIREPASS");
    let at = format!("--address 127.0.0.1:{http}");
    let doctor = || run(&format!("rivermark health --wait-seconds 60 {at} && rivermark doctor {at}")).out;
    assert!(doctor().contains("REDIS_PASSWORD is set"));
    run(&format!("rivermark users set default '>secret' {at}")).ends(0, "");
    assert!(!doctor().contains("REDIS_PASSWORD"));
}

#[test]
fn an_idempotent_load_can_be_repeated_and_extended() {
    let shell = Shell::new(&[]);
    shell.server.perform("XGROUP CREATE s g 0 MKSTREAM\nXCFGSET s IDMP-MAXSIZE 1 IDMP-DURATION 3600");
    let single = shell.last_words("rivermark add s n=0 --idempotent-id first");
    shell
        .run("(echo n; seq 150; echo 7) > a.csv; rivermark add s --csv --file a.csv --idempotent-id x")
        .printed();
    shell.run("sed '1a 999' a.csv | rivermark add s --csv --idempotent-id x").ends(0, "at least 151 of 152");
    assert_eq!(shell.last_words("rivermark add s n=0 --idempotent-id first 2>/dev/null"), single);
    assert_eq!(shell.last_words("rivermark peek s --since 1h | wc -l"), "153");
    shell.server.perform("XCFGSET s IDMP-DURATION 1");
    shell
        .run("rivermark add s --csv --file a.csv --idempotent-id x")
        .ends(2, "entry 1 of the input, and all after it");
    assert_eq!(shell.last_words("rivermark peek s --since 1h | wc -l"), "153");
    shell.run("rivermark add t --csv --file a.csv --id 5").ends(2, "leave --id out");
    shell.run(r"printf 'a\r\n\r\nb=c' | rivermark add t --lines=text").printed();
    assert_eq!(shell.last_words("rivermark peek t"), "text=a text=b=c");
}

#[test]
fn ordinary_mistakes_are_named() {
    let shell = Shell::new(&[]);
    shell.server.perform(
        "XADD s * customer ann\nXGROUP CREATE s g 0\nSET lock worker-7\nXADD ns 1770631200000000000 n 1",
    );
    for (line, code, message) in [
        ("trim s --before 1770631200000000000", 2, "Did you mean 1770631200000,"),
        ("seek s g 10000000000000", 2, "beyond the year 2286"),
        ("trim ns --before 1770631200000000001", 0, "(context test)"),
        ("policy set s g --ackwait 1h --orderfield custmer", 0, "did you mean orderfield `customer`?"),
        ("consume typo g", 1, "no stream `typo`"),
        ("ack s typo 1-0", 1, "no group `typo`"),
        ("add item=book n=1", 0, "name of the stream"),
        ("add lock n=1", 2, "`lock` is not a stream"),
        ("peek lock", 1, "but a string"),
        ("users set biling off", 0, "created the user"),
        ("users set ann on -@dangerous", 2, "quotes"),
        ("seek s g 9999999999999", 0, "1 entry is skipped"),
    ] {
        shell.run(&format!("rivermark {line}")).ends(code, message);
    }
}

#[test]
fn previews_know_retention_filters_and_dead_letters() {
    let shell = Shell::new(&[]);
    shell.server.perform(
        "XADD s 1 k a\nXADD s 2 k a\nXADD s 3 k b\nXGROUP CREATE s g 0\nXGROUP SETPOLICY s g ACKWAIT 1h FILTER k=a DEADLETTER {s}dead\n\
         XCFGSET s RETAIN-ACKED 0\nXREADGROUP GROUP g c COUNT 1 STREAMS s >\nXNACK s g FATAL IDS 1 1",
    );
    for (line, expected) in [
        ("seek s g end", "permanently deletes 2 entries and keeps 0"),
        ("seek s g end", "include those that the filter does not match"),
        ("delete stream '{s}dead'", "cannot be redriven"),
    ] {
        let preview = shell.run(&format!("rivermark {line} --dry-run 2>&1")).printed().to_owned();
        assert!(preview.contains(expected), "{preview}");
    }
}

#[test]
fn jobs_delayed_entries_values_and_channels_are_listed() {
    let shell = Shell::new(&[]);
    shell.server.perform(
        "XADD s 1 k a\nXADD s 2 k a\nXGROUP CREATE s g 0\nXGROUP SETPOLICY s g ACKWAIT 1h ORDERFIELD k\nXREADGROUP GROUP g c STREAMS s >\n\
         XCFGSET s DELAY-FIELD at\nXADD s 4000000000000 to eve\nSET lock worker-7 EX 7300\nHSET h a 1 b 2\nZADD z inf y 1.5 x",
    );
    assert!(shell.run("rivermark peek s --group g --state queued").printed().starts_with("–  2-0  [queued"));
    assert_eq!(shell.last_words("rivermark peek s --delayed"), "to=eve");
    shell.run("rivermark delete entry s 4000000000000").ends(0, "cancels 1 delayed entry");
    assert_eq!(shell.last_words("rivermark peek s --delayed"), "");
    assert_eq!(shell.last_words("rivermark keys | cut -d' ' -f1"), "KEY h lock s z");
    assert_eq!(shell.last_words("rivermark keys --sort bytes -n 1 2>/dev/null | cut -d' ' -f1"), "KEY s");
    assert!(shell.run("rivermark keys 'l*'").printed().contains("in 2"));
    assert_eq!(shell.run("rivermark get lock --raw").printed(), "worker-7");
    assert!(shell.run("rivermark get h --offset 1").printed().ends_with("\n\nb=2\n"));
    assert!(shell.run("rivermark get z").printed().ends_with("1.5  x\ninf  y\n"));
    shell.run("rivermark get typo").ends(1, "no key `typo`");
    let mut subscriber = shell.server.connect();
    subscriber.send("PSUBSCRIBE news:*");
    subscriber.expect("*3 $10 psubscribe $6 news:* :1");
    assert!(shell.run("rivermark channels").printed().contains("news:*  pattern"));
}

#[test]
fn a_librarys_queue_is_one_row_that_fail_if_can_test() {
    let shell = Shell::new(&["--shards", "1"]);
    shell.server.perform(
        "SADD rq:queues rq:queue:mail\nRPUSH rq:queue:mail a b c\nLMOVE rq:queue:mail rq:queue:mail:intermediate LEFT LEFT\n\
         LPOP rq:queue:mail:intermediate\nZADD rq:failed:mail 1 d\nSET rq:suspended 1\n",
    );
    let table = shell.run("rivermark queues").printed();
    let rows: Vec<Vec<&str>> =
        table.lines().skip(1).map(|row| row.split_whitespace().take(4).collect()).collect();
    assert_eq!(rows, [["rq:queue:mail", "paused", "0", "2"]]);
    for flag in ["--all", "--json"] {
        assert!(shell.run(&format!("rivermark queues {flag}")).printed().contains("intermediate"));
    }
    shell.run("rivermark queues --fail-if 'state!=ok' --fail-if 'wait>0' --fail-if 'waiting>2'").printed();
    shell
        .run("rivermark queues --limit 0 --fail-if 'failed>0'")
        .ends(1, "queue rq:queue:mail matches failed>0");
    shell.run("rivermark queues typo --fail-if-empty").ends(1, "found no queue");
    shell.run("rivermark groups --fail-if 'failed>0'").ends(0, "checked nothing");
}

#[test]
fn a_list_that_a_script_pops_is_shown_as_a_queue_and_can_be_deleted() {
    let shell = Shell::new(&[]);
    shell
        .server
        .perform("RPUSH jobs a b c\nRPUSH notes a\nEVAL \"return redis.call('LPOP', KEYS[1])\" 1 jobs\n");
    let rows = |line: &str| {
        let listing: Value = serde_json::from_str(&shell.run(line).printed()).expect("JSON");
        let describe = |row: &Value| format!("{} {}", row["key"], row["length"]);
        listing["rows"].as_array().expect("a list").iter().map(describe).collect::<Vec<_>>()
    };
    assert_eq!(rows("rivermark queues --json"), [r#""jobs" 2"#]);
    assert!(rows("rivermark queues 'other*' --json").is_empty());
    assert!(shell.run("rivermark top --view queues").printed().contains("jobs"));
    assert!(shell.run("rivermark keys --match 'no*'").printed().contains("notes"));

    assert!(shell.run("rivermark delete value jobs --dry-run").printed().contains("2 items"));
    shell.server.connect().check("LLEN jobs", ":2");
    shell.run("rivermark delete value jobs").ends(0, "2 items");
    shell.server.connect().check("EXISTS jobs notes", ":1");
}

#[test]
fn a_load_that_fills_its_stream_names_the_first_entry_that_is_missing() {
    let shell = Shell::new(&[]);
    shell.server.perform("XGROUP CREATE s g 0 MKSTREAM\nXCFGSET s FULL-ERROR 1 RETAIN-BYTES 20000");
    let printed = shell.run("seq 40000 | rivermark add s --lines --json 2>/dev/null; test $? = 2").printed();
    let last: Value = serde_json::from_str(printed.lines().last().expect("a line")).expect("JSON");
    let line = format!("entry {} of the input, and all after it", printed.lines().count());
    assert_eq!(
        (&last["gaps"][0]["lines"], &last["gaps"][0]["is_lower_bound"]),
        (&json!([line]), &json!(true))
    );
}

#[test]
fn limits_takes_the_values_that_it_prints() {
    let shell = Shell::new(&[]);
    shell.server.perform("ACL SETUSER a on nopass\nACL SETUSER b on nopass");
    let values = "--connections 12,000 --write-rate 1500001 --script-share 10";
    shell
        .run(&format!(
            "rivermark limits set --for-user a {values} && rivermark limits set --db 1 --memory 1g --disk 3gb"
        ))
        .printed();
    let printed = shell.run("rivermark limits list").printed();
    let options = |names: &[&str]| {
        let value = |name: &str| printed.split_once(&format!("{name} "))?.1.split([',', ' ', '\n']).next();
        Vec::from_iter(names.iter().map(|name| format!("--{name} {}", value(name).expect(name)))).join(" ")
    };
    let [of_user, of_database] =
        [&["connections", "write-rate", "script-share"][..], &["memory", "disk"]].map(options);
    shell
        .run(&format!(
            "rivermark limits set --for-user b {of_user} && rivermark limits set --db 2 {of_database}"
        ))
        .printed();
    let stored = shell.run("rivermark limits list --json").printed();
    for value in ["12000", "1500001", "1000000000", "3221225472"] {
        assert_eq!(stored.matches(value).count(), 2, "{value}: {printed}{stored}");
    }
}
