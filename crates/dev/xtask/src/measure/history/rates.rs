//! The rates of two builds with their default settings, in alternating windows, because the machine's speed drifts.
//!
//! `rivermark bench` measures the group. XADD is sent from here, because the values of that command are one
//! repeated letter, which takes no time to compress.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::Run;
use super::broker::{Kind, in_parallel};
use super::table::Row;
use super::values::Values;
use crate::measure::resp::Connection;
use crate::measure::servers::{RIVERMARK_PORT, start_cluster_at};

/// The first port of the build under test, and of the baseline.
const PORTS: [u16; 2] = [RIVERMARK_PORT, RIVERMARK_PORT + 10];
const CONNECTIONS: u64 = 50;
const STREAMS: u64 = 16;
/// As in `rivermark bench`.
const MAXLEN: &str = "100000";
const VALUE_BYTES: usize = 100;
/// Commands that each connection prepares, and then repeats.
const PREPARED: u64 = 640;
const ROUNDS: usize = 5;
/// Includes the time for the other cluster to finish its snapshots.
const WARM_UP: Duration = Duration::from_millis(500);
const WINDOW: Duration = Duration::from_millis(1500);

pub fn measure(run: &Run<'_>, binary: &Path, baseline: &Path) -> Result<()> {
    let start = |program: &Path, port: u16| {
        let mut dev = Command::new(program);
        dev.arg("dev");
        start_cluster_at(port, dev, &run.data.join(format!("rates-{port}")), 3, 3)
    };
    let _clusters = (start(binary, PORTS[0])?, start(baseline, PORTS[1])?);
    run.table.add(Row::TailGroup, Kind::Rivermark, compare("16x16", group_rates(binary)?));
    for (row, values) in [(Row::RandomRates, &run.random), (Row::JsonRates, &run.json)] {
        for pipeline in [1, 32] {
            let requests: Vec<_> = (0..CONNECTIONS).map(|number| prepare(values, number, pipeline)).collect();
            let mut rates = [Vec::new(), Vec::new()];
            for round in 0..ROUNDS {
                for build in [round % 2, 1 - round % 2] {
                    rates[build].push(xadd_rate(PORTS[build], &requests, pipeline)?);
                }
            }
            run.table.add(row, Kind::Rivermark, compare(&format!("{CONNECTIONS}x{pipeline}"), rates));
        }
    }
    Ok(())
}

/// The median of the rounds' ratios and their range, and the median rate of the build under test.
fn compare(shape: &str, [mut own, baseline]: [Vec<f64>; 2]) -> String {
    let mut ratios: Vec<f64> = own.iter().zip(&baseline).map(|(own, baseline)| own / baseline).collect();
    ratios.sort_by(f64::total_cmp);
    own.sort_by(f64::total_cmp);
    let [lowest, median, highest] = [0, ROUNDS / 2, ROUNDS - 1].map(|round| ratios[round]);
    format!("{shape}: {median:.2} ({lowest:.2} to {highest:.2}), {:.0}/s", own[ROUNDS / 2])
}

/// The pipelines of one connection.
fn prepare(values: &Values, connection: u64, pipeline: u64) -> Vec<Vec<u8>> {
    let request = |first: u64| {
        let mut bytes = Vec::new();
        for number in first..first + pipeline {
            let key = format!("rate:{}", (connection + number) % STREAMS);
            let mut words =
                ["XADD", key.as_str(), "MAXLEN", "~", MAXLEN, "*", "f"].map(str::as_bytes).to_vec();
            words.push(values.get(connection * PREPARED + number, VALUE_BYTES));
            bytes.extend_from_slice(&rivermark_resp::encode(&words));
        }
        bytes
    };
    (0..PREPARED).step_by(pipeline as usize).map(request).collect()
}

fn xadd_rate(port: u16, requests: &[Vec<Vec<u8>>], pipeline: u64) -> Result<f64> {
    let start = Instant::now() + WARM_UP;
    let counts = in_parallel(CONNECTIONS, |number| {
        let (mut connection, mut count) = (Connection::open(port + (number % 3) as u16)?, 0);
        for request in requests[number as usize].iter().cycle() {
            connection.send(request)?;
            connection.skip_ids(pipeline)?;
            match Instant::now() {
                now if now >= start + WINDOW => break,
                now if now >= start => count += pipeline,
                _ => {}
            }
        }
        Ok(count)
    })?;
    Ok(counts.iter().sum::<u64>() as f64 / WINDOW.as_secs_f64())
}

fn group_rates(binary: &Path) -> Result<[Vec<f64>; 2]> {
    let mut bench = Command::new(binary);
    bench.args(["bench", "--json", "--workload", "group", "--shape", "16x16", "--seconds", "1"]);
    for port in PORTS {
        let addresses = [0, 1, 2].map(|node| format!("127.0.0.1:{}", port + node));
        bench.args(["--target", &format!("{port}={}", addresses.join(","))]);
    }
    let output = bench.args(["--rounds", &ROUNDS.to_string()]).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut rates = [Vec::new(), Vec::new()];
    for (number, line) in String::from_utf8(output.stdout)?.lines().enumerate() {
        let found: serde_json::Value = serde_json::from_str(line)?;
        ensure!(found["errors"] == 0, "{found}");
        rates[number % 2].push(found["ops_per_second"].as_f64().context("a measurement has a rate")?);
    }
    ensure!(rates.iter().all(|rates| rates.len() == ROUNDS), "`rivermark bench` left out a round");
    Ok(rates)
}
