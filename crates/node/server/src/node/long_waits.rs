//! Finds the clients that wait without getting an error, and records them with the refusals.
//!
//! Connections only say whether they wait, and count their answers. So the path of a request reads no clock for this.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rivermark_inspect::Text;
use rivermark_inspect::status::{Message, Name};
use rivermark_types::{ConnectionId, ShardId};
use tokio::time::Instant;

use super::Node;
use crate::telemetry::refusals::{Cause, Refusal, Subject};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Longer than a failover.
const SHARD_WAIT_MAX: Duration = Duration::from_secs(4);
/// A single command may take several round trips, or wait behind large ones.
const CLIENT_WAIT_MAX: Duration = Duration::from_secs(10);
/// A client that was refused is likely to try again within this time.
const RECONNECT_WITHIN: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
struct Wait {
    /// The number of the awaited answer.
    answer: u64,
    since: Instant,
    is_counted: bool,
}

#[derive(Default)]
struct Sampler {
    clients: BTreeMap<ConnectionId, Wait>,
    silent_shards: BTreeSet<ShardId>,
    /// How many connections have been refused, and when that last changed.
    refused_connections: Option<(u64, Instant)>,
}

/// Runs until the node stops.
pub(super) async fn record(node: Arc<Node>) {
    let mut sampler = Sampler::default();
    let mut rounds = node.cluster.raft.ticks(SAMPLE_INTERVAL);
    while node.lifetime.stopping.run_until_cancelled(rounds.tick()).await.is_some() {
        sampler.sample_shards(&node);
        sampler.sample_clients(&node);
        sampler.sample_connections(&node);
    }
}

impl Sampler {
    /// This also covers the clients that give up and reconnect, none of which waits for long.
    fn sample_shards(&mut self, node: &Node) {
        let before = std::mem::take(&mut self.silent_shards);
        for (shard, waited) in node.shards.clients.unanswered() {
            if waited >= SHARD_WAIT_MAX {
                let count = u64::from(!before.contains(&shard));
                let refusal = Refusal {
                    cause: Cause::NoAnswer,
                    subject: Subject::Shard(shard),
                    user: b"",
                    count,
                    waited,
                };
                node.telemetry.refusals.record(&refusal, "");
                self.silent_shards.insert(shard);
            }
        }
    }

    fn sample_clients(&mut self, node: &Node) {
        let before = std::mem::take(&mut self.clients);
        if node.clients.pauses.holds(true).is_some() {
            return;
        }
        let cause = if node.shards.clients.waits_for_script() {
            Cause::ScriptWait
        } else if node.clients.reply_budget.is_short() {
            Cause::ReplyMemory
        } else {
            Cause::LongWait
        };
        for client in node.clients.all() {
            let Some(answer) = client.io_stats.awaited_answer().filter(|_| !client.is_blocked()) else {
                continue;
            };
            let known = before.get(&client.id).copied().filter(|wait| wait.answer == answer);
            let mut wait = known.unwrap_or(Wait { answer, since: Instant::now(), is_counted: false });
            let waited = wait.since.elapsed();
            if waited >= CLIENT_WAIT_MAX {
                let info = client.info();
                let count = u64::from(!std::mem::replace(&mut wait.is_counted, true));
                let refusal = Refusal { count, waited, ..Refusal::new(cause, info.account.name()) };
                let detail = format!("client {} after {}", client.id, info.command.to_uppercase());
                node.telemetry.refusals.record(&refusal, detail);
                if cause == Cause::ScriptWait {
                    // The time behind a script says nothing about what the client waits for next.
                    continue;
                }
            }
            self.clients.insert(client.id, wait);
        }
    }

    /// A client that was refused at `maxclients` waits outside for as long as the node is full, however seldom it tries.
    fn sample_connections(&mut self, node: &Node) {
        let refusals = &node.telemetry.refusals;
        let refused = refusals.counted(Cause::MaxClients);
        let known = self.refused_connections.filter(|(count, _)| *count == refused);
        let (_, refused_at) = *self.refused_connections.insert(known.unwrap_or((refused, Instant::now())));
        let is_full = node.clients.count() >= node.config.maxclients.get();
        if refused == 0 || !is_full || refused_at.elapsed() >= RECONNECT_WITHIN {
            return;
        }
        let mut by_user = BTreeMap::<Bytes, usize>::new();
        for client in node.clients.all() {
            *by_user.entry(client.account().name().clone()).or_default() += 1;
        }
        if let Some((user, count)) = by_user.into_iter().max_by_key(|(_, count)| *count) {
            let detail = Message::from("the user ")
                .and(Message::naming(Name::User(user.clone()), Text(user)))
                .and(format!(" has {count} of its connections"));
            refusals.record(&Refusal { count: 0, ..Refusal::new(Cause::MaxClients, b"") }, detail);
        }
    }
}
