//! The chaos test in containers, for the faults that need root: full disks, dropped packets, clock skew, and the container
//! engine's own networking. `rivermark chaos` is the tool for processes, and writes this program's report too.
//!
//! `cargo xtask chaos` builds the image and runs this; docs/contributing/testing.md says what it covers.
//! Start reading at [`run`].

mod clients;
mod cluster;
mod faults;
mod nemesis;
mod observation;

use std::fs;
use std::io::BufWriter;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Parser;
use rivermark_chaos::{BrokerVerdict, Leaders, Record, Report, RunSummary, poll_leaders};
use rivermark_oracle::observation::Healed;
use rivermark_oracle::{Observation, check};
use rivermark_tests::compose::SHARDS;
use rivermark_workload::{Client, Recorder, drain};
use tokio_util::sync::CancellationToken;

use crate::clients::{LocalNodes, REPLY_TIMEOUT, RunningClients, STREAMS, WORKLOAD, runtime};
use crate::cluster::{Containers, KINDS};
use crate::nemesis::Nemesis;

const NODES: u16 = 3;
/// How long clients keep running after the last repair, to show that every command gets a reply again.
const RECOVERY_PERIOD: Duration = Duration::from_secs(5);
/// Commands may still arrive this long after their client has given up.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// Injects faults into a cluster under load, and checks what its clients saw.
#[derive(Parser)]
struct Arguments {
    /// Minutes during which faults are injected.
    #[arg(long)]
    minutes: f64,
    /// Determines the faults and operations; random by default.
    #[arg(long)]
    seed: Option<u64>,
    /// Output directory. The history, the report and the nodes' logs go to a subdirectory named after the seed.
    #[arg(long)]
    out: PathBuf,
    /// The image of the Compose cluster.
    #[arg(long)]
    image: String,
}

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    let faults_for = Duration::try_from_secs_f64(arguments.minutes * 60.0).context("--minutes")?;
    let seed = arguments.seed.unwrap_or_else(|| u64::from(rand::random::<u32>()));
    let directory = arguments.out.join(seed.to_string());
    // Files from an earlier run with this seed could be mistaken for this run's.
    if directory.exists() {
        fs::remove_dir_all(&directory)?;
    }
    fs::create_dir_all(&directory)?;
    println!("seed {seed}, {NODES} nodes, {SHARDS} shards, {:.0} s of faults", faults_for.as_secs_f64());
    let report = run(&arguments, seed, faults_for, &directory)?;
    fs::write(directory.join("report.json"), serde_json::to_string_pretty(&report)?)?;
    fs::write(directory.join("report.html"), report.html()?)?;
    println!("{report}Report: {}", directory.join("report.html").display());
    Ok(if report.has_passed() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Records who leads each shard, until `stop` is cancelled.
fn watch_leaders(
    addresses: Vec<String>,
    recorder: Arc<Recorder>,
    stop: CancellationToken,
) -> JoinHandle<Result<Vec<Leaders>>> {
    std::thread::spawn(move || {
        let mut leaders = Vec::new();
        runtime()?.block_on(stop.run_until_cancelled(poll_leaders(
            &addresses,
            || recorder.now_ns(),
            &mut leaders,
        )));
        Ok(leaders)
    })
}

fn run(arguments: &Arguments, seed: u64, faults_for: Duration, directory: &Path) -> Result<Report> {
    let mut cluster = Containers::start(&arguments.image, directory)?;
    let recorder = Arc::new(Recorder::create(&directory.join("exchanges.txt"))?);
    let ports = cluster.ports();
    let runtime = runtime()?;
    let mut operator = Client::new(Arc::clone(&recorder), Rc::new(LocalNodes(ports.clone())), 0);
    runtime.block_on(WORKLOAD.prepare(&mut operator))?;
    let stop = CancellationToken::new();
    let watcher = watch_leaders(cluster.http_addresses(), Arc::clone(&recorder), stop.clone());
    let clients = RunningClients::start(Arc::clone(&recorder), LocalNodes(ports.clone()), seed)?;
    let mut nemesis = Nemesis::new(seed, NODES, KINDS);
    let mut findings = Vec::new();
    let deadline = Instant::now() + faults_for;
    // The harness panics if a node does not recover. That is a finding, and the history is still checked.
    let ended = catch_unwind(AssertUnwindSafe(|| nemesis.run(&mut cluster, &recorder, deadline)));
    let has_recovered = matches!(ended, Ok(Ok(())));
    let healed_ns = nemesis.faults().last().map_or(0, |fault| fault.healed_ns);
    match ended {
        Ok(Ok(())) => sleep(RECOVERY_PERIOD),
        Ok(Err(error)) => findings.push(format!("a fault could not be injected or healed: {error:#}")),
        Err(_) => findings.push("a node or the cluster did not recover after a fault".to_owned()),
    }
    if !clients.finish() {
        findings.push("a client panicked".to_owned());
    }
    stop.cancel();
    let leaders = watcher.join().expect("polling does not panic")?;
    let ended_ns = recorder.now_ns();
    let mut observation = None;
    if has_recovered {
        let (end, found) = runtime.block_on(read_final_state(&ports, &mut operator, healed_ns));
        observation = end;
        findings.extend(found);
        findings.extend(differing_replicas(&cluster));
    }
    cluster.save_logs(directory)?;
    drop(cluster);
    recorder.flush()?;
    let history = recorder.operations();
    history.write(BufWriter::new(fs::File::create(directory.join("history.jsonl"))?))?;
    if let Some(observation) = &observation {
        serde_json::to_writer(
            BufWriter::new(fs::File::create(directory.join("observation.json"))?),
            observation,
        )?;
    }
    println!("checking {} events", history.events.len());
    let oracle = check(&history, observation.as_ref())?;
    // The workload is made for the oracle, so a check that it cannot finish needs investigating.
    findings.extend(oracle.undecided.clone());
    let records: Vec<Record> = history.calls()?.into_iter().map(Record::from).collect();
    let summary = RunSummary {
        command: format!("cargo xtask chaos --minutes {} --seed {seed}", arguments.minutes),
        seed,
        nodes: NODES,
        ended_ns,
        has_program: false,
        faults: nemesis.faults(),
        leaders: &leaders,
        notes: Vec::new(),
    };
    let verdict =
        BrokerVerdict { oracle, problems: findings, not_checked: Vec::new(), queues: None, values: 0 };
    Ok(Report::new(summary, &records.iter().collect::<Vec<_>>(), verdict))
}

/// Replicas that applied the same log must hold the same state. Returns a finding if they do not.
fn differing_replicas(cluster: &Containers) -> Option<String> {
    match cluster.doctor() {
        Some(report) if report["replicas_differ"] == false => None,
        Some(report) => Some(format!("replicas differ: {report}")),
        None => Some("no node could compare the replicas".to_owned()),
    }
}

/// Drains the groups and reads the final state. Also returns any findings.
async fn read_final_state(
    ports: &[u16],
    operator: &mut Client,
    at_ns: u64,
) -> (Option<Observation>, Vec<String>) {
    sleep(SETTLE_TIME);
    // The operator's connection is from before the faults.
    operator.drop_connection();
    let mut findings = Vec::new();
    for key in STREAMS {
        findings.extend(drain(operator, key).await.err().map(|error| format!("{error:#}")));
    }
    if !findings.is_empty() {
        return (None, findings);
    }
    let budget_ns = u64::try_from(REPLY_TIMEOUT.as_nanos()).expect("seconds");
    match observation::observe(ports) {
        Ok((mut observation, differences)) => {
            observation.healed = Some(Healed { at_ns, budget_ns });
            (Some(observation), differences)
        }
        Err(error) => (None, vec![format!("cannot read the final state: {error:#}")]),
    }
}
