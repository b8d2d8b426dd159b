//! Executes the writes of a run again that a migration has refused, in their order and under the new slot map.
//!
//! A shard that refuses one command of a run refuses all later ones that were planned with it, so none has overtaken it. Keys that
//! shared a shard may be apart now, so the writes may need several runs, or a task.

use std::collections::VecDeque;
use std::sync::Arc;

use rivermark_cluster::Topology;
use rivermark_commands::{Command, Outcome, Rejection};
use rivermark_protocol::ReplyError;
use rivermark_shards::Origin;

use super::order::Footprint;
use super::run::FinishedRun;
use super::writes::Writes;
use crate::clients::Client;
use crate::cluster::reply::Answer;
use crate::execute::dispatch::route_command;
use crate::execute::exclusive::{TaskResult, perform};
use crate::execute::task::Next;
use crate::node::Node;

/// Commands, each with the position of its reply in the run.
type Pending = VecDeque<(usize, Command)>;

pub struct Replanner {
    pub node: Arc<Node>,
    pub client: Arc<Client>,
    /// That of the connection.
    pub origin: Origin,
}

impl Replanner {
    pub async fn complete(self, run: &mut FinishedRun) {
        let (writes, planned) = run.take_refused();
        let (mut pending, mut outdated) = (Pending::from(writes), Some(planned));
        while let Some(&(position, _)) = pending.front() {
            let failure = match outdated.take() {
                _ if self.origin.has_failed() => Some(ReplyError::Skipped),
                Some(planned) if !self.node.shards.slot_map_changed(&planned).await => {
                    Some(ReplyError::Resharded)
                }
                _ => None,
            };
            if let Some(error) = failure {
                self.origin.fail();
                pending.pop_front();
                run.answer(position, error.into());
                continue;
            }
            let topology = self.node.shards.topology();
            outdated = self.execute_first(&topology, &mut pending, run).await.then_some(topology);
        }
    }

    /// Executes the first command, and as many behind it as fit into one run. Returns whether some were refused again.
    async fn execute_first(&self, topology: &Topology, pending: &mut Pending, run: &mut FinishedRun) -> bool {
        let mut collected: Option<(Writes, Footprint)> = None;
        let mut parts = Vec::new();
        while let Some((position, command)) = pending.front() {
            match route_command(&self.node, command.clone(), topology) {
                Next::Propose(shard, command) => {
                    let own = Footprint::of_write(shard, &command, topology.settings().pipeline_order());
                    let (writes, all) =
                        collected.get_or_insert_with(|| (Writes::new(self.origin.clone(), own), own));
                    *all = all.and(own);
                    if !all.fits_one_run() {
                        break;
                    }
                    match writes.push(topology, shard, &command, own) {
                        Ok(part) => parts.push((*position, part)),
                        Err(error) => run.answer(*position, error.into()),
                    }
                }
                Next::Exclusive(task) if collected.is_none() => {
                    let TaskResult::Answer(answer) =
                        perform(Arc::clone(&self.node), Arc::clone(&self.client), task).await
                    else {
                        unreachable!("only WATCH has no answer")
                    };
                    if answer.is_unavailable() {
                        self.origin.fail();
                    }
                    run.answer(*position, answer);
                    pending.pop_front();
                    return false;
                }
                _ => break,
            }
            pending.pop_front();
        }
        let (writes, _) = collected.expect("the first command is a write or a task");
        let mut batches = writes.start(&self.node.shards.clients).await;
        let mut refused = Pending::new();
        for (position, part) in parts {
            match batches[part].take() {
                Ok(Outcome::Rejected(Rejection::Resharded)) => {
                    refused.push_back((position, batches[part].take_refused()))
                }
                outcome => run.answer(position, Answer::from(outcome)),
            }
        }
        let is_refused = !refused.is_empty();
        refused.append(pending);
        *pending = refused;
        is_refused
    }
}
