//! Writers that record what was acknowledged.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use crate::resp::encode;
use crate::{Connection, Reply};

/// What one writer recorded.
#[derive(Default)]
pub struct Written {
    /// The ids of acknowledged entries, by number.
    pub acknowledged: BTreeMap<u64, String>,
    /// Numbers that were sent and got no reply: they may exist or not.
    pub unknown: Vec<u64>,
    pub errors: Vec<String>,
    /// The longest time between sending an entry and its acknowledgement.
    pub longest_pause: Duration,
}

pub struct Load {
    stop: Arc<AtomicBool>,
    writers: Vec<Writer>,
}

struct Writer {
    key: String,
    /// Entries acknowledged so far.
    acknowledged: Arc<AtomicU64>,
    thread: JoinHandle<Written>,
}

impl Writer {
    fn acks(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    fn wait_for_next_ack(&self) {
        let acks = self.acks();
        let deadline = Instant::now() + Duration::from_secs(30);
        while self.acks() == acks {
            assert!(Instant::now() < deadline, "writes to {} have stalled after {acks} entries", self.key);
            sleep(Duration::from_millis(10));
        }
    }
}

impl Load {
    /// Starts a writer for each stream, `load:0` and so on. The writers are spread over the ports.
    pub fn start(streams: usize, ports: &[u16]) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let writers = (0..streams)
            .map(|number| {
                let key = format!("load:{number}");
                let port = ports[number % ports.len()];
                let stop = Arc::clone(&stop);
                let stream = key.clone();
                let acknowledged = Arc::<AtomicU64>::default();
                let counter = Arc::clone(&acknowledged);
                let thread = std::thread::spawn(move || write(port, &stream, &stop, &counter));
                Writer { key, acknowledged, thread }
            })
            .collect();
        Self { stop, writers }
    }

    /// Waits until each writer has received this many more acknowledgements.
    ///
    /// # Panics
    /// If a writer gets no acknowledgement for half a minute. The total time has no limit, because it depends on how busy the disk is.
    pub fn wait_for_acks(&self, entries: u64) {
        let goals: Vec<u64> = self.writers.iter().map(|writer| writer.acks() + entries).collect();
        for (writer, goal) in self.writers.iter().zip(goals) {
            while writer.acks() < goal {
                writer.wait_for_next_ack();
            }
        }
    }

    /// Ends the load, and returns what the writer of each stream recorded.
    pub fn finish(self) -> Vec<(String, Written)> {
        self.stop.store(true, Ordering::Relaxed);
        self.writers
            .into_iter()
            .map(|writer| (writer.key, writer.thread.join().expect("the writer returns")))
            .collect()
    }
}

const PIPELINE: u64 = 4;

/// Writes until it is stopped or the connection breaks.
fn write(port: u16, key: &str, stop: &AtomicBool, acknowledged: &AtomicU64) -> Written {
    let mut written = Written::default();
    let Ok(mut connection) = Connection::open(port) else { return written };
    for first in (0..).step_by(PIPELINE as usize) {
        if stop.load(Ordering::Relaxed) || write_some(&mut connection, key, first, &mut written).is_err() {
            break;
        }
        acknowledged.store(written.acknowledged.len() as u64, Ordering::Relaxed);
    }
    written
}

fn write_some(connection: &mut Connection, key: &str, first: u64, written: &mut Written) -> io::Result<()> {
    let numbers = first..first + PIPELINE;
    let request: Vec<u8> =
        numbers.clone().flat_map(|n| encode(&["XADD", key, "*", "n", &n.to_string()])).collect();
    written.unknown.extend(numbers.clone());
    let sent = Instant::now();
    connection.send(&request)?;
    for number in numbers {
        match connection.reply()? {
            Reply::Error(text) => written.errors.push(text),
            reply => {
                written.acknowledged.insert(number, reply.text().expect("an id"));
            }
        }
        written.unknown.retain(|unknown| *unknown != number);
    }
    written.longest_pause = written.longest_pause.max(sent.elapsed());
    Ok(())
}

/// Checks a stream against what its writer recorded. Every acknowledged entry must exist once, under its id
/// and in order. Nothing else may exist, except entries of unknown outcome, each at most once.
pub fn verify(connection: &mut Connection, key: &str, written: &Written) {
    let reply = connection.command(&["XRANGE", key, "-", "+"]).expect("the node answers");
    assert!(!reply.is_error(), "{key}: {reply:?}");
    let mut seen = BTreeMap::new();
    let mut last_number = None;
    for entry in reply.items() {
        let id = entry.items()[0].text().expect("an id");
        let number: u64 = entry.items()[1].items()[1].text().and_then(|t| t.parse().ok()).expect("a number");
        assert!(last_number < Some(number), "{key}: {number} after {last_number:?}");
        last_number = Some(number);
        assert!(seen.insert(number, id).is_none(), "{key}: {number} occurs twice");
    }
    for (number, id) in &written.acknowledged {
        assert_eq!(seen.get(number), Some(id), "{key}: acknowledged entry {number} is lost");
    }
    for number in seen.keys() {
        let known = written.acknowledged.contains_key(number) || written.unknown.contains(number);
        assert!(known, "{key}: entry {number} was refused but exists");
    }
}
