//! `cargo xtask soak --churn` checks that memory levels off while clients and their data come and go, and the live data stays constant.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::measure::process::Process;
use crate::measure::resp::{Connection, command};
use crate::measure::servers::{Server, wait_until};

/// Apart from the benchmark's ports, so that both can run.
const PORT: u16 = 1_579;
const HTTP_PORT: u16 = PORT + 2000;
const RPC_PORT: u16 = PORT + 10_000;
const NODES: u16 = 3;
/// The log must be purged many times before the run ends.
const SETTINGS: &str = "shards = 3\nsnapshot-log-mib = 2\nio-threads = 1\n";
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
const SAMPLES_PER_LINE: usize = 36;
/// The keys of a round share one of so many hash tags, so that a round takes few commits.
const TAGS: u64 = 8;
const EXPIRING_KEYS_PER_ROUND: u64 = 30;
/// What a process may gain from the third quarter of the run to the last. The allocator alone makes it vary by a few MiB.
const GROWTH_PERCENT_MAX: u64 = 3;
/// What any process may gain. The archiver has about 8 MiB, and its samples differ by 2.
const GROWTH_KIB_TOLERATED: u64 = 1024;
/// A run in which more rounds fail has not put its load on the cluster.
const FAILED_PERCENT_MAX: u64 = 1;

pub(super) fn run(binary: &Path, data: &Path, duration: Duration, round_interval: Duration) -> Result<()> {
    let nodes = start_nodes(binary, data)?;
    let mut follow = Command::new(binary);
    follow
        .args(["backup", "--address", &format!("127.0.0.1:{HTTP_PORT}"), "--follow"])
        .arg(data.join("archive"));
    let archiver = Server::spawn(&mut follow)?;
    let processes: Vec<Process> =
        nodes.iter().chain([&archiver]).map(|server| Process(server.pid())).collect();
    for tag in 0..TAGS {
        Connection::open(PORT)?.call(&format!("XGROUP CREATE {{{tag}}}events lasting $ MKSTREAM"))?;
    }
    let mut samples: Vec<Vec<u64>> = Vec::new();
    let (mut rounds, mut failed) = (0, 0);
    let began = Instant::now();
    while began.elapsed() < duration {
        // Rounds that a stall has delayed are not made up for, because the load must not exceed its rate.
        let next_round_at = Instant::now() + round_interval;
        if let Err(error) = round(rounds) {
            eprintln!("round {rounds} has failed: {error:#}");
            failed += 1;
        }
        rounds += 1;
        if began.elapsed() >= SAMPLE_INTERVAL * samples.len() as u32 {
            (0..NODES).try_for_each(|node| scrape(HTTP_PORT + node))?;
            let sample = processes.iter().map(|process| process.private_kib()).collect::<Result<Vec<_>>>()?;
            if samples.len().is_multiple_of(SAMPLES_PER_LINE) {
                let mib: Vec<u64> = sample.iter().map(|kib| kib / 1024).collect();
                println!(
                    "minute {:>3}  {rounds:>7} rounds  MiB of the nodes and the archiver {mib:?}",
                    began.elapsed().as_secs() / 60
                );
            }
            samples.push(sample);
        }
        sleep(next_round_at.saturating_duration_since(Instant::now()));
    }
    ensure!(failed * 100 <= rounds * FAILED_PERCENT_MAX, "{failed} of {rounds} rounds have failed");
    let mut growing = Vec::new();
    for (index, name) in ["node 1", "node 2", "node 3", "the archiver"].into_iter().enumerate() {
        let (middle, end) = middle_and_end(&samples.iter().map(|sample| sample[index]).collect::<Vec<_>>());
        println!(
            "{name}: {:.1} MiB in the third quarter of the run, and {:.1} MiB in the last",
            middle as f64 / 1024.0,
            end as f64 / 1024.0
        );
        if has_grown(middle, end) {
            growing.push(name);
        }
    }
    ensure!(growing.is_empty(), "the memory of {} has not levelled off", growing.join(", "));
    println!("memory has levelled off, in {rounds} rounds of which {failed} have failed");
    Ok(())
}

/// `rivermark dev` cannot pass [`SETTINGS`] to its nodes.
fn start_nodes(binary: &Path, data: &Path) -> Result<Vec<Server>> {
    std::fs::create_dir_all(data)?;
    let addresses = |node: u16| {
        format!(
            "rpc-address = '127.0.0.1:{}'\nhttp-address = '127.0.0.1:{}'\n",
            RPC_PORT + node,
            HTTP_PORT + node
        )
    };
    let initial_node = |node: u16| {
        format!(
            "[[initial-nodes]]\nid = {}\nresp-address = '127.0.0.1:{}'\n{}",
            node + 1,
            PORT + node,
            addresses(node)
        )
    };
    let initial_nodes: String = (0..NODES).map(initial_node).collect();
    let mut servers = Vec::new();
    for node in 0..NODES {
        let directory = data.join(format!("node-{}", node + 1));
        let config = directory.with_extension("toml");
        let own = format!("node-id = {}\nport = {}\n{}", node + 1, PORT + node, addresses(node));
        std::fs::write(&config, own + SETTINGS + &initial_nodes)?;
        let mut server = Command::new(binary);
        servers.push(Server::spawn(
            server.args(["server", "--config"]).arg(config).arg("--data-dir").arg(directory),
        )?);
    }
    let serves = |node| Connection::open(PORT + node).and_then(|mut client| client.call("DBSIZE")).is_ok();
    wait_until("timed out waiting for the nodes to serve", || (0..NODES).all(serves))?;
    Ok(servers)
}

/// Three new connections use new names for everything, and leave without cleaning up what the server must clean up.
fn round(number: u64) -> Result<()> {
    let open = |offset: u64| Connection::open(PORT + ((number + offset) % u64::from(NODES)) as u16);
    let tag = format!("{{{}}}", number % TAGS);
    let mut subscriber = open(1)?;
    run_all(
        &mut subscriber,
        &[format!("SUBSCRIBE channel:{number}"), format!("PSUBSCRIBE channel:{number}:*")],
    )?;
    let mut blocked = open(2)?;
    blocked.send(&command(&if number.is_multiple_of(2) {
        format!("BLPOP {tag}never:{number} 0")
    } else {
        format!("XREAD BLOCK 0 STREAMS {tag}never:{number} $")
    }))?;
    let mut lines = vec![
        format!("CLIENT SETNAME client-{number}"),
        format!("XGROUP CREATE {tag}events group-{number} $"),
        format!("XADD {tag}events MAXLEN 100 * number {number}"),
        format!("XREADGROUP GROUP group-{number} consumer COUNT 10 STREAMS {tag}events >"),
        format!("XREADGROUP GROUP lasting consumer-{number} COUNT 10 STREAMS {tag}events >"),
        format!("XGROUP DESTROY {tag}events group-{number}"),
        format!("XADD {tag}stream:{number} IDMP producer-{number} {number} * number {number}"),
        format!("PEXPIRE {tag}stream:{number} 2000"),
        format!("HSETEX {tag}hash PX 2000 FIELDS 1 field-{number} {number}"),
        format!("RPUSH {tag}reply:{number} {number}"),
        format!("LPOP {tag}reply:{number}"),
    ];
    lines.extend(
        (0..EXPIRING_KEYS_PER_ROUND).map(|key| format!("SET {tag}key:{number}:{key} {number} PX 2000")),
    );
    lines.extend([
        format!("XGROUP DELCONSUMER {tag}events lasting consumer-{number}"),
        format!("EVAL return(redis.call('SET',KEYS[1],{number})) 1 {tag}last"),
        format!("EVAL_RO return(redis.call('GET',KEYS[1])) 1 {tag}last"),
        format!("PUBLISH channel:{number} {number}"),
    ]);
    run_all(&mut open(0)?, &lines)
}

fn run_all(connection: &mut Connection, lines: &[String]) -> Result<()> {
    connection.send(&lines.iter().flat_map(|line| command(line)).collect::<Vec<_>>())?;
    connection.skip_replies(lines.len())
}

fn scrape(port: u16) -> Result<()> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    ensure!(response.contains("rivermark_build_info"), "port {port} has not answered a scrape");
    Ok(())
}

/// The medians of the third and of the last quarter, so that a snapshot that is being written does not count.
///
/// Under this load, sled fills and frees a buffer of 8 MiB every 15 to 20 minutes. The median of a shorter time would depend on
/// where in that cycle it falls.
fn middle_and_end(samples: &[u64]) -> (u64, u64) {
    let median_of_quarter = |quarter: usize| {
        let mut part = samples[samples.len() * quarter / 4..samples.len() * (quarter + 1) / 4].to_vec();
        part.sort_unstable();
        part.get(part.len() / 2).copied().unwrap_or_default()
    };
    (median_of_quarter(2), median_of_quarter(3))
}

fn has_grown(middle_kib: u64, end_kib: u64) -> bool {
    end_kib > middle_kib + (middle_kib * GROWTH_PERCENT_MAX / 100).max(GROWTH_KIB_TOLERATED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_process_may_gain_three_percent_and_a_small_one_a_mebibyte() {
        assert!(!has_grown(80_000, 82_400));
        assert!(has_grown(80_000, 82_401));
        assert!(!has_grown(8_000, 9_024));
        assert!(has_grown(8_000, 9_025));
    }

    #[test]
    fn steady_growth_shows_but_early_growth_and_spikes_do_not() {
        assert_eq!(middle_and_end(&Vec::from_iter(0..60)), (37, 52));
        let levelled = (0..60).map(|at| if at == 57 { 900 } else { at.min(25) });
        assert_eq!(middle_and_end(&Vec::from_iter(levelled)), (25, 25));
    }

    #[test]
    fn a_cycle_of_twenty_minutes_is_no_growth_but_a_leak_beside_it_is() {
        let grows = |first_minute: u64, leak_kib: u64| {
            let kib = |minute: u64| 76_000 + (first_minute + minute) % 20 * 8192 / 20 + minute * leak_kib;
            let (middle, end) = middle_and_end(&Vec::from_iter((0..90).map(kib)));
            has_grown(middle, end)
        };
        for first_minute in 0..20 {
            assert!(!grows(first_minute, 0), "{first_minute}");
            assert!(grows(first_minute, 300), "{first_minute}");
        }
    }
}
