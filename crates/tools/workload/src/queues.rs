//! Work queues: streams with policies, whose producers and workers do everything that a policy has a rule for.
//!
//! The clients never look at a clock of their own. They choose due times by the shard's, which they read for the oracle anyway.

mod actors;
mod client;
mod plans;
mod settling;
mod wire;

use std::rc::Rc;
use std::sync::Arc;

use anyhow::{Context, Result};
use futures_util::future::{join_all, try_join_all};
use rivermark_oracle::queues::Queue;

use self::actors::{Actor, Role};
use self::client::{QueueClient, SharedQueue};
use crate::connection::Nodes;
use crate::recorder::Recorder;

/// The clients of a queue are numbered from a multiple of this.
const CLIENTS_MAX: u64 = 100;

pub struct QueueOptions<'a> {
    pub nodes: Rc<dyn Nodes>,
    pub recorder: Arc<Recorder>,
    pub seed: u64,
    /// The longest pause between a client's commands.
    pub pause_ms_max: u64,
    /// Whether one queue has groups with ORDERFIELD and FILTER, which would complete an upgrade.
    pub has_keys: bool,
    /// What the keys of the queue with this number begin with, including a hash tag. Consecutive ones should be in different
    /// shards.
    pub prefix: &'a dyn Fn(u32) -> String,
}

pub struct Queues {
    queues: Vec<Rc<SharedQueue>>,
    seed: u64,
    pause_ms_max: u64,
}

impl Queues {
    pub fn new(options: &QueueOptions<'_>) -> Self {
        let share = |plan| SharedQueue::new(plan, Rc::clone(&options.nodes), Arc::clone(&options.recorder));
        let queues = plans::all(options).into_iter().map(share).collect();
        Self { queues, seed: options.seed, pause_ms_max: options.pause_ms_max }
    }

    /// Creates the streams and groups with their policies, and works until `is_over`.
    ///
    /// # Errors
    /// If a command gets a reply that no fault explains.
    pub async fn run(&self, is_over: impl Fn() -> bool) -> Result<()> {
        let is_over = &is_over;
        let run = async |(index, queue): (u64, &Rc<SharedQueue>)| {
            settling::prepare(&mut QueueClient::new(queue, index)).await?;
            let actor = |(number, role): (u64, Role)| {
                let mut actor = Actor::new(queue, role, number, self.seed, self.pause_ms_max);
                async move {
                    while !is_over() {
                        actor.step().await?;
                    }
                    anyhow::Ok(())
                }
            };
            let numbers = index * CLIENTS_MAX..;
            try_join_all(numbers.zip(Role::all(&queue.plan)).map(actor)).await.map(drop)
        };
        join_all((0..).zip(&self.queues).map(&run)).await.into_iter().collect()
    }

    /// Finishes the work that is left, and reads the final state. After a leader change, that takes as long as leases are held.
    ///
    /// # Errors
    /// If the cluster does not serve.
    pub async fn settle(&self) -> Result<()> {
        let settle = async |queue: &Rc<SharedQueue>| {
            let settled = settling::settle(&mut QueueClient::new(queue, 0)).await;
            settled.with_context(|| format!("cannot drain {}", queue.plan.queue.key))
        };
        try_join_all(self.queues.iter().map(&settle)).await.map(drop)
    }

    /// What has been recorded so far, by the number of the queue, and without failovers.
    pub fn recorded(&self) -> Vec<Queue> {
        self.queues.iter().map(|queue| queue.recorded()).collect()
    }
}
