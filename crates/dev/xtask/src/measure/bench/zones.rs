//! `cargo xtask bench --zones` counts round trips and syncs as `--hops` does, but for single commands and for handing over a job, beside the
//! minimum, Redis and JetStream.

mod jetstream;

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use comfy_table::Table;

use super::hops::{self, DELAY};
use crate::measure::launchers::Disk;
use crate::measure::resp::{Connection, command};
use crate::measure::servers::{REPLICATED_REDIS_PORT, RIVERMARK_PORT};
use crate::workspace::{remove_directory, target_directory};

const TRIES: usize = 7;
/// Lets workers block, and leaves the shard without writes for longer than a commit.
const PAUSE: Duration = Duration::from_millis(130);
/// After these, a Redis has the commands before them on two disks. WAIT alone returns at once behind a command that has blocked.
const REDIS_DURABLE: [&str; 2] = ["SET durable 1", "WAIT 1 0"];

#[derive(Clone, Copy)]
enum Exchange {
    Write(&'static str),
    Read(&'static str),
    /// From the first write until so many blocked workers have one job each.
    HandOver {
        wait: &'static str,
        add: &'static str,
        workers: usize,
    },
}

/// Each with the least that Rivermark's guarantees allow.
#[rustfmt::skip]
const USES: [(&str, &str, Exchange); 8] = [
    ("XADD", "L + S", Exchange::Write("XADD events * f v")),
    ("a script", "L + S", Exchange::Write("EVAL return(redis.call('INCR',KEYS[1])) 1 count")),
    ("XADD to a blocked XREADGROUP", "L + S",
        Exchange::HandOver { wait: "XREADGROUP GROUP g w BLOCK 0 STREAMS jobs >", add: "XADD jobs * f v", workers: 1 }),
    ("LPUSH to a blocked BLMOVE", "L + S", Exchange::HandOver { wait: "BLMOVE list taken RIGHT LEFT 0", add: "LPUSH list job", workers: 1 }),
    ("XADD to a blocked XREADGROUP with NOACK", "2 L + 2 S",
        Exchange::HandOver { wait: "XREADGROUP GROUP g w NOACK BLOCK 0 STREAMS jobs >", add: "XADD jobs * f v", workers: 1 }),
    ("16 jobs for 16 blocked BLPOPs", "2 L + 2 S", Exchange::HandOver { wait: "BLPOP list 0", add: "RPUSH list job", workers: 16 }),
    ("GET", "L", Exchange::Read("GET count")),
    ("a read-only script", "L", Exchange::Read("EVAL_RO return(redis.call('GET',KEYS[1])) 1 count")),
];

const COLUMNS: [&str; 4] = ["at the leader", "at a follower", "Redis", "JetStream"];

/// For each column, the median time of each use that it has.
type Times = [Vec<Option<Duration>>; COLUMNS.len()];

pub fn run(binary: &Path) -> Result<()> {
    let plain = measure(binary, Duration::ZERO, &Disk::Normal)?;
    let far = measure(binary, DELAY, &Disk::Normal)?;
    let slow = measure(binary, Duration::ZERO, &Disk::slow(DELAY)?)?;
    let mut table = Table::new();
    table
        .load_style(comfy_table::presets::ASCII_MARKDOWN)
        .set_header(["use", "minimum"].into_iter().chain(COLUMNS));
    for (row, (name, minimum, _)) in USES.into_iter().enumerate() {
        let cell = |column: usize| {
            let count = |delayed: &Times| {
                Some(delayed[column][row]?.saturating_sub(plain[column][row]?).div_duration_f64(DELAY))
            };
            Some(format!("{:.1} L + {:.1} S", count(&far)?, count(&slow)?))
        };
        let cells = (0..COLUMNS.len()).map(|column| cell(column).unwrap_or_default());
        table.add_row([name.to_owned(), minimum.to_owned()].into_iter().chain(cells));
    }
    println!(
        "{table}\nL is a round trip between servers, and S is a sync. The clients of Redis and JetStream are at their leaders."
    );
    Ok(())
}

fn measure(binary: &Path, round_trip: Duration, disk: &Disk) -> Result<Times> {
    let data = target_directory().join("bench-data");
    remove_directory(&data)?;
    let cluster = hops::start_rivermark(binary, &data.join("rivermark"), 1, round_trip, disk)?;
    let leader = *cluster.ports.first().context("the shard has no leader")?;
    let follower = if leader == RIVERMARK_PORT { leader + 1 } else { RIVERMARK_PORT };
    let [at_leader, at_follower] = [leader, follower].map(|port| measure_all(port, &[]));
    drop(cluster);
    let redis = hops::start_redis(&data.join("redis"), round_trip, disk)?;
    let at_redis = measure_all(REPLICATED_REDIS_PORT, &REDIS_DURABLE);
    drop(redis);
    let (publish, hand_over) = jetstream::measure(&data.join("nats"), round_trip, disk)?;
    let at_jetstream = USES.iter().map(|(name, ..)| match *name {
        "XADD" => Some(publish),
        "XADD to a blocked XREADGROUP" => Some(hand_over),
        _ => None,
    });
    Ok([at_leader?, at_follower?, at_redis?, at_jetstream.collect()])
}

/// `durable` follows each write.
fn measure_all(port: u16, durable: &[&str]) -> Result<Vec<Option<Duration>>> {
    let mut client = Connection::open(port)?;
    client.call("FLUSHALL")?;
    client.call("XGROUP CREATE jobs g $ MKSTREAM")?;
    USES.iter()
        .map(|(.., exchange)| median(|| time(&mut client, port, *exchange, durable)).map(Some))
        .collect()
}

fn time(client: &mut Connection, port: u16, exchange: Exchange, durable: &[&str]) -> Result<Duration> {
    let send = |connection: &mut Connection, lines: &[&str]| {
        connection.send(&lines.iter().flat_map(|line| command(line)).collect::<Vec<_>>())
    };
    let mut blocked = Vec::new();
    let lines = match exchange {
        Exchange::Read(line) => vec![line],
        Exchange::Write(line) => [&[line], durable].concat(),
        Exchange::HandOver { wait, add, workers } => {
            for _ in 0..workers {
                let mut worker = Connection::open(port)?;
                send(&mut worker, &[&[wait], durable].concat())?;
                blocked.push(worker);
            }
            sleep(PAUSE);
            [&vec![add; workers][..], durable].concat()
        }
    };
    let began = Instant::now();
    send(client, &lines)?;
    for worker in &mut blocked {
        worker.skip_replies(1 + durable.len())?;
    }
    let handed_over = began.elapsed();
    client.skip_replies(lines.len())?;
    Ok(if blocked.is_empty() { began.elapsed() } else { handed_over })
}

fn median(mut attempt: impl FnMut() -> Result<Duration>) -> Result<Duration> {
    let mut times = (0..TRIES).map(|_| attempt()).collect::<Result<Vec<_>>>()?;
    times.sort();
    Ok(times[TRIES / 2])
}
