//! Executes the writes of a run again that a migration has refused, in their order and under the new slot map.
//!
//! A shard that refuses one command of a run refuses all later ones that were planned with it, so none has overtaken it. Keys that
//! shared a shard may be apart now, so the writes may need several runs, or a task.
//!
//! The writes that were held back behind a refusal for load come here too, and run unless they acknowledge a job.

use std::collections::VecDeque;
use std::sync::Arc;

use rivermark_cluster::Topology;
use rivermark_commands::Rejection;
use rivermark_protocol::ReplyError;
use rivermark_shards::Origin;
use tokio::time::Instant;

use super::order::OrderScope;
use super::run::FinishedRun;
use super::shard_outcomes::RefusedWrite;
use super::writes::Writes;
use crate::clients::Client;
use crate::cluster::reply::Answer;
use crate::execute::dispatch::route_command;
use crate::execute::exclusive::{TaskResult, perform};
use crate::execute::task::Next;
use crate::node::Node;

/// Commands, each with the position of its reply in the run.
type Pending = VecDeque<(usize, RefusedWrite)>;

pub struct Replanner {
    pub node: Arc<Node>,
    pub client: Arc<Client>,
    /// The origin of the connection.
    pub origin: Origin,
}

impl Replanner {
    pub async fn complete(self, run: &mut FinishedRun) {
        let (writes, mut planned) = run.take_refused();
        let mut pending = Pending::from(writes);
        while let Some((position, RefusedWrite { command, rejection })) = pending.front() {
            let is_outdated = *rejection == Some(Rejection::Resharded);
            let error = match rejection {
                Some(rejection) if rejection.depends_on_load() => {
                    run.refused_adds.note_refusal(command);
                    rejection.into()
                }
                _ if self.origin.has_failed() || run.refused_adds.forbids(command) => ReplyError::Skipped,
                _ if is_outdated && !self.node.shards.slot_map_changed(&planned).await => {
                    self.origin.fail();
                    ReplyError::Resharded
                }
                _ => {
                    let latest = self.node.shards.topology();
                    if latest.slot_map_epoch() != planned.slot_map_epoch() {
                        for (_, write) in &mut pending {
                            write.rejection.take_if(|it| *it == Rejection::Resharded);
                        }
                    }
                    planned = latest;
                    self.execute_first(&planned, &mut pending, run).await;
                    continue;
                }
            };
            run.answer(*position, error.into());
            pending.pop_front();
        }
    }

    /// Executes the first command, and as many behind it as fit into one run. Those that are refused stay pending.
    async fn execute_first(&self, topology: &Topology, pending: &mut Pending, run: &mut FinishedRun) {
        let mut collected: Option<(Writes, OrderScope)> = None;
        let mut parts = Vec::new();
        while let Some((position, RefusedWrite { command, rejection })) = pending.front() {
            if rejection.as_ref().is_some_and(Rejection::depends_on_load) {
                break;
            }
            if run.refused_adds.forbids(command) {
                run.answer(*position, ReplyError::Skipped.into());
                pending.pop_front();
                continue;
            }
            match route_command(command.clone(), topology) {
                Next::Propose(shard, command) => {
                    // As one transaction, the commands would be refused again.
                    let own = OrderScope::planned(shard, &command, topology).without_transaction();
                    let (writes, all) =
                        collected.get_or_insert_with(|| (Writes::new(self.origin.clone(), own), own));
                    *all = all.and(own);
                    if !all.fits_one_run() {
                        break;
                    }
                    self.client.written.add(shard);
                    match writes.push(topology, shard, &command, own) {
                        Ok(part) => parts.push((*position, part)),
                        Err(error) => run.answer(*position, error.into()),
                    }
                }
                Next::Exclusive(task) if collected.is_none() => {
                    self.client.written.add_all();
                    let TaskResult::Answer(answer) =
                        perform(Arc::clone(&self.node), Arc::clone(&self.client), task, None, Instant::now())
                            .await
                    else {
                        unreachable!("every write has an answer")
                    };
                    if answer.is_unavailable() {
                        self.origin.fail();
                    }
                    run.answer(*position, answer);
                    pending.pop_front();
                    return;
                }
                _ => break,
            }
            pending.pop_front();
        }
        let (writes, _) = collected.expect("the first command is a write or a task");
        let mut batches = writes.start(&self.node.shards.clients).await;
        let mut refused = Pending::new();
        for (position, part) in parts {
            match batches[part].take_refused() {
                Some(write) => refused.push_back((position, write)),
                None => run.answer(position, Answer::from(batches[part].take())),
            }
        }
        for write in refused.into_iter().rev() {
            pending.push_front(write);
        }
    }
}
