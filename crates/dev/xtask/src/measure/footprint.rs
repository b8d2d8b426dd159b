//! `cargo xtask footprint` measures what a cluster uses: CPU time when idle, memory for the entries it
//! holds, and disk writes for the entries it receives.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use crate::measure::servers::{
    REDIS_PORT, RIVERMARK_PORT, info, rivermark_target, start_redis, start_rivermark, xadds,
};
use crate::tools::REDIS;
use crate::workspace::{build_release, remove_directory, target_directory};

#[derive(Args)]
pub struct FootprintArguments {
    /// Take only these measurements.
    #[arg(value_enum)]
    only: Vec<Footprint>,
    /// Measure this binary instead of building one.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Entries held while memory is measured.
    #[arg(long, default_value_t = 10_000_000)]
    entries: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Footprint {
    /// CPU time of three idle nodes, with 3 and with 64 shards.
    Idle,
    /// Memory of a node whose entries have one field of 100 bytes, compared with redis-server.
    Memory,
    /// Bytes written to disk for each byte of payload, with XADD at 50x32.
    Disk,
}

const NODES: u16 = 3;
const PAYLOAD_BYTES: u64 = 100;
/// Time for leadership to settle.
const SETTLE_TIME: Duration = Duration::from_secs(20);
const IDLE_DURATION: Duration = Duration::from_secs(60);
/// Time until the log reuses segments rather than creating them.
const DISK_WARM_UP_SECONDS: u32 = 180;
/// About as long as the interval between two purges of the log.
const DISK_SECONDS: u32 = 120;
/// The unit in which the kernel counts a disk's writes, whatever the disk's own sector size
/// (Documentation/block/stat.rst).
const SECTOR_BYTES: u64 = 512;

/// Builds the server, takes each measurement on new data, and prints a line for it.
pub fn run(arguments: &FootprintArguments) -> Result<()> {
    let binary = arguments.binary.clone().map_or_else(build_release, Ok)?;
    let is_wanted = |what| arguments.only.is_empty() || arguments.only.contains(&what);
    let data = target_directory().join("footprint-data");
    if is_wanted(Footprint::Idle) {
        for shards in [3, 64] {
            let share = idle(&binary, &data, shards)?;
            println!("idle, {NODES} nodes, {shards} shards: {:.1} % of a core", share * 100.0);
        }
    }
    if is_wanted(Footprint::Memory) {
        let (rivermark, redis) = memory(&binary, &data, arguments.entries)?;
        let mib = |bytes: u64| bytes / (1024 * 1024);
        println!(
            "memory, {} entries of {PAYLOAD_BYTES} bytes: {} MiB per node, {} MiB redis-server: {:.2} times",
            arguments.entries,
            mib(rivermark),
            mib(redis),
            rivermark as f64 / redis as f64
        );
    }
    if is_wanted(Footprint::Disk) {
        println!("disk, 50x32: {:.2} bytes written per byte of payload and replica", disk(&binary, &data)?);
    }
    remove_directory(&data)
}

/// The share of a core that all nodes use together.
fn idle(binary: &Path, data: &Path, shards: u16) -> Result<f64> {
    remove_directory(data)?;
    let _cluster = start_rivermark(binary, data, NODES, shards)?;
    std::thread::sleep(SETTLE_TIME);
    let used = || -> Result<f64> {
        let mut seconds = 0.0;
        for port in node_ports() {
            let reply = info(port, "cpu")?;
            seconds += number::<f64>(&reply, "used_cpu_sys")? + number::<f64>(&reply, "used_cpu_user")?;
        }
        Ok(seconds)
    };
    let (before, start) = (used()?, Instant::now());
    std::thread::sleep(IDLE_DURATION);
    Ok((used()? - before) / start.elapsed().as_secs_f64())
}

/// Resident bytes of the largest node, and of a redis-server with the same entries.
fn memory(binary: &Path, data: &Path, entries: u64) -> Result<(u64, u64)> {
    REDIS.find()?;
    let fill = ["--streams", "1", "--maxlen", "100000000", "--fill", &entries.to_string()];
    let resident = |port| number::<u64>(&info(port, "memory")?, "used_memory_rss");
    remove_directory(data)?;
    let redis = {
        let _server = start_redis(data, REDIS_PORT)?;
        load(binary, &format!("redis=127.0.0.1:{REDIS_PORT}"), "1x1", 1, &fill)?;
        resident(REDIS_PORT)?
    };
    remove_directory(data)?;
    let _cluster = start_rivermark(binary, data, NODES, 3)?;
    load(binary, &rivermark_target(NODES), "1x1", 1, &fill)?;
    let nodes: Vec<u64> = node_ports().map(resident).collect::<Result<_>>()?;
    Ok((nodes.into_iter().max().context("there are nodes")?, redis))
}

/// Bytes written for each replica and byte of payload. They are counted on the disk that holds the data, so
/// other programs' writes to that disk are included.
fn disk(binary: &Path, data: &Path) -> Result<f64> {
    remove_directory(data)?;
    let _cluster = start_rivermark(binary, data, NODES, 3)?;
    load(binary, &rivermark_target(NODES), "50x32", DISK_WARM_UP_SECONDS, &[])?;
    let counters = || -> Result<(u64, u64)> {
        rustix::fs::sync();
        let entries = node_ports().map(xadds).sum::<Result<u64>>()?;
        Ok((sectors_written(data)? * SECTOR_BYTES, entries * PAYLOAD_BYTES))
    };
    let (written_before, payload_before) = counters()?;
    load(binary, &rivermark_target(NODES), "50x32", DISK_SECONDS, &[])?;
    let (written, payload) = counters()?;
    let payload = (payload - payload_before) * u64::from(NODES);
    Ok((written - written_before) as f64 / payload as f64)
}

fn load(binary: &Path, target: &str, shape: &str, seconds: u32, more: &[&str]) -> Result<()> {
    let output = Command::new(binary)
        .args(["bench", "--json", "--rounds", "1", "--warm-up-seconds", "0", "--target", target])
        .args(["--shape", shape, "--seconds", &seconds.to_string()])
        .args(["--payload-bytes", &PAYLOAD_BYTES.to_string()])
        .args(more)
        .output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

fn node_ports() -> impl Iterator<Item = u16> {
    RIVERMARK_PORT..RIVERMARK_PORT + NODES
}

/// The value of a field in the text of an INFO reply.
fn number<T: std::str::FromStr>(reply: &str, name: &str) -> Result<T> {
    let line = reply.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    line.and_then(|value| value.trim().parse().ok()).with_context(|| format!("INFO has no {name}"))
}

/// The seventh field of the disk's statistics (Documentation/block/stat.rst).
fn sectors_written(directory: &Path) -> Result<u64> {
    let device = std::fs::metadata(directory)?.dev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let file = format!("/sys/dev/block/{major}:{minor}/stat");
    let statistics = std::fs::read_to_string(&file)
        .with_context(|| format!("cannot read {file}: is the data on a disk?"))?;
    Ok(statistics.split_whitespace().nth(6).context("a disk's statistics have seven fields")?.parse()?)
}
