//! All clients of a run, each in its own thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{JoinHandle, sleep};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::streams::STREAMS;
use super::{reader, worker, writer};
use crate::client::Client;
use crate::recorder::Recorder;

/// Each stream has a writer at every node, so that a gap in its writes comes from the cluster and not from
/// one client.
const WRITERS_PER_STREAM: usize = 3;
const READERS_PER_STREAM: usize = 1;
const WORKERS_PER_STREAM: usize = 2;
/// The longest pause between a client's operations.
const PACE_MS_MAX: u64 = 60;
/// After one operation in this many, a client returns to its home node.
const RECONNECT_ONE_IN: u32 = 50;

/// A client and its workload state.
pub struct Actor {
    pub client: Client,
    pub random: StdRng,
    /// The stream that the client uses.
    pub key: String,
    /// The client's number within the run.
    pub number: usize,
    /// How many iterations the client has completed.
    pub iterations: u64,
}

type Act = fn(&mut Actor);

pub struct Workload {
    stop: Arc<AtomicBool>,
    unsent: Arc<AtomicU64>,
    threads: Vec<JoinHandle<()>>,
}

impl Workload {
    pub fn start(recorder: &Arc<Recorder>, ports: &Arc<[u16]>, seed: u64) -> Self {
        let mut clients: Vec<(&str, Act)> = Vec::new();
        for key in STREAMS {
            clients.extend([(*key, writer::act as Act); WRITERS_PER_STREAM]);
            clients.extend([(*key, reader::act as Act); READERS_PER_STREAM]);
            clients.extend([(*key, worker::act as Act); WORKERS_PER_STREAM]);
        }
        let (stop, unsent) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let mut threads = Vec::new();
        for (number, (key, act)) in clients.into_iter().enumerate() {
            let mut actor = Actor {
                client: Client::new(Arc::clone(recorder), Arc::clone(ports), number),
                random: StdRng::seed_from_u64(seed.wrapping_add(number as u64 + 1)),
                key: key.to_owned(),
                number,
                iterations: 0,
            };
            let (stop, unsent) = (Arc::clone(&stop), Arc::clone(&unsent));
            threads.push(std::thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    act(&mut actor);
                    actor.pause();
                }
                unsent.fetch_add(actor.client.unsent(), Ordering::Relaxed);
            }));
        }
        Self { stop, unsent, threads }
    }

    /// Lets every client finish its iteration. Returns how often a client reached no node, and how many clients
    /// panicked.
    pub fn finish(self) -> (u64, usize) {
        self.stop.store(true, Ordering::Relaxed);
        let panicked = self.threads.into_iter().filter_map(|thread| thread.join().err()).count();
        (self.unsent.load(Ordering::Relaxed), panicked)
    }
}

impl Actor {
    fn pause(&mut self) {
        self.iterations += 1;
        if self.random.random_ratio(1, RECONNECT_ONE_IN) {
            self.client.drop_connection();
        }
        sleep(Duration::from_millis(self.random.random_range(0..PACE_MS_MAX)));
    }
}
