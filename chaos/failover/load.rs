//! Writers that record when each reply came, and which entries were acknowledged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rivermark_tests::{Connection, Reply};

/// How much load the cluster gets.
#[derive(Clone, Copy, Debug)]
pub struct LoadShape {
    /// Connections, each with its own stream.
    pub connections: usize,
    /// XADDs per second on each connection; 0 means no limit.
    pub rate: u32,
}

impl LoadShape {
    /// The rate, in words.
    pub fn pace(&self) -> String {
        match self.rate {
            0 => "as fast as replies come".to_owned(),
            rate => format!("{} XADDs per second in total", rate as usize * self.connections),
        }
    }
}

/// The timing of one request and its reply.
#[derive(Clone, Copy, Debug)]
pub struct RoundTrip {
    pub sent: Instant,
    pub replied: Instant,
}

/// What one connection recorded.
#[derive(Debug, Default)]
pub struct WriterLog {
    /// One for each reply, in order.
    pub timing: Vec<RoundTrip>,
    /// The ids of the acknowledged entries. The index of an id is the number that was written.
    pub acknowledged: Vec<String>,
    /// Error replies and broken connections.
    pub errors: Vec<String>,
}

pub struct Load {
    stop: Arc<AtomicBool>,
    writers: Vec<JoinHandle<WriterLog>>,
}

impl Load {
    /// Starts all connections, spread over the ports.
    pub fn start(shape: LoadShape, ports: &[u16]) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let writers = (0..shape.connections).map(|number| {
            let port = ports[number % ports.len()];
            let stop = Arc::clone(&stop);
            std::thread::spawn(move || {
                let mut seen = WriterLog::default();
                if let Err(error) = write(port, number, shape, &stop, &mut seen) {
                    seen.errors.push(error.to_string());
                }
                seen
            })
        });
        Self { writers: writers.collect(), stop }
    }

    /// Waits for the last reply on every connection, and returns what each connection recorded.
    pub fn finish(self) -> Vec<WriterLog> {
        self.stop.store(true, Ordering::Relaxed);
        self.writers.into_iter().map(|writer| writer.join().expect("the writer returns")).collect()
    }
}

/// The stream that a connection writes to.
pub fn key(number: usize) -> String {
    format!("failover:{number}")
}

fn write(
    port: u16,
    number: usize,
    shape: LoadShape,
    stop: &AtomicBool,
    seen: &mut WriterLog,
) -> std::io::Result<()> {
    let key = key(number);
    let mut connection = Connection::open(port)?;
    let interval = Duration::from_secs(1).checked_div(shape.rate).unwrap_or_default();
    // Staggers the connections, so that they do not send in lockstep.
    let mut next = Instant::now() + interval * u32::try_from(number % 16).unwrap_or_default() / 16;
    while !stop.load(Ordering::Relaxed) {
        sleep(next.saturating_duration_since(Instant::now()));
        let entry = seen.acknowledged.len().to_string();
        let sent = Instant::now();
        let reply = connection.command(&["XADD", &key, "*", "n", &entry])?;
        seen.timing.push(RoundTrip { sent, replied: Instant::now() });
        match reply {
            Reply::Bulk(id) => seen.acknowledged.push(String::from_utf8_lossy(&id).into_owned()),
            other => {
                seen.errors.push(format!("{other:?}"));
                // The entry may have been written, so the next one must not get the same number.
                seen.acknowledged.push(String::new());
            }
        }
        next = (next + interval).max(Instant::now());
    }
    Ok(())
}

/// Adds about this many MiB, in entries of 10 KiB, to 48 streams.
pub fn fill(connection: &mut Connection, mib: usize) -> Result<()> {
    let value = "v".repeat(10 << 10);
    for round in 0..mib {
        let commands: Vec<_> = (0..102)
            .map(|entry| {
                let key = format!("before:{}", (round + entry) % 48);
                ["XADD", &key, "*", "v", &value].map(|word| word.as_bytes().to_vec()).to_vec()
            })
            .collect();
        let replies = connection.pipeline(&commands)?;
        ensure!(!replies.iter().any(Reply::is_error), "XADD: {:?}", replies.last());
    }
    Ok(())
}

/// How the entries in the streams differ from the acknowledged ones.
#[derive(Clone, Copy, Debug, Default)]
pub struct Difference {
    /// Acknowledged entries that are missing under their id.
    pub lost: usize,
    /// Entries that exist more than once, or under an id that was never acknowledged.
    pub doubled: usize,
}

/// Compares every connection's stream with what the connection recorded.
pub fn compare(connection: &mut Connection, seen: &[WriterLog]) -> Result<Difference> {
    let mut difference = Difference::default();
    for (number, seen) in seen.iter().enumerate() {
        let mut occurrences = vec![0usize; seen.acknowledged.len() + 1];
        for (id, entry) in entries(connection, &key(number))? {
            // The last entry may have been written without a reply.
            let at = entry.min(seen.acknowledged.len());
            let is_expected = seen.acknowledged.get(at).is_none_or(|known| known.is_empty() || *known == id);
            if is_expected {
                occurrences[at] += 1;
            } else {
                difference.doubled += 1;
            }
        }
        let known = seen.acknowledged.iter().zip(&occurrences).filter(|(id, _)| !id.is_empty());
        difference.lost += known.filter(|(_, times)| **times == 0).count();
        difference.doubled += occurrences.iter().map(|times| times.saturating_sub(1)).sum::<usize>();
    }
    Ok(difference)
}

/// All entries of a stream, as ids and numbers.
fn entries(connection: &mut Connection, key: &str) -> Result<Vec<(String, usize)>> {
    let mut found: Vec<(String, usize)> = Vec::new();
    let mut start = "-".to_owned();
    loop {
        let reply = connection.command(&["XRANGE", key, &start, "+", "COUNT", "5000"])?;
        ensure!(!reply.is_error(), "XRANGE {key}: {reply:?}");
        for entry in reply.items() {
            let id = entry.items().first().and_then(Reply::text).context("an entry has no id")?;
            let number =
                entry.items()[1].items().get(1).and_then(Reply::text).context("an entry has no number")?;
            found.push((id, number.parse()?));
        }
        match found.last() {
            Some((last, _)) if !reply.items().is_empty() => start = format!("({last}"),
            _ => return Ok(found),
        }
    }
}
