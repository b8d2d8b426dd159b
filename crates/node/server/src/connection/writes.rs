//! The writes of a run, in two stages. See [`super::order`].

use std::sync::Arc;

use rivermark_cluster::Topology;
use rivermark_commands::command::{Route, Step, Transaction};
use rivermark_commands::{Command, Outcome};
use rivermark_shards::{EncodedCommands, Origin, ShardClients, SubmitFuture, Unavailable};
use rivermark_types::ShardId;

use super::order::{Class, Footprint};
use super::read_batch::ReadBatch;

#[derive(Debug)]
pub struct Writes {
    origin: Origin,
    footprint: Footprint,
    parts: Vec<Part>,
}

#[derive(Debug)]
struct Part {
    stage: Stage,
    shard: ShardId,
    slot_epoch: u64,
    footprint: Footprint,
    commands: EncodedCommands,
    submitted: Option<SubmitFuture>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// XADDs, as long as only XACKs are in the second stage.
    First,
    Second,
}

impl Writes {
    /// For a run whose first write has this footprint.
    pub fn new(origin: Origin, footprint: Footprint) -> Self {
        Self { origin, footprint, parts: Vec::new() }
    }

    pub fn shards(&self) -> impl Iterator<Item = ShardId> {
        self.parts.iter().map(|part| part.shard)
    }

    /// Returns the index of the part that will have the command's outcome.
    ///
    /// # Errors
    /// The command is too large. The others are not affected.
    pub fn push(
        &mut self,
        topology: &Topology,
        shard: ShardId,
        command: &Command,
        footprint: Footprint,
    ) -> Result<usize, Unavailable> {
        self.footprint = self.footprint.and(footprint);
        let is_first = footprint.class == Class::Adds && self.footprint.class != Class::Ordered;
        let stage = if is_first { Stage::First } else { Stage::Second };
        let index =
            self.parts.iter().position(|part| (part.stage, part.shard) == (stage, shard)).unwrap_or_else(
                || {
                    let route = Route { slot_epoch: topology.slot_epoch(shard), receivers: Vec::new() };
                    self.parts.push(Part {
                        stage,
                        shard,
                        slot_epoch: route.slot_epoch,
                        footprint,
                        commands: EncodedCommands::routed(route),
                        submitted: None,
                    });
                    self.parts.len() - 1
                },
            );
        let part = &mut self.parts[index];
        if stage == Stage::Second {
            part.footprint = part.footprint.and(footprint);
        }
        part.commands.try_push(command).map(|()| index)
    }

    /// Immediately submits the writes that need not wait. The future submits the rest, and returns the outcomes of each
    /// part.
    pub fn start(
        mut self,
        clients: &Arc<ShardClients>,
    ) -> impl Future<Output = Vec<ReadBatch>> + Send + use<> {
        self.submit(Stage::First, clients);
        let held_back = (!self.footprint.may_overlap()).then(|| Arc::clone(clients));
        if held_back.is_none() {
            self.submit(Stage::Second, clients);
        }
        async move {
            let mut batches: Vec<_> = self.parts.iter().map(|_| ReadBatch::whole(Ok(Vec::new()))).collect();
            self.collect(&mut batches).await;
            match held_back {
                None => {}
                Some(_) if batches.iter().any(ReadBatch::is_refused) => {
                    self.refuse(Stage::Second, &mut batches)
                }
                Some(clients)
                    if let Some(index) =
                        self.parts.iter().position(|part| part.footprint.has_ack_behind_add) =>
                {
                    batches[index] = Box::pin(self.parts[index].transact(&self.origin, &clients)).await;
                }
                Some(clients) => {
                    self.submit(Stage::Second, &clients);
                    self.collect(&mut batches).await;
                }
            }
            batches
        }
    }

    fn submit(&mut self, stage: Stage, clients: &ShardClients) {
        for part in self.parts.iter_mut().filter(|part| part.stage == stage) {
            part.submitted =
                Some(clients.submit_from(&self.origin, part.shard, std::mem::take(&mut part.commands)));
        }
    }

    /// Has a stage planned again together with the refused commands that it must not overtake.
    fn refuse(&mut self, stage: Stage, batches: &mut [ReadBatch]) {
        for (part, batch) in self.parts.iter_mut().zip(batches).filter(|(part, _)| part.stage == stage) {
            *batch = ReadBatch::of_unsent(std::mem::take(&mut part.commands).into_commands());
        }
    }

    /// Submitted commands are in flight whether or not they are polled, so they can be awaited sequentially.
    async fn collect(&mut self, batches: &mut [ReadBatch]) {
        for (part, batch) in self.parts.iter_mut().zip(batches) {
            if let Some(submitted) = &mut part.submitted {
                *batch = ReadBatch::of_writes((&mut *submitted).await, submitted.take_refused());
                part.submitted = None;
            }
        }
    }
}

impl Part {
    /// Applies all commands or none. In that case they are planned again, in smaller runs.
    async fn transact(&mut self, origin: &Origin, clients: &ShardClients) -> ReadBatch {
        let commands = std::mem::take(&mut self.commands).into_commands();
        let steps = commands.iter().cloned().map(Step::Command).collect();
        let mut encoded =
            EncodedCommands::routed(Route { slot_epoch: self.slot_epoch, receivers: Vec::new() });
        if encoded.try_push(&Command::Transaction(Transaction { watches: Vec::new(), steps })).is_err() {
            return ReadBatch::of_unsent(commands);
        }
        match clients.submit_from(origin, self.shard, encoded).await.map(|mut outcomes| outcomes.pop()) {
            Ok(Some(Outcome::Transaction(outcomes))) => ReadBatch::whole(Ok(outcomes)),
            Ok(_) => ReadBatch::of_unsent(commands),
            Err(error) => ReadBatch::whole(Err(error)),
        }
    }
}
