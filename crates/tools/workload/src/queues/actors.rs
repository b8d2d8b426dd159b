//! The clients of a queue.

use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rivermark_oracle::operation::{ClaimForm, Reply, Wait};
use rivermark_oracle::queues::{NackMode, Request, Source};
use rivermark_types::EntryId;
use tokio::time::sleep;

use super::client::{QueueClient, SharedQueue};
use super::plans::{IDLE_GROUP, Plan};

const COUNT_MAX: usize = 5;
const RANGE_COUNT: usize = 50;
const DELAY_MS_MAX: u64 = 2_000;
/// Due times are multiples of this, so that some entries share one.
const DUE_STEP_MS: u64 = 100;
const PAUSE_MS_MAX: u64 = 800;
/// After this many attempts, the outcome of an idempotent XADD stays unknown.
const SENDS_MAX: u32 = 20;
/// How many times longer than the producer a slow client pauses.
const SLOWDOWN: u64 = 8;

pub enum Role {
    ClockReader,
    Producer,
    /// Reads the stream, and pauses or redrives a group.
    Operator(String),
    Worker(String),
}

impl Role {
    pub fn all(plan: &Plan) -> Vec<Self> {
        let mut roles = vec![Self::ClockReader, Self::Producer];
        for (group, policy) in plan.queue.groups.iter().filter(|(group, _)| *group != IDLE_GROUP) {
            roles.extend([Self::Worker(group.clone()), Self::Worker(group.clone())]);
            if policy.dead_letter.is_some() {
                roles.push(Self::Operator(group.clone()));
            }
        }
        roles
    }
}

pub struct Actor {
    client: QueueClient,
    role: Role,
    random: StdRng,
    number: u64,
    iterations: u64,
    pause_ms_max: u64,
    /// What a worker had when it last stopped working on something. It may have lost those entries since.
    forgotten: Vec<EntryId>,
}

impl Actor {
    pub fn new(queue: &Rc<SharedQueue>, role: Role, number: u64, seed: u64, pause_ms_max: u64) -> Self {
        let mut client = QueueClient::new(queue, number);
        if let Role::Operator(group) | Role::Worker(group) = &role {
            client.group = group.clone();
            client.consumer = format!("worker-{number}");
        }
        let random = StdRng::seed_from_u64(seed.rotate_left(7) ^ (number + 1).rotate_left(32));
        Self { client, role, random, number, iterations: 0, pause_ms_max, forgotten: Vec::new() }
    }

    /// Runs one iteration, then pauses for a moment.
    pub async fn step(&mut self) -> Result<()> {
        self.iterations += 1;
        let slowdown = match self.role {
            Role::ClockReader => self.client.read_clock().await.map(|()| 1),
            Role::Producer => self.produce().await.map(|()| 1),
            Role::Operator(_) => self.operate().await.map(|()| SLOWDOWN),
            Role::Worker(_) => {
                self.work().await.map(|()| if self.client.queue.plan.is_overloaded { SLOWDOWN } else { 1 })
            }
        }?;
        self.pause(slowdown).await;
        Ok(())
    }

    async fn pause(&mut self, slowdown: u64) {
        sleep(Duration::from_millis(self.random.random_range(0..self.pause_ms_max * slowdown))).await;
    }

    async fn produce(&mut self) -> Result<()> {
        let queue = Rc::clone(&self.client.queue);
        let random = &mut self.random;
        let due_ms =
            (queue.clock_ms.get() + random.random_range(0..DELAY_MS_MAX)) / DUE_STEP_MS * DUE_STEP_MS;
        let due_ms =
            (queue.plan.delays && queue.clock_ms.get() > 0 && random.random_bool(0.4)).then_some(due_ms);
        let payload = format!("job-{}", self.iterations);
        let is_idempotent = random.random_bool(0.5);
        let add = Request::Add { payload, due_ms, is_idempotent };
        for _ in 0..if is_idempotent { SENDS_MAX } else { 1 } {
            let Some(Reply::Added { id }) = self.client.call(add.clone()).await? else { continue };
            if is_idempotent && self.random.random_ratio(1, 4) {
                // By now, a worker may have finished the entry.
                self.pause(1).await;
                self.client.call(add).await?;
            } else if due_ms.is_some() && self.random.random_ratio(1, 4) {
                self.client.call(Request::Delete { id }).await?;
            }
            break;
        }
        Ok(())
    }

    async fn operate(&mut self) -> Result<()> {
        let plan = &self.client.queue.plan;
        let request = match self.random.random_range(0..2) {
            0 if plan.pauses => Request::Pause { ms: self.random.random_range(0..PAUSE_MS_MAX) },
            0 if plan.redrives => Request::Redrive { count: self.random.random_range(1..=3) },
            _ => Request::Range { count: RANGE_COUNT },
        };
        self.client.call(request).await.map(drop)
    }

    async fn work(&mut self) -> Result<()> {
        let count = self.random.random_range(1..=COUNT_MAX);
        let take = |source| Request::Take { source, count };
        let request = match self.random.random_range(0..10) {
            0 => take(Source::History),
            1 => take(Source::Claim),
            2 if !self.forgotten.is_empty() => {
                Request::Renew { ids: self.forgotten.clone(), form: ClaimForm::Entries }
            }
            2..6 => take(Source::Next(Wait::Block)),
            _ => take(Source::Next(Wait::No)),
        };
        let Some(Reply::Deliveries { entries }) = self.client.call(request).await? else { return Ok(()) };
        let mut ids: Vec<EntryId> = entries.iter().map(|entry| entry.id).collect();
        while !ids.is_empty() && self.random.random_ratio(1, 6) {
            self.pause(3).await;
            self.client.call(Request::Renew { ids: ids.clone(), form: ClaimForm::IdsOnly }).await?;
        }
        while !ids.is_empty() {
            let some = ids.split_off(self.random.random_range(0..ids.len()));
            let nack = |mode| Request::Nack { ids: some.clone(), mode };
            let request = match self.random.random_range(0..20) {
                0..5 => nack(NackMode::Fail),
                5..8 => nack(NackMode::Silent),
                8 => nack(NackMode::Fatal),
                9 => return self.crash().await,
                10 => {
                    self.forgotten = some;
                    continue;
                }
                _ => Request::Ack { ids: some },
            };
            self.client.call(request).await?;
        }
        Ok(())
    }

    /// Abandons its entries, and comes back under a new name.
    async fn crash(&mut self) -> Result<()> {
        self.client.close();
        // While leases are held, abandoned ones would use up MAXPENDING, and nothing else would be tested.
        let has_limit = self.client.queue.plan.queue.groups[&self.client.group].max_pending > 0;
        if has_limit || self.random.random_ratio(1, 3) {
            self.pause(SLOWDOWN).await;
            self.client.call(Request::DeleteConsumer).await?;
        }
        self.client.consumer = format!("worker-{}-{}", self.number, self.iterations);
        Ok(())
    }
}
