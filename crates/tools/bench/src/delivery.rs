//! Measures the time from XADD to a blocked consumer, at a fixed rate.
//!
//! Each entry carries the time at which it was scheduled, and its latency counts from then, however late it was
//! sent. Every entry scheduled within the window counts, also if it arrives after it. So a server that stalls
//! cannot hide the waits that it causes (coordinated omission).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;

use crate::arguments::{BenchArguments, Shape, Target};
use crate::connection::Connection;
use crate::measurement::{Measurement, Part, Window};
use crate::placement::Placement;
use crate::prepare::{Backlog, GROUP, make_group};
use crate::reply::entries;
use crate::timestamped::{Writer, timestamp_us};

const DEFAULT_RATE: u32 = 200;
/// How long after the window the last entries may take.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// When pipelines are sent: one after the other at equal intervals, by the writers in turn.
#[derive(Clone, Copy)]
struct Schedule {
    /// The time of the first pipeline. Timestamps are relative to it.
    epoch: Instant,
    interval: Duration,
    window: Window,
}

impl Schedule {
    fn times(self) -> impl Iterator<Item = Duration> {
        let times = (0..).map(move |number| self.interval * number);
        times.take_while(move |time| self.epoch + *time < self.window.end)
    }

    /// Runs on a thread of its own, because tokio's timers are up to a millisecond late, which is as much as is
    /// measured here.
    fn pace(self, writers: &[UnboundedSender<Duration>]) {
        for (time, writer) in self.times().zip(writers.iter().cycle()) {
            std::thread::sleep((self.epoch + time).saturating_duration_since(Instant::now()));
            if writer.send(time).is_err() {
                return;
            }
        }
    }
}

/// Measures entries delivered per second, and the time from an entry's scheduled XADD to its delivery.
pub async fn measure(target: &Target, shape: Shape, arguments: &BenchArguments) -> Result<Measurement> {
    make_group(target, arguments, Backlog::Skipped).await?;
    let placement = Placement::of(target, arguments).await?;
    let mut pairs = Vec::new();
    for number in 0..shape.connections {
        let address = target.address(number);
        pairs.push((Connection::open(address).await?, Connection::open(address).await?));
    }
    let rate = f64::from(arguments.rate.unwrap_or(DEFAULT_RATE).max(1));
    let window = Window::begin(arguments);
    let interval = Duration::from_secs_f64(shape.pipeline as f64 / rate);
    let schedule = Schedule { epoch: window.start - arguments.warm_up(), interval, window };
    let undelivered = Arc::new(AtomicU64::new((schedule.times().count() * shape.pipeline) as u64));
    let mut tasks = JoinSet::new();
    let mut writers = Vec::new();
    for (number, (for_writer, for_consumer)) in pairs.into_iter().enumerate() {
        let key = placement.key(number, 0).to_owned();
        let writer = Writer::new(&key, target, shape, arguments);
        let (sender, times) = unbounded_channel();
        writers.push(sender);
        tasks.spawn(write(writer, for_writer, times));
        tasks.spawn(consume(for_consumer, number, key, schedule, Arc::clone(&undelivered)));
    }
    std::thread::spawn(move || schedule.pace(&writers));
    let all =
        tokio::time::timeout_at((window.end + DRAIN_TIMEOUT).into(), Measurement::of_all(window, tasks));
    all.await.with_context(|| {
        let count = undelivered.load(Ordering::Relaxed);
        let seconds = DRAIN_TIMEOUT.as_secs();
        format!("{count} entries were not delivered {seconds} s after the last was due; try a lower --rate")
    })?
}

async fn write(
    writer: Writer,
    mut connection: Connection,
    mut times: UnboundedReceiver<Duration>,
) -> Result<Part> {
    while let Some(time) = times.recv().await {
        ensure!(writer.write(&mut connection, time).await? == 0, "the server refused an XADD");
    }
    Ok(Part::default())
}

/// With NOACK, a consumer blocks again as soon as it has an entry.
async fn consume(
    mut connection: Connection,
    number: usize,
    key: String,
    schedule: Schedule,
    undelivered: Arc<AtomicU64>,
) -> Result<Part> {
    let mut part = Part::default();
    let consumer = number.to_string();
    let read = ["XREADGROUP", "GROUP", GROUP, &consumer, "NOACK", "BLOCK", "1000", "STREAMS", &key, ">"];
    while undelivered.load(Ordering::Relaxed) > 0 {
        let reply = connection.call(&read).await?;
        let now = Instant::now();
        for [_, _, value] in entries(&reply) {
            let scheduled = schedule.epoch + Duration::from_micros(timestamp_us(value)?);
            undelivered.fetch_sub(1, Ordering::Relaxed);
            if scheduled >= schedule.window.start {
                part.operations += 1;
                part.latencies_us.push((now - scheduled).as_micros() as u64);
            }
        }
    }
    Ok(part)
}

#[cfg(test)]
mod tests {
    use rivermark_resp::encode;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn latency_counts_from_the_schedule_also_after_the_window() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        let connection = Connection::open(&address).await.expect("connected");
        let (mut server, _) = listener.accept().await.expect("accepted");
        // One entry of the warm-up, and one of a window that ended a second ago.
        let reply = encode(&["k", "1-0", "f", "000000500000", "2-0", "f", "000001500000x"]);
        server.write_all(&reply).await.expect("sent");
        let second = Duration::from_secs(1);
        let epoch = Instant::now() - 3 * second;
        let window = Window { start: epoch + second, end: epoch + 2 * second };
        let schedule = Schedule { epoch, interval: second / 2, window };
        assert_eq!(schedule.times().count(), 4);
        let part = consume(connection, 0, "k".to_owned(), schedule, Arc::new(2.into())).await.expect("both");
        assert_eq!((part.operations, part.latencies_us.len()), (1, 1));
        assert!(part.latencies_us[0] >= 1_500_000, "{:?}", part.latencies_us);
    }
}
