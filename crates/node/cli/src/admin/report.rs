//! The text of `cluster status` and `doctor`.

use rivermark_control::health::doctor::DoctorReport;
use rivermark_inspect::status::{ClusterStatus, Finding, HIDDEN, NodeStatus, ShardStatus, describe_left};
use rivermark_output::human::{bytes, count, duration, utc};

use crate::table::{Table, or_unknown};

const HIDDEN_NAMES: &str = "Some names of keys, channels or users are hidden. To see them, log in as a user who may: give --user, \
    and the password in RIVERMARK_PASSWORD or with --password-file. A wrong password counts as none.";

/// The verdict and the advice come first, and the details of replication last.
pub(super) fn status(status: &ClusterStatus, render: fn(&Table) -> String) -> String {
    let up = status.nodes.iter().filter(|node| node.reachable).count();
    let health = status.health.name();
    let age = age(status.for_ms);
    let mut verdict =
        vec![format!("The cluster is {health}{age}. Nodes up: {up} of {}.", status.nodes.len())];
    verdict.extend(findings(status.findings.iter().chain(&status.hints), status.hides_names));
    if let Some(goal) = &status.goal {
        verdict.push(format!("Goal: {}; {}.", goal.description, describe_left(goal)));
        verdict.extend(goal.blockers.iter().map(|blocker| format!("- {blocker}")));
        verdict.extend(status.migrations.iter().map(|migration| format!("- {migration}")));
    }
    let last_backup = status.last_backup_ms.map_or("never".to_owned(), |at| format!("{} UTC", utc(at)));
    let tables = [nodes(status), storage(status), addresses(status), routers(status), shards(status)];
    let mut sections = vec![verdict.join("\n")];
    sections.extend(tables.iter().filter(|table| !table.is_empty()).map(render));
    let id = &status.cluster_id;
    let epoch = status.epoch;
    let shards = status.slot_owners();
    let version =
        status.cluster_version.map(|version| format!("cluster version: {version}\n")).unwrap_or_default();
    let mut facts = vec![format!("cluster {id}, epoch {epoch}\n{version}stream shards: {shards}")];
    if status.replication > 0 {
        facts.push(format!("replication: {}", status.replication));
    }
    facts.push(format!("last backup: {last_backup}"));
    facts.extend(status.archive.as_ref().map(|archive| format!("archive: {archive}")));
    facts.extend(status.recoveries.iter().map(ToString::to_string));
    sections.push(facts.join("\n"));
    sections.join("\n\n")
}

/// Scripts may test the last line. The table is never shortened, because its last column may hold a sentence.
pub(super) fn doctor(report: &DoctorReport) -> String {
    let rows = report.shards.iter().flat_map(|shard| {
        shard.replicas.iter().map(|replica| {
            let digest = replica.digest.clone().unwrap_or_else(|| replica.reason.clone());
            [shard.id.to_string(), or_unknown(shard.index.map(count)), replica.node.to_string(), digest]
        })
    });
    let mut lines = vec![Table::new(["SHARD", "COMPARED AT", "NODE", "DIGEST"], 4, rows).to_string()];
    lines.push(String::new());
    lines.extend(findings(report.findings.iter().chain(&report.hints), report.hides_names));
    let credentials = report.credential_hints();
    if report.is_sound && !credentials.is_empty() {
        lines.push(format!(
            "The replicas of each shard have the same data, but the credentials need attention: {}.",
            credentials.join(", ")
        ));
    } else if report.is_sound {
        lines.push(
            "No check has found a problem, and the replicas of each shard have the same data.".to_owned(),
        );
    }
    lines.push(if report.is_sound { "sound" } else { "not sound" }.to_owned());
    lines.join("\n")
}

/// The text of a status has names only in these lines.
fn findings<'a>(all: impl Iterator<Item = &'a Finding>, hides_names: bool) -> Vec<String> {
    let mut lines: Vec<String> = all.map(finding).collect();
    if hides_names && lines.iter().any(|line| line.contains(HIDDEN)) {
        lines.push(HIDDEN_NAMES.to_owned());
    }
    lines
}

fn finding(finding: &Finding) -> String {
    format!("- {}{}: {}", finding.what, age(finding.for_ms), finding.advice)
}

/// Empty if the state has only just begun, or was not monitored.
fn age(for_ms: u64) -> String {
    if for_ms < 1000 { String::new() } else { format!(" (for {})", duration(for_ms)) }
}

fn nodes(status: &ClusterStatus) -> Table {
    let cells = |node: &NodeStatus| {
        let state = match (node.reachable, node.is_draining) {
            (false, _) if node.is_dead => "dead",
            (false, _) => "unreachable",
            (true, true) => "draining",
            (true, false) => "up",
        };
        let leads: Vec<String> = node.leads.iter().map(u32::to_string).collect();
        let if_known = |cell| or_unknown(node.reachable.then_some(cell));
        [
            node.id.to_string(),
            state.to_owned(),
            if_known(node.version.clone()),
            or_unknown((!leads.is_empty()).then(|| leads.join(","))),
            if_known(duration(node.uptime_ms)),
            if_known(count(node.clients)),
        ]
    };
    let header = ["NODE", "STATE", "VERSION", "LEADS SHARDS", "UPTIME", "CLIENTS"];
    Table::new(header, 4, status.nodes.iter().map(cells))
}

/// A node that has not answered has no row.
fn storage(status: &ClusterStatus) -> Table {
    let rows = status.nodes.iter().filter_map(|node| {
        let [memory, hits, disk, full_in] = rivermark_console::describe_storage(&node.storage?)
            .map(|cell| or_unknown((cell != "-").then_some(cell)));
        Some([node.id.to_string(), memory, hits, disk, full_in])
    });
    Table::new(["NODE", "ENTRIES IN MEMORY", "CACHE HITS", "DISK", "FULL IN"], 1, rows)
}

fn addresses(status: &ClusterStatus) -> Table {
    let rows = status.nodes.iter().map(|node| {
        [
            &node.id.to_string(),
            &node.resp_address,
            &node.resp_tls_address,
            &node.http_address,
            &node.rpc_address,
            &node.zone,
        ]
        .map(String::clone)
    });
    Table::new(["NODE", "RESP", "TLS", "HTTP", "RPC", "ZONE"], 6, rows).without_empty_columns()
}

fn routers(status: &ClusterStatus) -> Table {
    let rows = status.routers.iter().map(|router| {
        [&router.id.to_string(), &router.version, &router.resp_address, &router.http_address]
            .map(String::clone)
    });
    Table::new(["ROUTER", "VERSION", "RESP", "HTTP"], 4, rows)
}

fn shards(status: &ClusterStatus) -> Table {
    let header = [
        "SHARD",
        "SLOTS",
        "NODE",
        "ROLE",
        "LAG",
        "TERM",
        "LOG",
        "COMMITTED",
        "APPLIED",
        "SNAPSHOT",
        "LOG SIZE",
    ];
    Table::new(header, 4, status.shards.iter().flat_map(replicas))
}

fn replicas(shard: &ShardStatus) -> impl Iterator<Item = [String; 11]> {
    let number = |value: Option<u64>| or_unknown(value.map(count));
    shard.replicas.iter().chain(&shard.outgoing).enumerate().map(move |(index, replica)| {
        let first = |text: String| if index == 0 { text } else { String::new() };
        [
            first(shard.id.to_string()),
            first(match shard.id {
                0 => "metadata".to_owned(),
                _ if !shard.state.is_active() => shard.state.name().to_owned(),
                _ => shard.slots.clone(),
            }),
            replica.node.to_string(),
            if index < shard.replicas.len() {
                replica.role.clone()
            } else {
                format!("{}, outgoing", replica.role)
            },
            number(replica.lag),
            first(count(shard.term)),
            number(replica.last_log),
            number(replica.committed),
            number(replica.applied),
            number(replica.snapshot),
            or_unknown(replica.log_bytes.map(bytes)),
        ]
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_status_begins_with_its_verdict_and_advice() {
        let node = |id: u64, reachable: bool| {
            json!({
                "id": id, "resp_address": format!("n{id}:6379"), "rpc_address": format!("n{id}:16379"),
                "http_address": format!("n{id}:8379"), "reachable": reachable, "version": "0.3.0",
                "uptime_ms": 600_000, "clients": 1200, "leads": if reachable { vec![0] } else { vec![] },
            })
        };
        let cluster = json!({
            "cluster_id": "c0ffee", "epoch": 3, "cluster_version": 8, "healthy": false, "health": "degraded", "for_ms": 5000,
            "findings": [{"what": "node 2 is unreachable", "advice": "start it", "for_ms": 4000}],
            "hints": [{"what": "there is no secret", "advice": "set one"}],
            "nodes": [node(1, true), node(2, false)], "replication": 2,
            "recoveries": [{"shard": 0, "node": 1, "at_ms": 60_000, "last_log": 900, "entries_known_lost": 2}],
            "shards": [{"id": 0, "slots": "", "leader": 1, "term": 2, "replicas": [
                {"node": 1, "role": "leader", "last_log": 1500, "committed": 1500, "applied": 1500, "lag": 0},
                {"node": 2, "role": "unreachable"},
            ]}],
        });
        let expected = "\
The cluster is degraded (for 5 s). Nodes up: 1 of 2.
- node 2 is unreachable (for 4 s): start it
- there is no secret: set one

NODE  STATE        VERSION  LEADS SHARDS  UPTIME  CLIENTS
1     up           0.3.0    0             10 min    1,200
2     unreachable  –        –                  –        –

NODE  RESP     HTTP     RPC
1     n1:6379  n1:8379  n1:16379
2     n2:6379  n2:8379  n2:16379

SHARD  SLOTS     NODE  ROLE         LAG  TERM    LOG  COMMITTED  APPLIED  SNAPSHOT  LOG SIZE
0      metadata  1     leader         0     2  1,500      1,500    1,500         –         –
                 2     unreachable    –            –          –        –         –         –

cluster c0ffee, epoch 3
cluster version: 8
stream shards: 0
replication: 2
last backup: never
shard 0 was recovered from node 1 at 1970-01-01 00:01:00 UTC: at least 2 log entries after entry 900 are lost";
        assert_eq!(status(&serde_json::from_value(cluster).unwrap(), Table::to_string), expected);
    }
}
