//! Measures how a few streams reach many readers that are blocked in XREAD.

use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::task::JoinSet;

use crate::arguments::{BenchArguments, Shape, Target};
use crate::connection::Connection;
use crate::measurement::{Measurement, Part, Window};
use crate::placement::Placement;
use crate::reply::entries;
use crate::timestamped::{Writer, timestamp_us};

/// Between two XADDs to a stream.
const INTERVAL: Duration = Duration::from_millis(2);

/// The connections of the shape are the readers. Measures the entries that they get per second, and how long each took.
pub async fn measure(target: &Target, shape: Shape, arguments: &BenchArguments) -> Result<Measurement> {
    let placement = Placement::of(target, arguments).await?;
    let mut readers = Vec::new();
    for number in 0..shape.connections {
        readers.push((Connection::open(target.address(number)).await?, placement.key(number, 0).to_owned()));
    }
    let epoch = Instant::now();
    let window = Window::begin(arguments);
    let mut tasks = JoinSet::new();
    for (connection, key) in readers {
        tasks.spawn(read(connection, key, epoch, window));
    }
    for stream in 0..arguments.streams() {
        let writer = Writer::new(&arguments.key(stream), target, shape, arguments);
        tasks.spawn(write(writer, Connection::open(target.address(stream)).await?, epoch, window));
    }
    Measurement::of_all(window, tasks).await
}

/// A writer that is late sends all the entries that are due in one pipeline.
async fn write(
    mut writer: Writer,
    mut connection: Connection,
    epoch: Instant,
    window: Window,
) -> Result<Part> {
    let mut part = Part::default();
    let mut due = Instant::now();
    while !window.is_over() {
        tokio::time::sleep_until(due.into()).await;
        writer.pipeline = 1 + due.elapsed().div_duration_f64(INTERVAL) as usize;
        due += INTERVAL * writer.pipeline as u32;
        part.errors += writer.write(&mut connection, epoch.elapsed()).await?;
    }
    Ok(part)
}

async fn read(mut connection: Connection, key: String, epoch: Instant, window: Window) -> Result<Part> {
    let mut part = Part::default();
    let mut last = "$".to_owned();
    while !window.is_over() {
        let reply = connection.call(&["XREAD", "BLOCK", "200", "STREAMS", &key, &last]).await?;
        let entries = entries(&reply);
        let now = Instant::now();
        let Some([id, ..]) = entries.last() else { continue };
        str::from_utf8(id)?.clone_into(&mut last);
        for [_, _, value] in entries.into_iter().filter(|_| window.contains(now, now)) {
            part.operations += 1;
            part.latencies_us.push(((now - epoch).as_micros() as u64).saturating_sub(timestamp_us(value)?));
        }
    }
    Ok(part)
}
