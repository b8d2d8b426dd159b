//! `cargo xtask bench --hops` counts the round trips between servers (L) and the syncs (S) that one client waits for in a row.
//!
//! Each use is timed three times: as it is, with a delay in each round trip, and with a delay in each sync. The growth of its latency,
//! divided by the delay, is the count.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use comfy_table::Table;

use super::delay::start_proxy;
use super::report::Window;
use crate::measure::launchers::Disk;
use crate::measure::leaders::{HTTP_PORT_OFFSET, client_ports};
use crate::measure::resp::Connection;
use crate::measure::servers::{
    REPLICATED_REDIS_PORT, RIVERMARK_PORT, Server, start_replicated_redis, wait_until,
};
use crate::tools::NEWEST_REDIS;
use crate::workspace::{remove_directory, target_directory};

/// Far longer than the work for an operation, and far shorter than an election timeout.
pub(super) const DELAY: Duration = Duration::from_millis(10);
const NODES: u16 = 3;
const RPC_PORT_OFFSET: u16 = 10_000;

/// Each workload with its shape and its number of streams.
const USES: [(&str, &str, &str); 13] = [
    ("write", "1x1", "1"),
    ("workers", "1x1", "1"),
    ("feed", "1x1", "1"),
    ("activity", "1x1", "1"),
    ("stages", "1x1", "1"),
    ("expiring", "1x6", "30"),
    ("mixed", "1x6", "1"),
    ("transactions", "1x6", "1"),
    ("ack-and-read", "1x1", "1"),
    ("request-reply", "1x1", "1"),
    ("request-reply-ack", "1x1", "1"),
    ("list-queue", "8x1", "1"),
    ("script-queue", "1x1", "1"),
];

/// Each column with its number of shards, or `None` for Redis.
const LAYOUTS: [(&str, Option<u16>); 3] = [
    ("Redis, at its primary", None),
    ("one shard, at its leader", Some(1)),
    ("three shards, mean of the nodes", Some(3)),
];

/// Running servers, and the port and the `--target` of each place where the client is measured.
pub(super) struct Site {
    _servers: Vec<Server>,
    pub ports: Vec<u16>,
    targets: Vec<String>,
}

pub fn run(binary: &Path, generator: &Path) -> Result<()> {
    let data = target_directory().join("bench-data");
    let mut rows = USES.map(|(name, shape, _)| vec![format!("{name} {shape}")]);
    for (title, shards) in LAYOUTS {
        eprintln!("measuring {title}");
        let measure = |round_trip: Duration, disk: Disk| -> Result<Vec<f64>> {
            remove_directory(&data)?;
            let site = match shards {
                None => start_redis(&data, round_trip, &disk)?,
                Some(shards) => start_rivermark(binary, &data, shards, round_trip, &disk)?,
            };
            USES.into_iter().map(|row| latency_in_delays(generator, &site, row)).collect()
        };
        let plain = measure(Duration::ZERO, Disk::Normal)?;
        let far = measure(DELAY, Disk::Normal)?;
        let slow = measure(Duration::ZERO, Disk::slow(DELAY)?)?;
        for (index, row) in rows.iter_mut().enumerate() {
            let count = |delayed: &[f64]| (delayed[index] - plain[index]).max(0.0);
            row.push(format!("{:.1} L + {:.1} S", count(&far), count(&slow)));
        }
    }
    let mut table = Table::new();
    table.load_style(comfy_table::presets::ASCII_MARKDOWN);
    table.set_header(["use"].into_iter().chain(LAYOUTS.map(|(title, _)| title))).add_rows(rows);
    println!(
        "{table}\nL is a round trip between servers, and S is a sync. The client's own round trips are not counted."
    );
    Ok(())
}

/// The median latency, as a multiple of [`DELAY`], averaged over the site's targets.
fn latency_in_delays(
    generator: &Path,
    site: &Site,
    (workload, shape, streams): (&str, &str, &str),
) -> Result<f64> {
    let mut total = Duration::ZERO;
    for target in &site.targets {
        let output = Command::new(generator)
            .args([
                "bench",
                "--target",
                target,
                "--workload",
                workload,
                "--shape",
                shape,
                "--streams",
                streams,
            ])
            .args(["--fill", "2000", "--seconds", "1", "--warm-up-seconds", "0", "--rounds", "1", "--json"])
            .output()?;
        let window: Window = serde_json::from_slice(&output.stdout)
            .with_context(|| format!("{workload}: {}", String::from_utf8_lossy(&output.stderr)))?;
        total += Duration::from_micros(window.p50_us);
    }
    Ok(total.div_duration_f64(DELAY) / site.targets.len() as f64)
}

pub(super) fn start_redis(data: &Path, round_trip: Duration, disk: &Disk) -> Result<Site> {
    let program = NEWEST_REDIS.find()?;
    let port = REPLICATED_REDIS_PORT;
    let servers =
        start_replicated_redis(|| disk.command(&program), data, port, start_proxy(port, round_trip)?)?;
    Ok(Site { _servers: servers, ports: vec![port], targets: vec![format!("redis=127.0.0.1:{port}?wait=1")] })
}

/// Each node advertises the address of a proxy, which `rivermark dev` cannot do.
pub(super) fn start_rivermark(
    binary: &Path,
    data: &Path,
    shards: u16,
    round_trip: Duration,
    disk: &Disk,
) -> Result<Site> {
    std::fs::create_dir_all(data)?;
    let mut settings = Vec::new();
    let mut initial_nodes = String::new();
    for (id, port) in (1..=NODES).zip(RIVERMARK_PORT..) {
        let rpc = port + RPC_PORT_OFFSET;
        let http = port + HTTP_PORT_OFFSET;
        let proxy = start_proxy(rpc, round_trip)?;
        settings.push(format!(
            "node-id = {id}\nport = {port}\nshards = {shards}\nrpc-address = '127.0.0.1:{rpc}'\n\
             advertise-rpc-address = '127.0.0.1:{proxy}'\nhttp-address = '127.0.0.1:{http}'\n"
        ));
        initial_nodes += &format!(
            "[[initial-nodes]]\nid = {id}\nresp-address = '127.0.0.1:{port}'\nrpc-address = '127.0.0.1:{proxy}'\n\
             http-address = '127.0.0.1:{http}'\n"
        );
    }
    let mut servers = Vec::new();
    for (id, own) in (1..).zip(settings) {
        let directory = data.join(format!("node-{id}"));
        let config = directory.with_extension("toml");
        std::fs::write(&config, own + &initial_nodes)?;
        servers.push(Server::spawn(
            disk.command(binary).args(["server", "--config"]).arg(config).arg("--data-dir").arg(directory),
        )?);
    }
    let ports = client_ports(binary, RIVERMARK_PORT, NODES, shards)?;
    let serves = |port: &u16| Connection::open(*port).and_then(|mut node| node.call("DBSIZE")).is_ok();
    wait_until("timed out waiting for the nodes to serve", || ports.iter().all(serves))?;
    Ok(Site {
        _servers: servers,
        targets: ports.iter().map(|port| format!("rivermark=127.0.0.1:{port}")).collect(),
        ports,
    })
}
