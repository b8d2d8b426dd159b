//! `cargo xtask soak` checks that memory is bounded by the data, and disk space by the data and a bounded
//! log.

mod churn;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;

use crate::measure::servers::{RIVERMARK_PORT, start_rivermark};
use crate::workspace::{build_release, remove_directory, target_directory};

#[derive(Args)]
pub struct SoakArguments {
    /// XADDs in total.
    #[arg(long, default_value_t = 5_000_000)]
    entries: u64,
    /// The exact length to which each stream is trimmed.
    #[arg(long, default_value_t = 10_000)]
    maxlen: u64,
    /// Streams the entries are spread over.
    #[arg(long, default_value_t = 4)]
    streams: u64,
    /// Instead, let connections, groups, keys, scripts and subscriptions come and go, beside an archiver and a scraper.
    #[arg(long, conflicts_with_all = ["entries", "maxlen", "streams"])]
    churn: bool,
    /// The duration of --churn. Caches are still filling in the first half hour.
    #[arg(long, default_value_t = 90, requires = "churn", value_parser = clap::value_parser!(u64).range(1..=10_080))]
    minutes: u64,
    /// The most rounds a second of --churn. A higher rate shows a slow leak sooner.
    #[arg(long, default_value_t = 10, requires = "churn", value_parser = clap::value_parser!(u32).range(1..=1000))]
    rate: u32,
    /// The program to run, instead of a new release build.
    #[arg(long)]
    binary: Option<PathBuf>,
}

const PIPELINE: u64 = 500;
/// What a node may use beyond its data: the program, buffers, the log's cache of recent entries.
const RESIDENT_MIB_MAX: u64 = 512;
/// Log segments kept for followers or for reuse, and two snapshots.
const DISK_MIB_MAX: u64 = 1024;

/// Writes small entries to a three-node cluster and watches each node's memory and disk.
///
/// # Errors
/// If a bound is exceeded or an entry is refused.
pub fn run(arguments: &SoakArguments) -> Result<()> {
    let binary = arguments.binary.clone().map_or_else(build_release, Ok)?;
    let data = target_directory().join("soak-data");
    remove_directory(&data)?;
    if arguments.churn {
        let round_interval = Duration::from_secs(1) / arguments.rate;
        return churn::run(&binary, &data, Duration::from_secs(arguments.minutes * 60), round_interval);
    }
    let cluster = start_rivermark(&binary, &data, 3, 3)?;
    let mut connection = BufReader::new(TcpStream::connect(("127.0.0.1", RIVERMARK_PORT))?);
    let mut written = 0;
    let mut reported = 0;
    let mut resident_max = 0;
    let mut disk_max = 0;
    let start = Instant::now();
    while written < arguments.entries {
        let count = PIPELINE.min(arguments.entries - written);
        write_pipeline(&mut connection, written, count, arguments)?;
        written += count;
        if written - reported >= arguments.entries / 20 || written == arguments.entries {
            reported = written;
            let resident =
                cluster.node_pids.iter().map(|pid| resident_mib(*pid)).collect::<Result<Vec<_>>>()?;
            let disk = (1..=3)
                .map(|node| disk_mib(&data.join(format!("node-{node}"))))
                .collect::<Result<Vec<_>>>()?;
            let rate = written as f64 / start.elapsed().as_secs_f64();
            println!("{written:>9} entries  {rate:>8.0}/s  resident MiB {resident:?}  disk MiB {disk:?}");
            resident_max = resident_max.max(resident.into_iter().max().unwrap_or_default());
            disk_max = disk_max.max(disk.into_iter().max().unwrap_or_default());
        }
    }
    ensure!(resident_max <= RESIDENT_MIB_MAX, "a node used {resident_max} MiB of memory");
    ensure!(disk_max <= DISK_MIB_MAX, "a node used {disk_max} MiB of disk");
    println!("bounded: at most {resident_max} MiB of memory and {disk_max} MiB of disk per node");
    Ok(())
}

fn write_pipeline(
    connection: &mut BufReader<TcpStream>,
    first: u64,
    count: u64,
    arguments: &SoakArguments,
) -> Result<()> {
    let mut request = Vec::new();
    let maxlen = arguments.maxlen.to_string();
    for number in first..first + count {
        let key = format!("soak:{}", number % arguments.streams.max(1));
        let value = number.to_string();
        let words = ["XADD", &key, "MAXLEN", "=", &maxlen, "*", "n", &value];
        request.extend_from_slice(&rivermark_resp::encode(&words));
    }
    connection.get_mut().write_all(&request)?;
    let mut line = String::new();
    for _ in 0..count {
        line.clear();
        connection.read_line(&mut line)?;
        let length: usize = match line.strip_prefix('$').map(|text| text.trim().parse()) {
            Some(Ok(length)) => length,
            _ => bail!("unexpected reply to XADD: {line:?}"),
        };
        let mut id = vec![0; length + 2];
        connection.read_exact(&mut id)?;
    }
    Ok(())
}

fn resident_mib(pid: u32) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line =
        status.lines().find(|line| line.starts_with("VmRSS:")).context("a running process has a size")?;
    Ok(line.split_whitespace().nth(1).context("the line holds a number")?.parse::<u64>()? / 1024)
}

fn disk_mib(directory: &Path) -> Result<u64> {
    let mut bytes = 0;
    let mut directories = vec![directory.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(directory)? {
            let entry = entry?;
            match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => directories.push(entry.path()),
                Ok(metadata) => bytes += metadata.len(),
                // Removed in the meantime.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(bytes / (1024 * 1024))
}
