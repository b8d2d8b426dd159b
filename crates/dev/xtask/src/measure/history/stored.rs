//! The measurements that share one broker, while it is filled with history.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::broker::{Broker, Kind};
use super::table::{Row, size};
use super::{Part, Run, readers};
use crate::measure::process::disk_bytes;
use crate::measure::resp::Connection;

pub const PARTS: [Part; 6] =
    [Part::Json, Part::Memory, Part::Restart, Part::Follower, Part::Cold, Part::Delete];

const STORED_BYTES: u64 = 10_000_000_000;
const MISSED_BYTES: u64 = 200_000_000;
const JSON_EVENTS: u64 = 600_000;
/// One value fills a block. So the load is quick, and has as many blocks as one of small values.
const VALUE_BYTES: u64 = 4_000;
const STREAMS: u64 = 12;
/// A node checks once a second whether it may purge its log.
const PURGE_DELAY: Duration = Duration::from_secs(3);

/// Takes all wanted measurements but the deletion. The peers get a tenth of the history.
pub fn measure(run: &Run<'_>, broker: &mut Broker) -> Result<()> {
    let kind = broker.kind;
    if run.wants(Part::Json) {
        measure_json(run, broker)?;
    }
    if !PARTS.iter().any(|part| *part != Part::Json && run.wants(*part)) {
        return Ok(());
    }
    let reads_history = run.wants(Part::Cold) && kind != Kind::JetStream;
    if reads_history {
        readers::write_history(run, broker)?;
    }
    let mut load = Load { run, broker, bytes: 0, time: Duration::ZERO, peak_memory: 0 };
    let all = run.scaled(STORED_BYTES);
    for goal in [all / 10, all].into_iter().take(if kind == Kind::Rivermark { 2 } else { 1 }) {
        load.add(goal - load.bytes)?;
        if run.wants(Part::Restart) {
            load.measure_restart(goal)?;
            load.measure_snapshot(goal)?;
        }
    }
    if run.wants(Part::Follower) && kind == Kind::Rivermark {
        load.measure_follower()?;
    }
    let rate = load.bytes as f64 / load.time.as_secs_f64();
    run.table.add(Row::Load, kind, format!("{}, at {}/s", size(load.bytes), size(rate as u64)));
    let cold = reads_history.then(|| readers::read_cold(run, load.broker)).transpose()?;
    if run.wants(Part::Memory) {
        load.note_peak_memory()?;
        run.table.add(
            Row::PeakMemory,
            kind,
            format!("{} MiB with {}", load.peak_memory >> 20, size(load.bytes)),
        );
    }
    // This raises `history-memory`, so it comes after the peak.
    cold.map_or(Ok(()), |cold| readers::compare_with_memory(run, broker, &cold))
}

fn measure_json(run: &Run<'_>, broker: &Broker) -> Result<()> {
    let each = run.scaled(JSON_EVENTS).div_ceil(STREAMS) / if broker.kind == Kind::JetStream { 4 } else { 1 };
    let value = |stream: u64, number: u64| run.json.get(stream * each + number, 0);
    broker.fill("json", 0..STREAMS, each, |stream, number| ("*", value(stream, number)))?;
    broker.save()?;
    let values: u64 = (0..STREAMS * each).map(|number| value(0, number).len() as u64).sum();
    let (share, mean) = (broker.stored_bytes() as f64 / values as f64, values / (STREAMS * each));
    ensure!(share > 0.0, "{} has no files with entries", broker.watched_directory().display());
    run.table.add(
        Row::JsonDisk,
        broker.kind,
        format!("{share:.2} of {} in events of {mean} B", size(values)),
    );
    broker.delete_all()
}

/// Deletes everything, and sends nothing more.
pub fn measure_deletion(run: &Run<'_>, broker: &Broker) -> Result<()> {
    let used = || size(disk_bytes(&broker.watched_directory(), &[]));
    let before = used();
    broker.delete_all()?;
    std::thread::sleep(Duration::from_secs(60));
    run.table.add(Row::DeletedDisk, broker.kind, format!("{}, from {before}", used()));
    Ok(())
}

/// A broker and what has been written to it.
struct Load<'a> {
    run: &'a Run<'a>,
    broker: &'a mut Broker,
    bytes: u64,
    time: Duration,
    /// Of any node, including those that were killed since.
    peak_memory: u64,
}

impl Load<'_> {
    fn add(&mut self, bytes: u64) -> Result<()> {
        let (each, first) = (bytes.div_ceil(VALUE_BYTES * STREAMS), self.bytes / VALUE_BYTES);
        let (values, start) = (&self.run.random, Instant::now());
        self.broker.fill("bulk", 0..STREAMS, each, |stream, number| {
            ("*", values.get(first + stream * each + number, VALUE_BYTES as usize))
        })?;
        self.time += start.elapsed();
        self.bytes += each * STREAMS * VALUE_BYTES;
        Ok(())
    }

    fn note_peak_memory(&mut self) -> Result<()> {
        for process in &self.broker.processes {
            self.peak_memory = self.peak_memory.max(process.peak_memory()?);
        }
        Ok(())
    }

    fn kill_watched(&mut self) -> Result<()> {
        self.broker.wait_until_settled()?;
        self.note_peak_memory()?;
        self.broker.watched().kill()
    }

    /// Counts until the node has replayed its log and caught up.
    fn measure_restart(&mut self, stored: u64) -> Result<()> {
        self.kill_watched()?;
        self.broker.restart_watched()?;
        let process = self.broker.watched();
        let (seconds, read) = (process.cpu_seconds()?, size(process.bytes_read()?));
        let figure = format!("with {}: {seconds:.2} s of CPU, {read} read", size(stored));
        self.run.table.add(Row::Restart, self.broker.kind, figure);
        Ok(())
    }

    fn measure_snapshot(&mut self, stored: u64) -> Result<()> {
        match self.broker.kind {
            Kind::Rivermark => self.broker.save()?,
            // Its snapshots do not depend on earlier ones.
            Kind::Redis => {}
            Kind::JetStream => return Ok(()),
        }
        self.add(stored / 100)?;
        self.broker.wait_until_settled()?;
        let process = self.broker.watched();
        let (written, used) = (process.bytes_written()?, process.cpu_seconds()?);
        self.broker.save()?;
        let (written, used) = (size(process.bytes_written()? - written), process.cpu_seconds()? - used);
        let figure = format!("with {}: {used:.2} s of CPU, {written} written", size(stored));
        self.run.table.add(Row::Snapshot, self.broker.kind, figure);
        Ok(())
    }

    fn measure_follower(&mut self) -> Result<()> {
        let missed = self.run.scaled(MISSED_BYTES);
        self.kill_watched()?;
        self.add(missed)?;
        // Snapshots purge the log from which it could catch up otherwise.
        for port in &self.broker.ports[..2] {
            Connection::open(*port)?.call("SAVE")?;
        }
        std::thread::sleep(PURGE_DELAY);
        self.broker.restart_watched()?;
        let fetched: f64 = self.broker.metric(2, "rivermark_history_fetched_bytes_total")?.iter().sum();
        let (fetched, written) = (size(fetched as u64), size(self.broker.watched().bytes_written()?));
        let figure = format!("missed {}, fetched {fetched} of history, wrote {written}", size(missed));
        self.run.table.add(Row::Follower, Kind::Rivermark, figure);
        Ok(())
    }
}
