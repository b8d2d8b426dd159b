//! A worker whose results meet FULL, and whose WATCH meets a lock that comes and goes. It is alone on its keys, so it knows every
//! reply and the state behind it. A round ends without a verdict at the first error that a fault explains.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rivermark_tests::Reply;
use rivermark_workload::{Connection, Nodes};
use tokio::time::sleep;

use super::hash_tag;
use crate::clients::SimulatedNodes;
use crate::cluster::ClusterSpec;

const ROUND_PAUSE: Duration = Duration::from_millis(500);
const FAULTS: [&str; 6] = ["CLUSTERDOWN", "TRYAGAIN", "TIMEOUT", "LOADING", "OOM", "ERR entries"];
/// Pipelines, each with how its last reply begins. `@j` are the jobs, and `@r` the results, which have room for two.
const SCRIPT: [(&str, &str); 21] = [
    ("XGROUP CREATE @j g 0 MKSTREAM; XADD @j 1 n 1; XADD @j 2 n 2; XADD @j 3 n 3", "3-0"),
    ("XREADGROUP GROUP g c STREAMS @j >; XGROUP CREATE @r g 0 MKSTREAM; XCFGSET @r FULL-ERROR 1", "OK"),
    ("MULTI; XACK @j g 1; XADD @r MAXLEN 2 1 n 1; EXEC", "1"),
    ("MULTI; XACK @j g 2; XADD @r MAXLEN 2 2 n 2; XADD @r MAXLEN 2 3 n 3; EXEC", "FULL"),
    ("XLEN @r", "1"),
    ("XADD @r MAXLEN 2 2 n 2; XACK @j g 2", "1"),
    ("MULTI; XADD @r MAXLEN 2 3 n 3; SET @j:done 1; XACK @j g 3; EXEC", "FULL"),
    ("EXISTS @j:done", "0"),
    ("XADD @r MAXLEN 2 3 n 3; XACK @j g 3", "TRYAGAIN"),
    ("PERSIST @r; XADD @r MAXLEN 2 3 n 3; XACKDEL @j g IDS 1 3", "TRYAGAIN"),
    ("XADD @r MAXLEN ~ 0 3 n 3; XLEN @r; XACK @j g 3", "TRYAGAIN"),
    ("MULTI; XADD @r MAXLEN 2 3 n 3; EXEC; XACK @j g 3", "TRYAGAIN"),
    ("XADD @r MAXLEN 2 3 n 3; MULTI; XACK @j g 3; EXEC", "TRYAGAIN"),
    ("XADD @r MAXLEN 2 3 n 3; XLEN @r", "2"),
    ("XPENDING @j g", "1"),
    ("XREADGROUP GROUP g c STREAMS @r >; XADD @r MAXLEN 2 3 n 3; XACK @r g 1 2", "2"),
    ("MULTI; XACK @j g 3; XADD @r MAXLEN 2 3 n 3; EXEC", "1"),
    ("WATCH @j:lock; SET @j:lock 1; DEL @j:lock", "1"),
    ("MULTI; SET @j:done 1; EXEC", "null"),
    ("WATCH @j:lock; MULTI; SET @j:done 1; EXEC", "OK"),
    ("DEL @j:done; DEL @j; DEL @r", "1"),
];

/// Returns what it found while faults were injected.
pub async fn run(spec: ClusterSpec, is_over: impl Fn() -> bool) -> Vec<String> {
    let mut findings = Vec::new();
    for number in (2..).take_while(|_| !is_over()) {
        findings.extend(round(spec, number).await.ok().flatten());
        sleep(ROUND_PAUSE).await;
    }
    findings
}

/// Runs the rounds in the repaired cluster, where no round may fail: on one shard, and on two.
pub async fn check(spec: ClusterSpec) -> Result<Option<String>> {
    Ok(round(spec, 0).await?.or(round(spec, 1).await?))
}

async fn round(spec: ClusterSpec, number: u32) -> Result<Option<String>> {
    let mut connection = SimulatedNodes(spec.nodes)
        .connect_any(number.into())
        .await
        .context("no node is up")?
        // This client expects TRYAGAIN also without faults.
        .observed_by(|_| {});
    let key =
        |tag: u32, name| format!("{}refusals-{number}-{name}", hash_tag(tag % spec.tags(), spec.tags()));
    let jobs = key(number / 2, "jobs");
    let results = key(number.div_ceil(2), "results");
    for (lines, expected) in SCRIPT {
        let lines = lines.replace("@j", &jobs).replace("@r", &results);
        let last = last_reply(&mut connection, &lines).await?;
        if last.split(' ').next() != Some(expected) {
            ensure!(!is_fault(&last), "{lines}: {last}");
            return Ok(Some(format!("`{lines}` ended with {last} instead of {expected}")));
        }
    }
    Ok(None)
}

async fn last_reply(connection: &mut Connection, lines: &str) -> Result<String> {
    connection.send((lines.replace("; ", "\r\n") + "\r\n").as_bytes()).await?;
    for _ in lines.matches(';') {
        let reply = first_item(&connection.reply().await?);
        ensure!(!is_fault(&reply), "{lines}: {reply}");
    }
    Ok(first_item(&connection.reply().await?))
}

fn is_fault(reply: &str) -> bool {
    FAULTS.iter().any(|code| reply.starts_with(code))
}

fn first_item(reply: &Reply) -> String {
    match reply {
        Reply::Array(items) if let Some(first) = items.first() => first_item(first),
        Reply::Integer(number) => number.to_string(),
        Reply::Error(error) => error.clone(),
        other => other.text().unwrap_or_else(|| "null".to_owned()),
    }
}
