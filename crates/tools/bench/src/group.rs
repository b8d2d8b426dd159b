//! Measures a consumer group from end to end: writers send XADD, and as many workers send XREADGROUP and
//! XACK.
//!
//! Writers pause while the workers are far behind, so the result is the rate that the whole path can carry.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use rivermark_resp::encode;
use tokio::task::JoinSet;

use crate::arguments::{BenchArguments, Shape, Target};
use crate::connection::Connection;
use crate::measurement::{Measurement, Part, Window};
use crate::placement::Placement;
use crate::prepare::{Backlog, GROUP, make_group};
use crate::reply::entries;
use crate::timestamped::{Writer, timestamp_us};

const COUNT: &str = "100";
const BLOCK_MS: &str = "100";
/// Writers pause while this many entries, in all streams together, are written and not acked.
const BACKLOG_MAX: u64 = 20_000;
const PAUSE: Duration = Duration::from_millis(1);

/// State shared by the writers and workers of one measurement.
struct Shared {
    window: Window,
    /// Timestamps are relative to this time.
    epoch: Instant,
    written: AtomicU64,
    acked: AtomicU64,
}

/// Measures entries acked per second, and the time from just before an entry's XADD to its delivery.
pub async fn measure(target: &Target, shape: Shape, arguments: &BenchArguments) -> Result<Measurement> {
    make_group(target, arguments, Backlog::Skipped).await?;
    let shared = Arc::new(Shared {
        window: Window::begin(arguments),
        epoch: Instant::now(),
        written: AtomicU64::new(0),
        acked: AtomicU64::new(0),
    });
    let placement = Placement::of(target, arguments).await?;
    let mut tasks = JoinSet::new();
    for number in 0..shape.connections {
        let key = placement.key(number, 0).to_owned();
        let writer = Writer::new(&key, target, shape, arguments);
        let address = target.address(number).to_owned();
        let writer_shared = Arc::clone(&shared);
        tasks.spawn(async move { write(&writer, &address, &writer_shared).await });
        let target = target.clone();
        let shared = Arc::clone(&shared);
        tasks.spawn(async move { work(number, &key, &target, &shared).await });
    }
    Measurement::of_all(shared.window, tasks).await
}

async fn write(writer: &Writer, address: &str, shared: &Shared) -> Result<Part> {
    let mut connection = Connection::open(address).await?;
    let mut part = Part::default();
    while !shared.window.is_over() {
        let backlog =
            shared.written.load(Ordering::Relaxed).saturating_sub(shared.acked.load(Ordering::Relaxed));
        if backlog >= BACKLOG_MAX {
            tokio::time::sleep(PAUSE).await;
            continue;
        }
        part.errors += writer.write(&mut connection, shared.epoch.elapsed()).await?;
        shared.written.fetch_add(writer.pipeline as u64, Ordering::Relaxed);
    }
    Ok(part)
}

async fn work(number: usize, key: &str, target: &Target, shared: &Shared) -> Result<Part> {
    let mut connection = Connection::open(target.address(number)).await?;
    let mut part = Part::default();
    let consumer = number.to_string();
    let wait = target.wait();
    let read =
        ["XREADGROUP", "GROUP", GROUP, &consumer, "COUNT", COUNT, "BLOCK", BLOCK_MS, "STREAMS", key, ">"];
    while !shared.window.is_over() {
        let reply = connection.call(&read).await?;
        let delivered_us = shared.epoch.elapsed().as_micros() as u64;
        let entries = entries(&reply);
        if entries.is_empty() {
            continue;
        }
        let mut ack = vec!["XACK", key, GROUP];
        let mut timestamps = Vec::new();
        for [id, _, value] in entries {
            ack.push(std::str::from_utf8(id)?);
            timestamps.push(timestamp_us(value)?);
        }
        let errors = connection.write(encode(&ack), 1, &wait).await?;
        shared.acked.fetch_add(timestamps.len() as u64, Ordering::Relaxed);
        let now = Instant::now();
        if shared.window.contains(now, now) {
            part.operations += timestamps.len() as u64;
            part.errors += errors;
            for timestamp in timestamps {
                part.latencies_us.push(delivered_us.saturating_sub(timestamp));
            }
        }
    }
    Ok(part)
}
