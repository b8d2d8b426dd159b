//! `rivermark cluster status`, `doctor` and `health`: query a node over HTTP and print the response.

mod report;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use rivermark_cluster::archive::SILENT_MS_MAX;
use rivermark_config::Config;
use rivermark_control::health::doctor::DoctorReport;
use rivermark_control::health::status::LocalNodeInfo;
use rivermark_input::{ConnectionArguments, HttpAddress, TlsFiles};
use rivermark_inspect::status::{ClusterStatus, Finding, Health, Kind};
use rivermark_output::{say, say_err};
use serde::de::DeserializeOwned;

use crate::args::{DoctorArguments, HealthArguments, StatusArguments};
use crate::client::{Client, Endpoint};
use crate::table::{ReportFormat, Table};

/// The timeout for every request except `doctor`.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const PASSWORD_VARIABLES: [&str; 2] = ["RIVERMARK_PASSWORD", "RIVERMARK_PASSWORD_FILE"];
const READY_POLL_INTERVAL: Duration = Duration::from_millis(200);
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(60);
/// Replicas of many gigabytes take a while to read all their data.
const DOCTOR_TIMEOUT: Duration = Duration::from_secs(300);

/// Prints the status of the cluster, and returns its health.
///
/// # Errors
/// The node cannot be reached, or its response is invalid.
pub async fn status(arguments: &StatusArguments) -> anyhow::Result<Health> {
    let client = open_for_names(&arguments.connection).await?;
    let (status, text): (ClusterStatus, _) = ask(&client, "/v1/status", RESPONSE_TIMEOUT).await?;
    match arguments.format {
        ReportFormat::Json => say!("{text}"),
        ReportFormat::Table => say!("{}", report::status(&status, Table::for_stdout)),
    }
    Ok(status.health)
}

/// Runs `doctor` on a node, and returns whether the cluster is healthy.
///
/// # Errors
/// The node cannot be reached, or its response is invalid.
pub async fn doctor(
    DoctorArguments { expect_archive, status: arguments }: &DoctorArguments,
) -> anyhow::Result<bool> {
    let client = open_for_names(&arguments.connection).await?;
    let missing_archive = if *expect_archive { await_archive(&client).await? } else { None };
    let (mut report, mut text): (DoctorReport, _) = ask(&client, "/v1/doctor", DOCTOR_TIMEOUT).await?;
    if let Some(finding) = missing_archive {
        report.findings.push(finding);
        report.is_sound = false;
        text = serde_json::to_string(&report)?;
    }
    match arguments.format {
        ReportFormat::Json => say!("{text}"),
        ReportFormat::Table => say!("{}", report::doctor(&report)),
    }
    Ok(report.is_sound)
}

/// Logs in with the password in the environment, but only if the node hides names without it. That password may be meant for another
/// cluster, and must not keep the status from being shown.
async fn open_for_names(connection: &ConnectionArguments) -> anyhow::Result<Client> {
    let client = Client::open(connection, endpoint).await?;
    let has_variable =
        PASSWORD_VARIABLES.iter().any(|name| std::env::var_os(name).is_some_and(|it| !it.is_empty()));
    if client.has_login() || !has_variable || !hides_names(&client).await.unwrap_or(false) {
        return Ok(client);
    }
    let log_in = async {
        let logged_in = Client::log_in(connection, endpoint).await?;
        hides_names(&logged_in).await?;
        anyhow::Ok(logged_in)
    };
    Ok(log_in.await.unwrap_or_else(|error| {
        say_err!("rivermark: cannot log in, so names stay hidden: {error:#}");
        client
    }))
}

async fn hides_names(client: &Client) -> anyhow::Result<bool> {
    let (status, _): (ClusterStatus, _) = ask(client, "/v1/status", RESPONSE_TIMEOUT).await?;
    Ok(status.hides_names)
}

/// The cluster itself knows nothing of an archiver that has never reached it, and tolerates a minute without points.
async fn await_archive(client: &Client) -> anyhow::Result<Option<Finding>> {
    let deadline = Instant::now() + ARCHIVE_TIMEOUT;
    loop {
        let (status, _): (ClusterStatus, _) = ask(client, "/v1/status", RESPONSE_TIMEOUT).await?;
        let cause = match &status.archive {
            None => "none has connected to the cluster",
            Some(archive) if !archive.start_problem.is_empty() => &archive.start_problem,
            Some(archive) if !archive.problem.is_empty() => &archive.problem,
            Some(archive) if archive.archiver_silent_ms > SILENT_MS_MAX => "it is not running",
            Some(archive) if archive.complete_at_ms.is_none() => "its first point is not complete yet",
            Some(_) => return Ok(None),
        };
        if Instant::now() >= deadline {
            let what = format!("no archiver is storing points: {cause}");
            return Ok(Some(Finding::new(
                Kind::ArchiveMissing,
                what,
                "read the output of `rivermark backup --follow`",
            )));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// The URL that a node advertises for Redis clients.
///
/// # Errors
/// The node cannot be reached, or its response is invalid.
pub async fn client_url(connection: &ConnectionArguments) -> anyhow::Result<String> {
    let client = Client::open(connection, endpoint).await?;
    let (info, _): (LocalNodeInfo, _) = ask(&client, "/v1/node", RESPONSE_TIMEOUT).await?;
    let node = info.reachable();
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

/// Polls a node until it is ready or the timeout expires.
///
/// # Errors
/// The node cannot be reached, or is not ready. The error has its reason.
pub async fn health(arguments: &HealthArguments) -> anyhow::Result<()> {
    let client = Client::open(&arguments.connection, endpoint).await?;
    let began = Instant::now();
    let wait_max = Duration::from_secs(arguments.wait_seconds);
    let (path, state) = if arguments.serving { ("/servingz", "serving") } else { ("/readyz", "ready") };
    while let Err(error) = probe(&client, path, state).await {
        if began.elapsed() >= wait_max {
            return Err(error);
        }
        tokio::time::sleep(READY_POLL_INTERVAL).await;
    }
    say!("{state}");
    Ok(())
}

async fn probe(client: &Client, path: &str, state: &str) -> anyhow::Result<()> {
    let (code, body) = client.request(path, RESPONSE_TIMEOUT).await?;
    if !code.is_success() {
        let reason = String::from_utf8_lossy(&body);
        let reason = reason.trim_start_matches(&format!("not {state}: ")).trim_end();
        bail!("{} is not {state}: {reason}", client.address());
    }
    Ok(())
}
