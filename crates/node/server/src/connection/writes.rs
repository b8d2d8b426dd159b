//! The writes of a run, in two phases. See [`super::order`].

use std::sync::Arc;

use rivermark_cluster::Topology;
use rivermark_commands::command::{References, Route, Step, Transaction, TrimPrecision};
use rivermark_commands::{Command, Outcome};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_shards::{EncodedCommands, Origin, ShardClients, SubmitFuture, Unavailable};
use rivermark_types::ShardId;
use rivermark_types::limits::LIGHT_STEPS_MAX;

use super::order::{Class, OrderScope};
use super::shard_outcomes::ShardOutcomes;

/// What a command counts towards [`LIGHT_STEPS_MAX`] in a transaction that no client has asked for.
const COMMAND_STEPS: u64 = 16;
/// The same for a trim with `~` and without LIMIT, which removes about this many entries at most.
const TRIM_STEPS: u64 = 10_000;
/// The same for a command that must not be part of such a transaction.
const ENDLESS: u64 = u64::MAX;

#[derive(Debug)]
pub struct Writes {
    origin: Origin,
    scope: OrderScope,
    parts: Vec<ShardWrites>,
}

#[derive(Debug)]
struct ShardWrites {
    phase: Phase,
    shard: ShardId,
    slot_epoch: u64,
    scope: OrderScope,
    commands: EncodedCommands,
    /// The sum of [`steps_in_transaction`].
    steps: u64,
    submitted: Option<SubmitFuture>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// XADDs, as long as only XACKs are in the second phase.
    First,
    Second,
}

impl Writes {
    /// Begins the writes of a run whose first write has this scope.
    pub fn new(origin: Origin, scope: OrderScope) -> Self {
        Self { origin, scope, parts: Vec::new() }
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
        scope: OrderScope,
    ) -> Result<usize, Unavailable> {
        self.scope = self.scope.and(scope);

        let is_first = scope.class == Class::Adds && self.scope.class != Class::Ordered
            || mutants::is_on(Mutant::ReadBeforeAcks)
                && matches!(command, Command::Transaction(it) if it.commands().next().is_none());
        let phase = if is_first { Phase::First } else { Phase::Second };
        let index =
            self.parts.iter().position(|part| (part.phase, part.shard) == (phase, shard)).unwrap_or_else(
                || {
                    let route = Route { slot_epoch: topology.slot_epoch(shard), receivers: Vec::new() };
                    self.parts.push(ShardWrites {
                        phase,
                        shard,
                        slot_epoch: route.slot_epoch,
                        scope,
                        commands: EncodedCommands::routed(route),
                        steps: 0,
                        submitted: None,
                    });
                    self.parts.len() - 1
                },
            );
        let part = &mut self.parts[index];
        part.steps = part.steps.saturating_add(steps_in_transaction(command));
        if phase == Phase::Second {
            part.scope = part.scope.and(scope);
        }
        part.commands.try_push(command).map(|()| index)
    }

    /// Immediately submits the writes that need not wait. The future submits the rest, and returns the outcomes of each
    /// part.
    pub fn start(
        mut self,
        clients: &Arc<ShardClients>,
    ) -> impl Future<Output = Vec<ShardOutcomes>> + Send + use<> {
        let steps = self.parts.iter().map(|part| part.steps).fold(0, u64::saturating_add);
        let is_one_transaction = self.scope.gains_from_transaction() && steps <= LIGHT_STEPS_MAX;
        let may_overlap =
            self.scope.may_overlap() || is_one_transaction && mutants::is_on(Mutant::MergeWithoutTransaction);
        if may_overlap {
            self.submit(Phase::First, clients);
            self.submit(Phase::Second, clients);
        } else if !is_one_transaction {
            self.submit(Phase::First, clients);
        }
        let clients = if may_overlap { None } else { Some(Arc::clone(clients)) };
        async move {
            let mut batches: Vec<_> =
                self.parts.iter().map(|_| ShardOutcomes::whole(Ok(Vec::new()))).collect();
            self.collect(&mut batches).await;
            if let Some(clients) = clients {
                self.send_held_back(is_one_transaction, &clients, &mut batches).await;
            }
            batches
        }
    }

    /// Sends the writes that had to wait for the outcomes in `batches`, and collects their own.
    async fn send_held_back(
        &mut self,
        is_one_transaction: bool,
        clients: &ShardClients,
        batches: &mut [ShardOutcomes],
    ) {
        let needs_transaction = |part: &ShardWrites| part.scope.dependencies.has_ack_behind_add;
        if batches.iter().any(ShardOutcomes::is_refused) {
            self.refuse(Phase::Second, batches);
        } else if is_one_transaction {
            Box::pin(self.transact(&[Phase::First, Phase::Second], clients, batches)).await;
        } else if self.parts.iter().any(|part| needs_transaction(part) && part.steps == ENDLESS) {
            self.refuse(Phase::Second, batches);
        } else if self.parts.iter().any(needs_transaction) {
            Box::pin(self.transact(&[Phase::Second], clients, batches)).await;
        } else {
            self.submit(Phase::Second, clients);
            self.collect(batches).await;
        }
    }

    fn submit(&mut self, phase: Phase, clients: &ShardClients) {
        for part in self.parts.iter_mut().filter(|part| part.phase == phase) {
            part.submitted =
                Some(clients.submit_from(&self.origin, part.shard, std::mem::take(&mut part.commands)));
        }
    }

    /// Has a phase planned again, in runs that need no transaction, and behind the refused commands that it must not overtake.
    fn refuse(&mut self, phase: Phase, batches: &mut [ShardOutcomes]) {
        for (part, batch) in self.parts.iter_mut().zip(batches).filter(|(part, _)| part.phase == phase) {
            *batch = ShardOutcomes::of_unsent(std::mem::take(&mut part.commands).into_commands());
        }
    }

    /// Awaits the outcomes of the submitted commands. Submitted commands are in flight whether or not they are polled, so they can
    /// be awaited sequentially.
    async fn collect(&mut self, batches: &mut [ShardOutcomes]) {
        for (part, batch) in self.parts.iter_mut().zip(batches) {
            if let Some(submitted) = &mut part.submitted {
                *batch = ShardOutcomes::of_writes((&mut *submitted).await, submitted.take_refused());
                part.submitted = None;
            }
        }
    }

    /// Applies all commands of these phases or none. In that case they are planned again, in smaller runs.
    async fn transact(&mut self, phases: &[Phase], clients: &ShardClients, batches: &mut [ShardOutcomes]) {
        debug_assert!(self.scope.is_on_one_shard());
        let mut parts = Vec::new();
        for phase in phases {
            if let Some(index) = self.parts.iter().position(|part| part.phase == *phase) {
                parts.push((index, std::mem::take(&mut self.parts[index].commands).into_commands()));
            }
        }
        let transaction = flatten(parts.iter().flat_map(|(_, commands)| commands));
        let ShardWrites { shard, slot_epoch, .. } = self.parts[0];
        let mut encoded = EncodedCommands::routed(Route { slot_epoch, receivers: Vec::new() });
        let result = match encoded.try_push(&transaction) {
            Ok(()) => clients.submit_from(&self.origin, shard, encoded).await,
            Err(_) => Ok(Vec::new()),
        };
        let mut applied = result.map(|mut outcomes| match outcomes.pop() {
            Some(Outcome::Transaction(steps)) => Some(steps.into_iter()),
            _ => None,
        });
        for (index, commands) in parts {
            batches[index] = match &mut applied {
                Ok(Some(steps)) => ShardOutcomes::whole(Ok(unflatten(&commands, steps))),
                Ok(None) => ShardOutcomes::of_unsent(commands),
                Err(error) => ShardOutcomes::whole(Err(error.clone())),
            };
        }
    }
}

/// Makes one transaction of all commands. Transactions do not nest, so those among the commands are replaced by their steps.
fn flatten<'a>(commands: impl Iterator<Item = &'a Command>) -> Command {
    let mut steps = Vec::new();
    for command in commands {
        if let Command::Transaction(inner) = command {
            debug_assert!(inner.watches.is_empty());
            steps.extend_from_slice(&inner.steps);
        } else {
            steps.push(Step::Command(command.clone()));
        }
    }
    Command::Transaction(Transaction { watches: Vec::new(), steps })
}

/// Takes the outcome of each command from the steps that [`flatten`] has made of it.
fn unflatten(commands: &[Command], steps: &mut impl Iterator<Item = Outcome>) -> Vec<Outcome> {
    let mut outcomes = Vec::with_capacity(commands.len());
    for command in commands {
        if let Command::Transaction(inner) = command {
            outcomes.push(Outcome::Transaction(steps.take(inner.steps.len()).collect()));
        } else {
            outcomes.extend(steps.next());
        }
    }
    outcomes
}

/// A transaction cannot slice a long trim, and hides from blocked readers what it removes and creates again. Such commands count as
/// endless, so that their run takes a second commit instead.
fn steps_in_transaction(command: &Command) -> u64 {
    if let Command::Transaction(inner) = command {
        return inner.commands().map(steps_in_transaction).fold(COMMAND_STEPS, u64::saturating_add);
    }
    if let Command::XAdd(add) = command
        && let Some(trim) = add.trim
    {
        let is_bounded =
            trim.precision == TrimPrecision::Blocks { limit: None } && trim.references == References::Keep;
        return if is_bounded { TRIM_STEPS } else { ENDLESS };
    }
    if matches!(
        command,
        Command::XTrim(_)
            | Command::XGroupDestroy(_)
            | Command::XGroupCreate(_)
            | Command::Rename(_)
            | Command::Copy(_)
            | Command::Restore(_)
    ) {
        ENDLESS
    } else {
        COMMAND_STEPS
    }
}
