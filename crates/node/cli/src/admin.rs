//! `rivermark cluster status`, `doctor` and `health`: query a node over HTTP and print the response.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use comfy_table::{Table, presets};
use rivermark_config::Config;
use rivermark_input::{ConnectionArguments, HttpAddress, TlsFiles};
use rivermark_output::human::{duration, utc};
use rivermark_output::say;
use rivermark_server::health::checks::check_health;
use rivermark_server::health::doctor::DoctorReport;
use rivermark_server::health::status::{ClusterStatus, LocalNodeInfo, RouterStatus};
use rivermark_server::health::{Finding, Health};
use serde::de::DeserializeOwned;

use crate::args::{HealthArguments, ReportFormat, StatusArguments};
use crate::client::{Client, Endpoint};

/// The timeout for every request except `doctor`.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Replicas of many gigabytes take a while to read all their data.
const DOCTOR_TIMEOUT: Duration = Duration::from_secs(300);

/// Prints the status of the cluster, and returns its health.
///
/// # Errors
/// The node cannot be reached, or its response is invalid.
pub async fn status(arguments: &StatusArguments) -> anyhow::Result<Health> {
    let client = Client::open(&arguments.connection, endpoint).await?;
    let (mut status, text): (ClusterStatus, _) = ask(&client, "/v1/status", RESPONSE_TIMEOUT).await?;
    if status.health == Health::Down && status.findings.is_empty() {
        // Nodes of earlier releases do not run health checks on their status.
        (status.health, status.findings) = check_health(&status);
    }
    match arguments.format {
        ReportFormat::Json => say!("{text}"),
        ReportFormat::Table => say!("{}", tables(&status)),
    }
    Ok(status.health)
}

/// Runs `doctor` on a node, and returns whether the cluster is healthy.
///
/// # Errors
/// The node cannot be reached, or its response is invalid.
pub async fn doctor(arguments: &StatusArguments) -> anyhow::Result<bool> {
    let client = Client::open(&arguments.connection, endpoint).await?;
    let (report, text): (DoctorReport, _) = ask(&client, "/v1/doctor", DOCTOR_TIMEOUT).await?;
    match arguments.format {
        ReportFormat::Json => say!("{text}"),
        ReportFormat::Table => say!("{}", format_doctor_report(&report)),
    }
    Ok(report.is_sound)
}

/// The URL that a node advertises for Redis clients.
///
/// # Errors
/// The node cannot be reached, or its response is invalid.
pub async fn client_url(connection: &ConnectionArguments) -> anyhow::Result<String> {
    let client = Client::open(connection, endpoint).await?;
    let (LocalNodeInfo { node, .. }, _) = ask(&client, "/v1/node", RESPONSE_TIMEOUT).await?;
    Ok(match node.resp_address.as_str() {
        "" => format!("rediss://{}", node.resp_tls_address),
        plain => format!("redis://{plain}"),
    })
}

/// Fetches JSON from a node over HTTP. Returns the value and its text.
///
/// # Errors
/// The node cannot be reached, refuses, or sends an invalid response.
pub async fn ask<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    deadline: Duration,
) -> anyhow::Result<(T, String)> {
    let (code, body) = client.request(path, deadline).await?;
    if !code.is_success() {
        bail!("{} responded with {code}: {}", client.address(), String::from_utf8_lossy(&body));
    }
    let value = serde_json::from_slice(&body).context("cannot parse the node's response")?;
    Ok((value, String::from_utf8_lossy(&body).into_owned()))
}

/// Reads how to reach a node's HTTP port from its configuration.
///
/// # Errors
/// The file is missing or invalid.
pub fn endpoint(file: &Path) -> anyhow::Result<Endpoint> {
    let config = Config::load(Some(file), &[])?;
    let parse = |address: String| address.parse::<HttpAddress>().map_err(anyhow::Error::msg);
    let address = parse(config.http_address.to_string())?;
    if !config.uses_tls() {
        return Ok(Endpoint { address, tls: None });
    }
    // The certificate is issued for the name that the node advertises.
    let advertised = parse(config.advertised().http_address)?;
    let cacert = Some(config.tls_ca_cert_file).filter(|file| !file.as_os_str().is_empty());
    let (cert, key) = (config.port == 0).then_some((config.tls_cert_file, config.tls_key_file)).unzip();
    Ok(Endpoint { address, tls: Some((advertised, TlsFiles { cacert, cert, key })) })
}

fn format_doctor_report(report: &DoctorReport) -> String {
    let mut replicas = table(["shard", "compared at", "node", "digest"]);
    for shard in &report.shards {
        for (index, replica) in shard.replicas.iter().enumerate() {
            let first = |text: String| if index == 0 { text } else { String::new() };
            replicas.add_row([
                first(shard.id.to_string()),
                first(number(shard.index)),
                replica.node.to_string(),
                replica.digest.clone().unwrap_or_else(|| replica.reason.clone()),
            ]);
        }
    }
    let verdict = if report.is_sound { "sound" } else { "not sound" };
    let mut lines = vec![replicas.to_string()];
    lines.extend(report.findings.iter().chain(&report.hints).map(format_finding));
    lines.push(verdict.to_owned());
    lines.join("\n")
}

/// Polls a node until it is ready or the timeout expires.
///
/// # Errors
/// The node cannot be reached, or is not ready. The error has its reason.
pub async fn health(arguments: &HealthArguments) -> anyhow::Result<()> {
    let client = Client::open(&arguments.connection, endpoint).await?;
    let deadline = Instant::now() + Duration::from_secs(arguments.wait_seconds);
    while let Err(error) = check_ready(&client).await {
        if Instant::now() >= deadline {
            return Err(error);
        }
        tokio::time::sleep(READY_POLL_INTERVAL).await;
    }
    say!("ready");
    Ok(())
}

async fn check_ready(client: &Client) -> anyhow::Result<()> {
    let (code, body) = client.request("/readyz", RESPONSE_TIMEOUT).await?;
    if !code.is_success() {
        let reason = String::from_utf8_lossy(&body);
        bail!("{} is not ready: {}", client.address(), reason.trim_start_matches("not ready: ").trim_end());
    }
    Ok(())
}

fn tables(status: &ClusterStatus) -> String {
    let mut lines = vec![
        format!(
            "cluster {} epoch {} {}{}",
            status.cluster_id,
            status.epoch,
            status.health.name(),
            format_age(status.for_ms)
        ),
        nodes(status).to_string(),
        shards(status).to_string(),
    ];
    lines.extend(storage(status).as_ref().map(Table::to_string));
    lines.extend(status.routers.iter().map(|router| {
        let RouterStatus { id, version, resp_address, http_address } = router;
        format!("router {id} {version}: resp {resp_address}, http {http_address}")
    }));
    let last_backup = status.last_backup_ms.map(|at| format!("{} UTC", utc(at)));
    lines.push(format!("last backup: {}", last_backup.as_deref().unwrap_or("never")));
    lines.extend(status.findings.iter().chain(&status.hints).map(format_finding));
    lines.join("\n")
}

fn format_finding(finding: &Finding) -> String {
    format!("- {}{}: {}", finding.what, format_age(finding.for_ms), finding.advice)
}

/// Empty if the state has only just begun, or was not monitored.
fn format_age(for_ms: u64) -> String {
    if for_ms < 1000 { String::new() } else { format!(", for {}", duration(for_ms)) }
}

fn nodes(status: &ClusterStatus) -> Table {
    let mut table =
        table(["node", "state", "version", "uptime s", "clients", "leads", "resp", "tls", "rpc", "http"]);
    for node in &status.nodes {
        table.add_row([
            node.id.to_string(),
            match (node.reachable, node.is_draining) {
                (false, _) => "unreachable".to_owned(),
                (true, true) => "draining".to_owned(),
                (true, false) => "up".to_owned(),
            },
            node.version.clone(),
            (node.uptime_ms / 1000).to_string(),
            node.clients.to_string(),
            join(&node.leads),
            node.resp_address.clone(),
            node.resp_tls_address.clone(),
            node.rpc_address.clone(),
            node.http_address.clone(),
        ]);
    }
    table
}

/// `None` if no node reports it, as with earlier releases.
fn storage(status: &ClusterStatus) -> Option<Table> {
    let mut table = table(["node", "entries in memory", "cache hits", "disk", "full in"]);
    for (id, storage) in status.nodes.iter().filter_map(|node| Some((node.id, node.storage?))) {
        table.add_row(Vec::from_iter([id.to_string()].into_iter().chain(storage.describe())));
    }
    (!table.is_empty()).then_some(table)
}

fn shards(status: &ClusterStatus) -> Table {
    let mut table = table([
        "shard",
        "slots",
        "node",
        "role",
        "term",
        "log",
        "committed",
        "applied",
        "snapshot",
        "log KiB",
        "lag",
    ]);
    for shard in &status.shards {
        for (index, replica) in shard.replicas.iter().enumerate() {
            let first = |text: String| if index == 0 { text } else { String::new() };
            table.add_row([
                first(if shard.id == 0 { "0 (metadata)".to_owned() } else { shard.id.to_string() }),
                first(shard.slots.clone()),
                replica.node.to_string(),
                replica.role.clone(),
                first(shard.term.to_string()),
                number(replica.last_log),
                number(replica.committed),
                number(replica.applied),
                number(replica.snapshot),
                number(replica.log_bytes.map(|bytes| bytes / 1024)),
                number(replica.lag),
            ]);
        }
    }
    table
}

fn table<const N: usize>(header: [&str; N]) -> Table {
    let mut table = Table::new();
    table.load_preset(presets::UTF8_BORDERS_ONLY).set_header(header);
    table
}

fn number(value: Option<u64>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

fn join(numbers: &[u32]) -> String {
    numbers.iter().map(u32::to_string).collect::<Vec<_>>().join(",")
}
