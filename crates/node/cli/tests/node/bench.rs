//! `rivermark bench`.

use serde_json::Value;

use crate::process::Server;
use crate::shell::run;

/// Each workload, with a command that only it sends so often, and how many of those an operation takes at least.
const WORKLOADS: [(&str, &str, f64); 16] = [
    ("write", "xadd", 1.0),
    ("group", "xack", 0.01),
    ("range", "xrevrange", 0.01),
    ("delivery", "xadd", 1.0),
    ("activity", "xtrim", 1.0),
    ("feed", "xrevrange", 1.0),
    ("expiring", "expire", 1.0),
    ("workers", "xack", 1.0),
    ("stages", "exec", 1.0),
    ("request-reply", "xreadgroup", 2.0),
    ("mixed", "xlen", 1.0),
    ("transactions", "exec", 1.0),
    ("ack-and-read", "xack", 1.0),
    ("chat", "xread", 0.001),
    ("replay", "xrange", 0.001),
    ("large", "xadd", 1.0),
];

#[test]
fn every_workload_sends_the_commands_that_it_counts() {
    let server = Server::start();
    let calls = |command: &str| {
        let (_, metrics) = server.get("/metrics");
        let series = format!("rivermark_commands_total{{command=\"{command}\"}} ");
        metrics.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok()).unwrap_or(0.0)
    };
    let size = "--shape 2x1 --streams 2 --fill 30 --rounds 1 --seconds 1 --warm-up-seconds 0";
    for (workload, command, each) in WORKLOADS {
        let before = calls(command);
        let target = format!("--target a=127.0.0.1:{}", server.port);
        let output = run(&format!("rivermark bench --json --workload {workload} {size} {target}"));
        assert!(
            output.code == 0 && output.err.lines().all(|line| line.contains("not optimised")),
            "{output:#?}"
        );
        let line: Value = serde_json::from_str(&output.out).expect("one object");
        assert_eq!((line["workload"].as_str(), line["errors"].as_u64()), (Some(workload), Some(0)), "{line}");
        let operations = line["operations"].as_f64().expect("a number");
        let sent = calls(command) - before;
        assert!(operations > 0.0 && sent >= operations * each, "{sent} of {command} for {line}");
    }
}
