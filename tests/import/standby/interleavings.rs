//! Changes the source's queues at random between the follower's reads, and checks after each of its writes what a promotion would find.
//!
//! Each queue has its own seed. `STANDBY_SEED` sets the first one, and `STANDBY_QUEUES` their number. The order of the follower's
//! requests depends on timing too, so a failure prints the queue's history.

mod jobs;
mod transfers;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::SystemTime;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rivermark_tests::{Cluster, Reply, environment_number};

use super::catch_up;
use crate::import::client::{Client, fields, wait_until};
use crate::import::lockstep::Lockstep;
use crate::import::program::{Import, import};

const CHANGES_PER_QUEUE: u32 = 80;

/// What happens to one queue. The names of its other streams end with its key.
trait Workload: Send + 'static {
    /// The probability of a further change before a read.
    const RATE: f64;

    fn new(key: &str, source: &mut Client, random: &mut StdRng) -> Self;

    /// Returns the lines for the history.
    fn change(&mut self, source: &mut Client, random: &mut StdRng) -> Vec<String>;

    /// Returns the promise that the copy breaks, if any.
    fn check(&mut self, source: &mut Client, target: &mut Client, complete_at: i64) -> Option<String>;
}

struct Queue<W> {
    key: String,
    workload: W,
    random: StdRng,
    changes_left: u32,
    history: Vec<String>,
}

impl<W: Workload> Queue<W> {
    fn new(seed: u64, source: &mut Client) -> Self {
        let key = format!("queue:{seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let workload = W::new(&key, source, &mut random);
        Self { key, workload, random, changes_left: CHANGES_PER_QUEUE, history: Vec::new() }
    }

    fn change(&mut self, source: &mut Client) {
        if self.changes_left > 0 {
            self.changes_left -= 1;
            self.history.extend(self.workload.change(source, &mut self.random));
        }
    }
}

struct Sites<W> {
    source: Client,
    target: Client,
    queues: Vec<Queue<W>>,
    checks: u64,
    violations: BTreeMap<String, String>,
}

impl<W: Workload> Sites<W> {
    fn before_read(&mut self, request: &[String]) {
        for queue in self.queues.iter_mut().filter(|queue| request.iter().any(|it| it.ends_with(&queue.key)))
        {
            while queue.random.random_bool(W::RATE) {
                queue.change(&mut self.source);
            }
            queue.history.push(format!("read: {}", request.join(" ")));
        }
    }

    fn after_write(&mut self, transaction: &[String]) {
        let complete_at = match fields(&self.target.send("XSTANDBY INFO"))["complete-at"] {
            Reply::Integer(ms) => ms,
            _ => 0,
        };
        // One transaction has the writes of several streams.
        for write in transaction.split(|word| word == "WRITE") {
            let Some(queue) = self.queues.iter_mut().find(|queue| write[0].ends_with(&queue.key)) else {
                continue;
            };
            queue.history.push(format!("write: {}", write[2..].join(" ").escape_debug()));
            self.checks += 1;
            if let Some(violation) = queue.workload.check(&mut self.source, &mut self.target, complete_at) {
                let report = format!("{}\n{}: {violation}", queue.history.join("\n"), queue.key);
                self.violations.entry(queue.key.clone()).or_insert(report);
            }
        }
    }

    /// The follower reads only queues that have changed. Returns whether any changes are left.
    fn change_all(&mut self) -> bool {
        for queue in &mut self.queues {
            queue.change(&mut self.source);
        }
        self.queues.iter().any(|queue| queue.changes_left > 0)
    }
}

fn lock<W>(sites: &Mutex<Sites<W>>) -> MutexGuard<'_, Sites<W>> {
    sites.lock().expect("no thread panics")
}

fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().expect("a time").as_millis() as i64
}

/// Returns the line for the history.
fn send(source: &mut Client, line: &str) -> String {
    let outcome = if source.send(line).is_error() { "refused" } else { "client" };
    format!("{outcome}: {line}")
}

fn run<W: Workload>(source: &Cluster, usual_queues: u64) {
    let standby = Cluster::start(1, 2);
    let [mut source, mut target] = [source, &standby].map(|it| Client::open(it.port(0)));
    let first = environment_number("STANDBY_SEED", 0);
    let count = environment_number("STANDBY_QUEUES", usual_queues);
    let sites = Arc::new(Mutex::new(Sites::<W> {
        source: Client::open(source.port),
        target: Client::open(target.port),
        queues: (first..first + count).map(|seed| Queue::new(seed, &mut source)).collect(),
        checks: 0,
        violations: BTreeMap::new(),
    }));
    let shared = Arc::clone(&sites);
    let to_source = Lockstep::to(source.port, move |request, execute| {
        lock(&shared).before_read(request);
        execute();
    });
    let shared = Arc::clone(&sites);
    let to_target = Lockstep::to(target.port, move |request, execute| {
        if request[0] != "MULTI" && !request.iter().any(|word| word == "RENAME") {
            return execute();
        }
        let mut sites = lock(&shared);
        execute();
        sites.after_write(request);
    });
    let arguments = format!("127.0.0.1:{} --to 127.0.0.1:{} --standby", to_source.port, to_target.port);
    let mut follower = Import::start(&arguments, &[]);
    follower.prints("The copy is complete");
    while lock(&sites).change_all() {
        catch_up(&mut source, &mut target);
        // Its reads keep causing changes, so the follower is usually killed during a pass.
        drop(follower);
        follower = Import::start(&arguments, &[]);
    }
    catch_up(&mut source, &mut target);
    let violations: Vec<_> = lock(&sites).violations.values().cloned().collect();
    assert!(violations.is_empty(), "{}", violations.join("\n\n"));
    assert!(lock(&sites).checks > 10 * count);
    // The source's timers may still be moving trimmed jobs to their dead letters.
    wait_until("both sides are equal", || import(&source, &target, "--check").finish(|| {}) == 0);
}
