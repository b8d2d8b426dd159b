//! The workload: writers, readers and group workers on a few streams.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rivermark_oracle::Operation;
use rivermark_oracle::operation::{
    Acknowledgement, ClaimForm, Cursor, Delivery, GroupFrom, Idempotence, ReadFrom, Reply, Wait,
};
use rivermark_types::EntryId;
use tokio::time::sleep;

use crate::client::{CallResult, Client};
use crate::connection::Nodes;
use crate::recorder::Recorder;

/// One in this many of a writer's operations is a transaction.
const TRANSACTION_EVERY: u64 = 5;

/// The only group of each stream.
pub const GROUP: &str = "workers";
const COUNT_MAX: usize = 20;
/// After one operation in this many, a client returns to its home node.
const RECONNECT_ONE_IN: u32 = 30;
/// After this many attempts, the outcome stays unknown.
const SENDS_MAX: u32 = 20;
/// Entries that are idle for this long are claimed. A live worker has acked its entries by then.
const IDLE_MS: u64 = 1_000;
/// One read in this many is of old entries.
const OLD_READ_EVERY: u64 = 4;
const DRAIN_COUNT: usize = 200;
/// An operation fails after this many attempts without a reply.
const FAILURES_MAX: u32 = 60;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// What a client does.
#[derive(Clone, Copy, Debug)]
enum Role {
    /// Appends entries. About half of them are idempotent, and are sent again until their outcome is known.
    /// Some go to all streams in one transaction.
    Writer,
    /// Reads a stream with bounded reads.
    Reader,
    /// Reads entries as a group consumer, and acks most of them.
    Worker,
}

/// The size of a run.
#[derive(Clone, Copy, Debug)]
pub struct Workload {
    pub streams: &'static [&'static str],
    /// Each stream also has a reader and two workers.
    pub writers_per_stream: usize,
    /// The longest pause between a client's operations.
    pub pause_ms_max: u64,
}

impl Workload {
    /// The clients of a run. Consecutive ones have different home nodes.
    pub fn actors(self, recorder: &Arc<Recorder>, nodes: &Rc<dyn Nodes>, seed: u64) -> Vec<Actor> {
        let writers = std::iter::repeat_n(Role::Writer, self.writers_per_stream);
        let roles = writers.chain([Role::Reader, Role::Worker, Role::Worker]);
        let clients = self.streams.iter().flat_map(|key| roles.clone().map(|role| (*key, role)));
        let actor = |(number, (key, role)): (u64, (&str, Role))| Actor {
            client: Client::new(Arc::clone(recorder), Rc::clone(nodes), number),
            random: StdRng::seed_from_u64(seed ^ (number + 1).rotate_left(32)),
            workload: self,
            role,
            key: key.to_owned(),
            number,
            iterations: 0,
            old_cursor: EntryId::MIN,
        };
        (0..).zip(clients).map(actor).collect()
    }

    /// Creates the streams and groups, and makes the idempotence window longer than any retries in a run.
    pub async fn prepare(self, client: &mut Client) -> Result<()> {
        for key in self.streams {
            let create = Operation::XgroupCreate {
                key: (*key).to_owned(),
                group: GROUP.to_owned(),
                cursor: Cursor::At(EntryId::MIN),
            };
            let mut failures = 0;
            loop {
                match client.call(create.clone()).await {
                    CallResult::Reply(_) => break,
                    // The reply to the first attempt may have been lost.
                    CallResult::Refused(error) if error.starts_with("BUSYGROUP") => break,
                    other if failures == FAILURES_MAX => bail!("XGROUP CREATE {key}: {other:?}"),
                    _ => failures += 1,
                }
                sleep(RETRY_PAUSE).await;
            }
            client.configure(&["XCFGSET", key, "IDMP-DURATION", "86400", "IDMP-MAXSIZE", "10000"]).await?;
        }
        Ok(())
    }

    /// Writes a single entry. `number` makes it unique.
    pub async fn probe(self, client: &mut Client, number: u64) {
        let key = self.streams[0].to_owned();
        let payload = format!("visitor-{number}");
        client.call(Operation::Xadd { key, payload, idempotence: None, max_len: None }).await;
    }
}

/// A client and its workload state.
pub struct Actor {
    pub client: Client,
    random: StdRng,
    workload: Workload,
    role: Role,
    key: String,
    number: u64,
    iterations: u64,
    /// Where the next read of old entries begins.
    old_cursor: EntryId,
}

impl Actor {
    /// Runs one iteration, then pauses for a moment.
    pub async fn step(&mut self) {
        match self.role {
            Role::Writer => self.write().await,
            Role::Reader if self.iterations.is_multiple_of(OLD_READ_EVERY) => self.read_old().await,
            Role::Reader => self.read().await,
            Role::Worker => self.work().await,
        }
        self.iterations += 1;
        if self.random.random_ratio(1, RECONNECT_ONE_IN) {
            self.client.drop_connection();
        }
        sleep(Duration::from_millis(self.random.random_range(0..self.workload.pause_ms_max))).await;
    }

    async fn write(&mut self) {
        let number = self.iterations.to_string();
        let payload = format!("{}-{number}", self.number);
        let producer = format!("producer-{}", self.number);
        let idempotence = self.random.random_bool(0.5).then_some(Idempotence { producer, number });
        if self.iterations.is_multiple_of(TRANSACTION_EVERY) {
            return self.client.transact(&self.key, self.workload.streams, &payload).await;
        }
        let sends = if idempotence.is_some() { SENDS_MAX } else { 1 };
        for _ in 0..sends {
            let add = Operation::Xadd {
                key: self.key.clone(),
                payload: payload.clone(),
                idempotence: idempotence.clone(),
                max_len: None,
            };
            match self.client.call(add).await {
                CallResult::Unknown | CallResult::Unsent => {}
                CallResult::Reply(_) | CallResult::Refused(_) => return,
            }
        }
    }

    async fn read(&mut self) {
        let key = self.key.clone();
        let count = self.random.random_range(1..=COUNT_MAX);
        let newest = Operation::Xrevrange {
            key: key.clone(),
            start: EntryId::MIN,
            end: EntryId::MAX,
            count: Some(count),
        };
        let CallResult::Reply(Reply::Entries { entries }) = self.client.call(newest).await else { return };
        let (Some(last), Some(first)) = (entries.first(), entries.last()) else { return };
        let first = first.id;
        let last = last.id;
        let count = Some(COUNT_MAX);
        let next = match self.random.random_range(0..4) {
            0 => Operation::Xlen { key },
            1 => Operation::Xrange { key, start: first, end: EntryId::MAX, count },
            2 => Operation::Xrange { key, start: first, end: last, count },
            _ => Operation::Xread { key, from: ReadFrom::After(last), count, wait: Wait::Block },
        };
        self.client.call(next).await;
    }

    /// Pages through the stream from its beginning, again and again.
    async fn read_old(&mut self) {
        let page = Operation::Xrange {
            key: self.key.clone(),
            start: self.old_cursor,
            end: EntryId::MAX,
            count: Some(COUNT_MAX),
        };
        if let CallResult::Reply(Reply::Entries { entries }) = self.client.call(page).await {
            self.old_cursor = entries.get(COUNT_MAX - 1).map_or(EntryId::MIN, |last| last.id);
        }
    }

    async fn work(&mut self) {
        let consumer = format!("worker-{}", self.number);
        let key = self.key.clone();
        let count = self.random.random_range(1..=COUNT_MAX);
        let take = if self.random.random_ratio(1, 8) {
            Operation::Xautoclaim {
                key,
                group: GROUP.to_owned(),
                consumer,
                min_idle_ms: IDLE_MS,
                start: EntryId::MIN,
                count,
                form: ClaimForm::Entries,
            }
        } else {
            let wait = if self.random.random_bool(0.3) { Wait::Block } else { Wait::No };
            read_new(&self.key, consumer, count, wait)
        };
        let taken = match self.client.call(take).await {
            CallResult::Reply(Reply::Deliveries { entries } | Reply::Claimed { entries, .. }) => entries,
            _ => return,
        };
        if !taken.is_empty() && self.random.random_bool(0.9) {
            self.client.call(ack(&self.key, &taken)).await;
        }
    }
}

/// Reads and acks the group's new entries until there are none left.
pub async fn drain(client: &mut Client, key: &str) -> Result<()> {
    let mut failures = 0;
    loop {
        match client.call(read_new(key, "drain".to_owned(), DRAIN_COUNT, Wait::No)).await {
            CallResult::Reply(Reply::Deliveries { entries }) if entries.is_empty() => return Ok(()),
            CallResult::Reply(Reply::Deliveries { entries }) => {
                client.call(ack(key, &entries)).await;
            }
            other if failures == FAILURES_MAX => bail!("draining {key}: {other:?}"),
            _ => failures += 1,
        }
    }
}

fn read_new(key: &str, consumer: String, count: usize, wait: Wait) -> Operation {
    Operation::Xreadgroup {
        key: key.to_owned(),
        group: GROUP.to_owned(),
        consumer,
        from: GroupFrom::New,
        count: Some(count),
        wait,
        acknowledgement: Acknowledgement::Expected,
    }
}

fn ack(key: &str, taken: &[Delivery]) -> Operation {
    let ids = taken.iter().map(|delivery| delivery.id).collect();
    Operation::Xack { key: key.to_owned(), group: GROUP.to_owned(), ids }
}
