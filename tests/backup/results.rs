//! `--json` of the commands that copy data or change a cluster: docs/reference/results.md.

use std::process::Command;

use rivermark_tests::Cluster;
use rivermark_tests::cluster::binary;
use serde_json::{Value, json};

use crate::backup::operator::{Operator, send};
use crate::import::client::Client;
use crate::import::program::import;

const MANUAL: &str = include_str!("../../docs/reference/results.md");

/// Checks what holds for every result.
#[track_caller]
fn result_of(command: &mut Command, code: i32) -> Value {
    let output = command.arg("--json").output().expect("the binary runs");
    let text = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{text}");
    let result: Value = serde_json::from_slice(&output.stdout).expect("standard output has only the result");
    assert_eq!(result["ok"], code == 0);
    assert!(result["error"].as_str().is_none_or(|error| text.contains(error)), "{result}");
    for field in result.as_object().expect("an object").keys() {
        assert!(MANUAL.contains(&format!("`{field}`")), "{field} is not in the manual");
    }
    result
}

fn fill(cluster: &Cluster) {
    send(
        cluster,
        "XADD orders 1 f v \n XADD orders 2 f v \n XGROUP CREATE orders billing 0 \n RPUSH jobs a b c",
    );
}

#[test]
fn backups_and_restores_report_what_they_have_done_even_if_they_fail() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    let run = |line: &str, code| result_of(&mut operator.command(&cluster, line), code);
    fill(&cluster);
    let totals = json!({"values": 1, "streams": 1, "entries": 2, "groups": 1, "consumers": 0, "pending": 0});
    let backup = run("backup file", 0);
    assert_eq!((&backup["totals"], &backup["is_complete"]), (&totals, &json!(true)));
    assert_eq!(backup["bytes"], operator.path("file").metadata().expect("a file").len());
    let verified = run("backup --verify file", 0);
    assert_eq!((&verified["totals"], &verified["time_ms"]), (&totals, &backup["time_ms"]));
    for (line, cause) in [
        ("backup file", "exists"),
        ("backup -", "standard output"),
        ("backup --follow archive", "never ends"),
    ] {
        assert!(run(line, 1)["error"].as_str().is_some_and(|error| error.contains(cause)), "{line}");
    }

    send(&cluster, "DEL orders");
    let partial = run("restore file --match * --into=", 1);
    assert_eq!((&partial["totals"]["entries"], &partial["skipped"]), (&json!(2), &json!(1)));
    send(&cluster, "FLUSHALL \n RPUSH jobs d");
    let merged = run("restore file --merge", 1);
    assert_eq!((&merged["totals"]["streams"], &merged["left_out"]), (&json!(1), &json!(1)));
    assert_eq!(run("restore file --merge --join", 0)["joined"], json!({"keys": 1, "members": 3}));
}

#[test]
fn changes_of_a_cluster_report_their_steps_or_the_new_status() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    let run = |line: &str, code| result_of(&mut operator.command(&cluster, line), code);
    let active = |result: &Value| {
        let shards = result["status"]["shards"].as_array().expect("a list");
        shards.iter().filter(|shard| shard["id"] != 0).count()
    };
    let planned = run("cluster reshard 2 --dry-run", 0);
    assert!(planned["steps"][0].as_str().is_some_and(|step| step.contains("shard 2")), "{planned}");
    assert_eq!((active(&planned), active(&run("cluster reshard 2", 0))), (1, 2));
    assert!(run("cluster drain 7", 1)["error"].is_string());
}

#[test]
fn imports_and_promotions_report_their_verdicts() {
    let (source, target, standby) = (Cluster::start(1, 1), Cluster::start(1, 1), Cluster::start(1, 1));
    let operator = Operator::new();
    let copy = |options: &[&str], code| {
        let mut command = Command::new(binary());
        command
            .current_dir(operator.path(""))
            .args(["import", &format!("redis://127.0.0.1:{}", source.port(0))]);
        result_of(command.args(["--to", &format!("127.0.0.1:{}", target.port(0))]).args(options), code)
    };
    fill(&source);
    let planned = copy(&["--dry-run"], 1);
    assert_eq!((&planned["verdict"], &planned["totals"]["entries"]), (&json!(null), &json!(2)));
    assert_eq!(copy(&[], 1)["gaps"][0]["kind"], "values");
    let copied = copy(&["--streams-only"], 0);
    assert_eq!((&copied["verdict"], &copied["totals"]["entries"]), (&json!("equal"), &json!(2)));
    assert_eq!(copied["may_have_different_jobs"], true, "the list was left behind");
    send(&source, "XADD orders 3 f v");
    let checked = copy(&["--streams-only", "--check"], 1);
    assert_eq!((&checked["verdict"], &checked["different"]), (&json!("different"), &json!(1)));
    assert_eq!(copy(&["--values"], 0)["may_have_different_jobs"], false);
    send(&source, "RPUSH later job");
    assert_eq!(copy(&["--values", "--check"], 1)["may_have_different_jobs"], true);
    let refused = copy(&["--standby"], 1);
    assert!(refused["error"].is_string() && refused["verdict"].is_null(), "{refused}");

    assert!(result_of(&mut operator.command(&standby, "promote"), 2)["error"].is_string());
    let mut follower = import(&Client::open(source.port(0)), &Client::open(standby.port(0)), "--standby");
    follower.prints("The copy is complete");
    let promoted = result_of(&mut operator.command(&standby, "promote"), 0);
    assert!(promoted["complete_at_ms"].is_u64() && promoted["is_one_instant"] == true, "{promoted}");
}
