//! Many streams of 20 entries: the memory that each takes, and reads and writes of random ones.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::Run;
use super::broker::{Broker, Kind, in_parallel};
use super::table::{Row, size};
use super::values::mix;
use crate::measure::resp::{Connection, command, push_entry, push_xadd, xadd_head};

const STREAMS: u64 = 1_000_000;
const ENTRIES: u64 = 20;
const VALUE_BYTES: usize = 100;
const CONNECTIONS: u64 = 8;
const PIPELINE: u64 = 16;
const WINDOW: Duration = Duration::from_secs(4);

/// Memory is compared between a quarter of the streams and all of them, so that caches and buffers, which are full
/// by then, do not count. JetStream has a subject for each stream.
pub fn measure(run: &Run<'_>, broker: &Broker) -> Result<()> {
    let kind = broker.kind;
    let streams = run.scaled(match kind {
        Kind::Rivermark => STREAMS,
        Kind::Redis => STREAMS / 10,
        Kind::JetStream => STREAMS / 40,
    });
    let ids: Vec<String> = (1..=ENTRIES).map(|number| format!("{number}-0")).collect();
    let entry = |stream: u64, number: u64| {
        (ids[number as usize].as_str(), run.random.get(stream * ENTRIES + number, VALUE_BYTES))
    };
    let memory_with = |streams| {
        broker.fill("small", streams, ENTRIES, entry)?;
        broker.save()?;
        let total = broker.processes.iter().map(|process| process.memory()).sum::<Result<u64>>()?;
        anyhow::Ok(total / broker.processes.len() as u64)
    };
    let (before, after) = (memory_with(0..streams / 4)?, memory_with(streams / 4..streams)?);
    let each = size(after.saturating_sub(before) / (streams - streams / 4));
    run.table.add(Row::SmallStream, kind, format!("{each}; {} MiB in all with {streams}", after >> 20));
    if kind == Kind::JetStream {
        return Ok(());
    }

    let (reads, _) = drive(broker, streams, 1, |connection, chosen| {
        let (mut request, mut replies) = (Vec::new(), Vec::new());
        for stream in chosen {
            request.extend_from_slice(&command(&format!("XRANGE small:{stream} - +")));
            replies.extend_from_slice(format!("*{ENTRIES}\r\n").as_bytes());
            let entries = (0..ENTRIES).map(|number| entry(*stream, number));
            entries.for_each(|(id, value)| push_entry(&mut replies, id, value));
        }
        connection.send(&request)?;
        connection.expect(&replies)
    })?;
    run.table.add(Row::SmallStreamReads, kind, format!("{reads:.0}/s"));

    let written = broker.watched().bytes_written()?;
    let (writes, count) = drive(broker, streams, 2, |connection, chosen| {
        let mut request = Vec::new();
        for stream in chosen {
            push_xadd(&mut request, &xadd_head(&format!("small:{stream}")), "*", entry(*stream + 1, 0).1);
        }
        connection.send(&request)?;
        connection.skip_ids(PIPELINE)
    })?;
    let written = size((broker.watched().bytes_written()? - written) / count);
    run.table.add(Row::SmallStreamWrites, kind, format!("{writes:.0}/s, {written} written for each"));
    Ok(())
}

/// Calls `pipeline` with random streams for a while. Returns the commands per second, and their number.
fn drive(
    broker: &Broker,
    streams: u64,
    seed: u64,
    pipeline: impl Fn(&mut Connection, &[u64]) -> Result<()> + Sync,
) -> Result<(f64, u64)> {
    let start = Instant::now();
    let counts = in_parallel(CONNECTIONS, |number| {
        let mut connection = Connection::open(broker.ports[number as usize % broker.ports.len()])?;
        let (first, mut count) = (mix(seed * CONNECTIONS + number) >> 1, 0);
        while start.elapsed() < WINDOW {
            let chosen: Vec<u64> =
                (count..count + PIPELINE).map(|draw| mix(first + draw) % streams).collect();
            pipeline(&mut connection, &chosen)?;
            count += PIPELINE;
        }
        Ok(count)
    })?;
    let count: u64 = counts.iter().sum();
    Ok((count as f64 / start.elapsed().as_secs_f64(), count))
}
