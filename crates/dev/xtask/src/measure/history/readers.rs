//! A group reads and acks a stream from its beginning, while a neighbour writes to the same shard.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};

use super::Run;
use super::broker::{Broker, HISTORY_MEMORY, Kind};
use super::table::{Row, size};
use crate::measure::process::evict;
use crate::measure::resp::{Connection, command, push_entry};

const PREFIX: &str = "{replay}";
const KEY: &str = "{replay}:0";
const BATCHES: u64 = 1_000;
/// Entries in each XREADGROUP.
const COUNT: u64 = 1_000;
const VALUE_BYTES: usize = 100;
const NEIGHBOUR_PAUSE: Duration = Duration::from_millis(2);
/// After a load, nodes delete log segments. That stalls syncs on some disks, and is no cost of reading.
const CLEANUP_TIME: Duration = Duration::from_secs(20);

/// The result of reading the whole stream once.
pub struct Reading {
    entries_per_second: f64,
    neighbour_wait_max: Duration,
    /// By the first node. It shows how cold the history was.
    bytes_read_from_disk: u64,
    /// For each batch: the request that reads and acks it, and the replies.
    exchanges: Vec<(Vec<u8>, Vec<u8>)>,
}

fn id(number: u64) -> String {
    format!("{}-0", number + 1)
}

pub fn write_history(run: &Run<'_>, broker: &Broker) -> Result<()> {
    let ids: Vec<String> = (0..run.scaled(BATCHES) * COUNT).map(id).collect();
    broker.fill(PREFIX, 0..1, ids.len() as u64, |_, number| {
        (&ids[number as usize], run.random.get(number, VALUE_BYTES))
    })
}

/// Reads the history after dropping it from the caches of the nodes and of the kernel.
pub fn read_cold(run: &Run<'_>, broker: &Broker) -> Result<Reading> {
    let exchanges: Vec<_> = (0..run.scaled(BATCHES)).map(|batch| exchange(run, batch)).collect();
    broker.wait_until_settled()?;
    std::thread::sleep(CLEANUP_TIME);
    if broker.kind == Kind::Rivermark {
        // The cache resists scans, so later writes may not have displaced the history.
        broker.call_all("CONFIG SET history-memory 16mb")?;
        broker.call_all(&format!("CONFIG SET history-memory {HISTORY_MEMORY}"))?;
    }
    evict(&broker.directory)?;
    let before = broker.processes[0].bytes_read_from_disk()?;
    let (entries_per_second, neighbour_wait_max) = read(broker, &exchanges)?;
    let bytes_read_from_disk = broker.processes[0].bytes_read_from_disk()? - before;
    Ok(Reading { entries_per_second, neighbour_wait_max, bytes_read_from_disk, exchanges })
}

/// Reads the history again with a cache that holds all of it, and reports both readings.
pub fn compare_with_memory(run: &Run<'_>, broker: &Broker, cold: &Reading) -> Result<()> {
    let ms = |wait: Duration| wait.as_secs_f64() * 1000.0;
    let (cold_rate, cold_wait) = (cold.entries_per_second, ms(cold.neighbour_wait_max));
    let (rates, waits) = if broker.kind == Kind::Rivermark {
        broker.call_all("CONFIG SET history-memory 1gb")?;
        read(broker, &cold.exchanges)?;
        let (rate, wait) = read(broker, &cold.exchanges)?;
        (
            format!(
                "{:.2}: {cold_rate:.0} against {rate:.0} entries/s, {} read from disk",
                cold_rate / rate,
                size(cold.bytes_read_from_disk)
            ),
            format!("{:+.0} ms: {cold_wait:.0} against {:.0} ms", cold_wait - ms(wait), ms(wait)),
        )
    } else {
        (format!("{cold_rate:.0} entries/s, from memory"), format!("{cold_wait:.0} ms"))
    };
    run.table.add(Row::ColdGroup, broker.kind, rates);
    run.table.add(Row::Neighbour, broker.kind, waits);
    Ok(())
}

fn exchange(run: &Run<'_>, batch: u64) -> (Vec<u8>, Vec<u8>) {
    let read = command(&format!("XREADGROUP GROUP g c COUNT {COUNT} STREAMS {KEY} >"));
    let mut ack = format!("XACK {KEY} g");
    let mut reply = format!("*1\r\n*2\r\n${}\r\n{KEY}\r\n*{COUNT}\r\n", KEY.len()).into_bytes();
    for number in batch * COUNT..(batch + 1) * COUNT {
        let id = id(number);
        ack.extend([" ", id.as_str()]);
        push_entry(&mut reply, &id, run.random.get(number, VALUE_BYTES));
    }
    reply.extend_from_slice(format!(":{COUNT}\r\n").as_bytes());
    ([read, command(&ack)].concat(), reply)
}

/// Returns the entries read per second, and the neighbour's longest wait.
fn read(broker: &Broker, exchanges: &[(Vec<u8>, Vec<u8>)]) -> Result<(f64, Duration)> {
    let (mut reader, neighbour) = (broker.connect()?, broker.connect()?);
    reader.call(&format!("XGROUP CREATE {KEY} g 0"))?;
    let is_over = AtomicBool::new(false);
    let result = std::thread::scope(|scope| {
        let neighbour = scope.spawn(|| longest_wait(neighbour, &is_over));
        let start = Instant::now();
        let result = exchanges.iter().try_for_each(|(request, reply)| {
            reader.send(request)?;
            reader.expect(reply)
        });
        let rate = (exchanges.len() as u64 * COUNT) as f64 / start.elapsed().as_secs_f64();
        is_over.store(true, Ordering::Relaxed);
        let wait = neighbour.join().map_err(|_| anyhow!("the neighbour panicked"))?;
        result.and(wait).map(|wait| (rate, wait))
    })?;
    reader.call(&format!("XGROUP DESTROY {KEY} g"))?;
    Ok(result)
}

fn longest_wait(mut connection: Connection, is_over: &AtomicBool) -> Result<Duration> {
    let mut longest = Duration::ZERO;
    while !is_over.load(Ordering::Relaxed) {
        let start = Instant::now();
        connection.call(&format!("XADD {PREFIX}:neighbour MAXLEN 10 * f v"))?;
        longest = longest.max(start.elapsed());
        std::thread::sleep(NEIGHBOUR_PAUSE);
    }
    Ok(longest)
}
