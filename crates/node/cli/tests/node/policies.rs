//! `rivermark policy` and `rivermark dead-letters`.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::process::Server;
use crate::shell::{CommandOutput, Running, run};

fn rivermark(server: &Server, arguments: &str) -> CommandOutput {
    run(&format!("rivermark {arguments} {}", server.address_flag()))
}

fn json_of(server: &Server, arguments: &str) -> Value {
    serde_json::from_str(&rivermark(server, &format!("{arguments} --format json")).printed())
        .expect("one document")
}

fn group(server: &Server, names: &str) -> Value {
    json_of(server, &format!("policy show {names}"))["groups"][0].clone()
}

/// Dead letters reach another shard, and defaults reach all shards, a moment after the reply.
#[track_caller]
fn wait_until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Makes a group of `jobs` give up the entries from 1-0 to `count`-0.
fn make_dead_letter(server: &Server, name: &str, count: u64) {
    rivermark(server, &format!("policy set jobs {name} --create --ackwait 1h --deadletter dead")).printed();
    let ids: String = (1..=count).map(|id| format!(" {id}-0")).collect();
    server.perform(&format!(
        "XREADGROUP GROUP {name} ann STREAMS jobs >\nXNACK jobs {name} FATAL IDS {count}{ids}"
    ));
    wait_until(|| {
        let group = group(server, &format!("jobs {name}"));
        group["dead_lettered"] == count && group["owed"] == 0
    });
}

#[test]
fn a_policy_is_created_changed_paused_and_removed() {
    let server = Server::start();
    let set = "policy set jobs mail --ackwait 90s --backoff 1s,1h --maxdeliver 5 --deadletter dead";
    rivermark(&server, set).ends(1, "add --create");
    rivermark(&server, "policy set jobs mail --create --prefetch 1").ends(2, "needs `ackwait`");
    rivermark(&server, "policy set jobs mail --create --ackwait 30").ends(2, "needs a unit");
    server.connect().check("EXISTS jobs", ":0");
    let printed = rivermark(&server, &format!("{set} --create --retain-bytes 1gb")).printed();
    assert!(printed.contains("ackwait     1m30s\nbackoff     1s,1h\n"), "{printed}");
    rivermark(&server, "policy set jobs mail --create --prefetch 1").printed();
    let options = json!({"ackwait_ms": 90_000, "backoff_ms": [1000, 3_600_000], "maxdeliver": 5, "deadletter": "dead",
        "maxpending": 0, "prefetch": 1, "closewait_ms": 0});
    assert_eq!(group(&server, "jobs mail")["options"], options);

    server.perform("XADD jobs 1 f v");
    let read = "XREADGROUP GROUP mail ann STREAMS jobs >";
    assert!(rivermark(&server, "policy pause jobs mail --for 10m").printed().contains("is paused until"));
    server.connect().check(read, "*-1");
    rivermark(&server, "policy resume jobs mail").printed();
    server.perform(read);
    assert_eq!(group(&server, "jobs mail")["leased"], 1);

    assert!(rivermark(&server, "policy remove jobs mail").printed().contains("has no policy"));
    rivermark(&server, "policy pause jobs mail --for 1m").ends(2, "with a policy");
    assert_eq!(json_of(&server, "policy show jobs")["options"]["retain_bytes"], 1 << 30);
    assert_eq!(json_of(&server, "policy remove jobs")["options"]["retain_bytes"], 0);
    rivermark(&server, "policy show jobs nobody").ends(1, "no group `nobody`");
}

#[test]
fn a_new_stream_is_empty_and_a_new_group_may_skip_old_entries() {
    let server = Server::start();
    let created = json_of(&server, "policy set later --db 3 --create --delay-field run_at");
    assert_eq!((&created["options"]["delay_field"], &created["groups"]), (&json!("run_at"), &json!([])));
    server.perform("SELECT 3\nXADD later 0-1 f v\nXADD later * run_at 2999-01-01T00:00Z");
    assert_eq!(json_of(&server, "policy show later --db 3")["delayed"], 1);
    rivermark(&server, "policy set later all --db 3 --create --ackwait 1m").printed();
    rivermark(&server, "policy set later new --db 3 --create --only-new --ackwait 1m").printed();
    let rows = &json_of(&server, "groups later --db 3 --sort group")["rows"];
    assert_eq!([&rows[0]["undelivered"], &rows[1]["undelivered"]], [1, 0]);
}

#[test]
fn groups_takes_a_pattern_unless_a_stream_has_that_name() {
    let server = Server::start();
    let streams = |pattern: &str| {
        let listed = rivermark(&server, &format!("groups '{pattern}' --sort stream --json"));
        let listing: Value = serde_json::from_str(&listed.out).unwrap_or_default();
        let rows = listing["rows"].as_array().into_iter().flatten();
        Value::from_iter(rows.map(|row| row["stream"].clone()))
    };
    for stream in ["orders:eu", "orders:us", "mail"] {
        server.perform(&format!("XGROUP CREATE {stream} workers $ MKSTREAM"));
    }
    wait_until(|| streams("orders:*") == json!(["orders:eu", "orders:us"]));
    rivermark(&server, "groups 'ordres:*'").ends(1, "ordres:*");
    server.perform("XGROUP CREATE orders:* workers $ MKSTREAM");
    assert_eq!(streams("orders:*"), json!(["orders:*"]));
    assert!(rivermark(&server, "groups 'orders:*'").err.contains("Use --match"));
    assert_eq!(streams("mai[l]"), json!(["mail"]));
    rivermark(&server, "groups 'mai[l]' --fail-if-empty").ends(1, "mai[l]");
}

#[test]
fn a_group_lists_and_redrives_only_its_own_letters() {
    let server = Server::start();
    server.perform(&(1..=1100).map(|id| format!("XADD jobs {id} job {id}\n")).collect::<String>());
    make_dead_letter(&server, "other", 7);
    make_dead_letter(&server, "mail", 1100);
    let page = rivermark(&server, "dead-letters list jobs mail -n 2");
    assert!(page.out.ends_with("  2-0  [fatal after delivery 1 to ann]  job=2\n"), "{page:?}");
    let next = page.err.split_whitespace().last().expect("an id");
    let rest = rivermark(&server, &format!("dead-letters list jobs mail -n 5000 --from {next}")).printed();
    assert_eq!(
        (rest.lines().count(), rest.lines().next().map(|line| line.ends_with("job=3"))),
        (1098, Some(true))
    );
    let newest = rivermark(&server, "dead-letters list jobs other --reverse --format json").printed();
    let newest: Value = serde_json::from_str(newest.lines().next().expect("a letter")).expect("JSON");
    assert_eq!((&newest["reason"], &newest["entry"]["fields"]), (&json!("fatal"), &json!([["job", "7"]])));

    assert_eq!(
        rivermark(&server, "dead-letters redrive jobs mail --count 1").printed(),
        "sent 1 dead letter back\n"
    );
    assert_eq!(json_of(&server, "dead-letters redrive jobs mail --all"), json!({"redriven": 1099}));
    assert_eq!([&group(&server, "jobs mail")["ready"], &group(&server, "jobs other")["ready"]], [1100, 0]);
    rivermark(&server, "dead-letters list jobs mail").ends(0, "no dead letters");
    server.connect().check("XLEN dead", ":7");
}

#[test]
fn a_default_reaches_the_groups_that_a_program_creates() {
    let server = Server::start();
    let set =
        "policy default set 'jobs:*' --ackwait 30s --maxdeliver 2 --deadletter 'dead:*' --retain-age 7d";
    let listed = "jobs:*   ackwait=30s backoff=1s,10s,1m maxdeliver=2 deadletter=dead:* retain-age=7d\n";
    assert!(rivermark(&server, set).printed().ends_with(listed));
    server.perform("XGROUP CREATE jobs:mail g 0 MKSTREAM");
    assert_eq!(group(&server, "jobs:mail g")["options"]["deadletter"], "dead:jobs:mail");
    rivermark(&server, "dead-letters list jobs:mail g").ends(0, "no dead letters");
    assert_eq!(json_of(&server, "policy default list")["rows"][0]["options"]["retain_age_s"], 7 * 86_400);
    assert_eq!(json_of(&server, "policy default remove 'jobs:*'"), json!({"rows": []}));
    rivermark(&server, "policy default remove 'jobs:*'").ends(1, "no default policy");
}

#[test]
fn changes_need_the_permissions_of_their_commands_and_keys() {
    let server = Server::start();
    server.perform("XADD jobs 1 f v");
    make_dead_letter(&server, "mail", 1);
    server.perform("ACL SETUSER ann on >pw ~jobs* +@read +@write\nACL SETUSER bob on >pw ~* +@read");
    let user = |name, arguments| {
        run(&format!("RIVERMARK_PASSWORD=pw rivermark {arguments} --user {name} {}", server.address_flag()))
    };
    user("ann", "policy set jobs2 g --create --ackwait 1s --deadletter payroll").ends(2, "`payroll`");
    server.connect().check("EXISTS jobs2", ":0");
    user("ann", "policy set jobs2 g --create --ackwait 1s --deadletter jobs2:dead").printed();
    user("ann", "dead-letters list jobs mail").ends(2, "XRANGE on `dead`");
    user("ann", "dead-letters redrive jobs mail").ends(2, "`dead`");
    user("ann", "policy show dead").ends(1, "no stream `dead`");
    user("ann", "policy default list").ends(2, "XDEFAULT LIST");
    user("ann", "policy default set '*' --ackwait 1s").ends(2, "XDEFAULT SET");
    assert!(user("bob", "dead-letters list jobs mail").printed().contains("f=v"));
    user("bob", "policy remove jobs mail").ends(2, "XGROUP SETPOLICY");
    user("bob", "dead-letters redrive jobs mail").ends(2, "XGROUP REDRIVE");
    user("bob", "dead-letters discard jobs mail --all").ends(2, "XDEL on `dead`");
    user("bob", "dead-letters redrive jobs mail --job 1").ends(2, "XGROUP REDRIVE");
    server.perform("XGROUP SETPOLICY jobs mail DEADLETTER jobs:dead");
    user("ann", "dead-letters list jobs mail").ends(0, "may be in `dead`");
    assert_eq!(user("ann", "dead-letters redrive jobs mail").printed(), "sent 0 dead letters back\n");
    server.connect().check("XLEN dead", ":1");
    server.perform("ACL SETUSER default >secret");
    rivermark(&server, "policy remove jobs mail").ends(2, "log in with a user name and a password");
}

#[test]
fn a_read_only_node_shows_policies_and_changes_none() {
    let server = Server::start_with(&["--console=read-only"]);
    server.perform("XGROUP CREATE jobs mail 0 MKSTREAM");
    rivermark(&server, "policy set jobs mail --ackwait 1s").ends(2, "read-only");
    assert_eq!(group(&server, "jobs mail")["options"], Value::Null);
}

fn add_jobs(server: &Server, count: u64) {
    server.perform(&(1..=count).map(|id| format!("XADD jobs {id} job {id}\n")).collect::<String>());
}

#[track_caller]
fn fails_only_if(server: &Server, list: &str, holds: &str, does_not: &str) {
    wait_until(|| rivermark(server, &format!("{list} --fail-if '{holds}'")).code == 1);
    wait_until(|| rivermark(server, &format!("{list} --fail-if '{does_not}'")).code == 0);
}

#[test]
fn dead_letters_show_in_the_state_the_conditions_and_the_metrics() {
    let server = Server::start_with(&["--metrics-streams=jobs"]);
    add_jobs(&server, 5);
    make_dead_letter(&server, "other", 2);
    make_dead_letter(&server, "mail", 5);
    rivermark(&server, "dead-letters discard jobs mail --job 2-0")
        .ends(0, "permanently deletes 1 dead letter");
    fails_only_if(&server, "groups", "state!=ok", "state=ok");
    fails_only_if(&server, "groups", "dead-letters>3", "dead-letters>4");
    fails_only_if(&server, "streams", "dead-lettered>4", "dead-lettered>5");
    fails_only_if(&server, "groups jobs", "dead-letter-age>1ms", "dead-letter-age>1h");
    fails_only_if(&server, "groups", "dead-letter-rate>=0", "dead-letter-rate>5.5");
    for (name, value) in [("stored_dead_letters", 4), ("dead_letters_total", 5), ("offered_entries_total", 5)]
    {
        server.wait_for_metric(&format!(
            r#"rivermark_group_{name}{{db="db0",stream="jobs",group="mail"}} {value}"#
        ));
    }
    let account = "5 offered = 0 acknowledged + 0 open + 5 dead-lettered + 0 discarded + 0 lost";
    assert!(rivermark(&server, "policy show jobs mail").printed().contains(account));
}

#[test]
fn the_losses_of_a_group_and_of_a_stream_fail_a_check() {
    let server = Server::start_with(&["--metrics-streams=jobs"]);
    add_jobs(&server, 5);
    server.perform("XGROUP CREATE jobs g 0\nXGROUP SETPOLICY jobs g ACKWAIT 3600000\nXREADGROUP GROUP g c COUNT 2 STREAMS jobs >");
    server.perform("XNACK jobs g FAIL IDS 2 1 2\nXTRIM jobs MAXLEN 3");
    fails_only_if(&server, "groups", "lost>1", "lost>2");
    server.perform("XGROUP DESTROY jobs g\nXGROUP CREATE jobs late $\nXCFGSET jobs RETAIN-ACKED 0 DELAY-FIELD at\nXADD jobs * at +1h");
    fails_only_if(&server, "groups", "lost>2", "state!=losing");
    server.perform("XGROUP DESTROY jobs late");
    fails_only_if(&server, "streams", "lost>2", "lost>3");
    server.wait_for_metric(r#"rivermark_stream_lost_entries_total{db="db0",stream="jobs"} 3"#);
    server.wait_for_metric(r#"rivermark_stream_delayed_entries{db="db0",stream="jobs"} 1"#);
}

#[test]
fn chosen_dead_letters_are_found_after_every_name_has_changed() {
    let server = Server::start();
    add_jobs(&server, 4);
    make_dead_letter(&server, "mail", 3);
    server.perform("RENAME jobs new\nXGROUP SETPOLICY new mail DEADLETTER later\nXNACK new mail FATAL IDS 1 4 REASON timeout");
    server.perform(
        "XADD dead * job forged dead-letter-stream new dead-letter-group mail dead-letter-id 9-0 \
         dead-letter-reason fatal dead-letter-deliveries 1 dead-letter-consumer ann",
    );
    let list = || rivermark(&server, "dead-letters list new mail").out;
    wait_until(|| list().contains("4-0  [fatal after delivery 1 to ann: timeout]  job=4\n"));
    assert_eq!(list().lines().count(), 4);
    fails_only_if(&server, "groups", "dead-letters>3", "dead-letters>4");
    rivermark(&server, "dead-letters discard new mail").ends(2, "--job, --id or --all");
    rivermark(&server, "dead-letters discard new mail --job 1,9").ends(1, "no dead letter of the job 9-0");
    assert_eq!(json_of(&server, "dead-letters redrive new mail --job 2,4"), json!({"redriven": 2}));
    assert_eq!(rivermark(&server, "dead-letters discard new mail --all").out, "discarded 2 dead letters\n");
    server.connect().check("XLEN dead", ":1");
    wait_until(|| group(&server, "new mail")["ready"] == 2);
}

#[test]
fn retention_asks_a_person_and_warns_a_script() {
    let server = Server::start();
    for stream in ["a", "b", "c"] {
        server.perform(&format!(
            "XADD {stream} 1500000000000 f v\nXADD {stream} * f v\nXGROUP CREATE {stream} g 0"
        ));
    }
    rivermark(&server, "policy set a --retain-age 6M").ends(2, "6m for minutes, or 180d for months");
    rivermark(&server, "policy set a g --ackwait 1s --deadletter off").ends(2, "`off` is ambiguous");
    let warning = "this removes 1 of 2 entries, including 1 unfinished job";
    for (arguments, keys, end, age) in [
        ("a", "\n", "nothing was changed", 0),
        ("a", "y\n", "DELAYED", 86_400),
        ("b --yes", "", "DELAYED", 86_400),
    ] {
        let mut terminal = Running::on_terminal(&format!(
            "rivermark policy set {arguments} --retain-age 1d {}",
            server.address_flag()
        ));
        terminal.until(warning);
        terminal.press(keys);
        terminal.until(end);
        assert_eq!(json_of(&server, "policy show a")["options"]["retain_age_s"], age);
    }
    rivermark(&server, "policy set c --retain-age 1d").ends(0, warning);
    assert_eq!(json_of(&server, "policy set c --full-error yes")["options"]["full_error"], true);
    assert_eq!(json_of(&server, "policy remove c")["options"]["full_error"], Value::Null);
}
