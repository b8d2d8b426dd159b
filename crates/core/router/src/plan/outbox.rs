//! Plans for atomic operations across shards. They go through the outbox of the first shard.

use rivermark_cluster::Topology;
use rivermark_commands::command::{
    CommandSpread, CopyKey, Move, MoveKind, Rename, ShardPair, Step, Transaction,
};
use rivermark_commands::query::QuerySpread;
use rivermark_commands::{Command, Outcome};
use rivermark_types::{ShardId, Slot, StreamKey};

use super::{Join, Plan, Unroutable, owner, plan_command, plan_query, single_shard};

/// A transaction, split by shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionPlan {
    /// In the order in which the transaction first needs the shards. Empty if it needs none.
    pub parts: Vec<(ShardId, Transaction)>,
    pub join: StepsJoin,
}

/// Where the outcome of each step comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StepsJoin(Vec<Source>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Source {
    /// The next outcome of this part.
    Part(usize),
    /// The next outcome of each of these parts, joined.
    Parts(Box<(Vec<usize>, Join)>),
}

/// Gives each shard its steps, in their order.
///
/// # Errors
/// [`Unroutable::CrossShard`] if what one shard does would depend on the state of another: the transaction has a WATCH or a script and
/// concerns several shards, or a single RENAME, COPY or XREADGROUP in it does.
pub fn plan_transaction(
    transaction: Transaction,
    topology: &Topology,
) -> Result<TransactionPlan, Unroutable> {
    let mut plan = TransactionPlan { parts: Vec::new(), join: StepsJoin::default() };
    let needs_one_shard = needs_one_shard(&transaction);
    let has_messages = transaction.commands().any(|command| matches!(command, Command::Publish(_)));
    if has_messages && transaction.watches.is_empty() {
        plan.part_of(first_shard(&transaction.steps, topology)?);
    }
    for watch in transaction.watches {
        let part = plan.part_of(owner(watch.0.slot(), topology)?);
        plan.parts[part].1.watches.push(watch);
    }
    for step in transaction.steps {
        match step {
            Step::Command(message @ Command::Publish(_)) => {
                plan.add(single_shard(plan.parts[0].0, message), Step::Command);
            }
            Step::Command(command) => {
                let is_indivisible = is_indivisible(&command);
                let planned = plan_command(command, topology)?;
                if is_indivisible && planned.parts.len() > 1 {
                    return Err(Unroutable::CrossShard);
                }
                plan.add(planned, Step::Command);
            }
            Step::Query(query) => plan.add(plan_query(query, topology)?, Step::Query),
        }
    }
    if needs_one_shard && plan.parts.len() > 1 { Err(Unroutable::CrossShard) } else { Ok(plan) }
}

/// The shard of the first step that needs one. Messages need none, and go with that step.
fn first_shard(steps: &[Step], topology: &Topology) -> Result<ShardId, Unroutable> {
    match steps.iter().find(|step| !matches!(step, Step::Command(Command::Publish(_)))) {
        Some(Step::Command(command)) => Ok(plan_command(command.clone(), topology)?.parts[0].0),
        Some(Step::Query(query)) => Ok(plan_query(query.clone(), topology)?.parts[0].0),
        None => owner(Slot::of(b""), topology),
    }
}

/// Two keys of different slots that the transaction needs on one shard. It fails once a migration separates them.
pub fn colocated_keys(transaction: &Transaction) -> Option<(&StreamKey, &StreamKey)> {
    fn in_two_slots<'a>(
        mut keys: impl Iterator<Item = &'a StreamKey>,
    ) -> Option<(&'a StreamKey, &'a StreamKey)> {
        let first = keys.next()?;
        Some((first, keys.find(|key| key.slot() != first.slot())?))
    }
    let Transaction { watches, steps } = transaction;
    if needs_one_shard(transaction) {
        return in_two_slots(watches.iter().map(|(key, _)| key).chain(steps.iter().flat_map(Step::keys)));
    }
    let indivisible = |step: &&Step| match step {
        Step::Command(command) => is_indivisible(command),
        Step::Query(query) => matches!(query.spread(), QuerySpread::Owner),
    };
    steps.iter().filter(indivisible).find_map(|step| in_two_slots(step.keys()))
}

fn needs_one_shard(transaction: &Transaction) -> bool {
    !transaction.watches.is_empty() || transaction.has_script()
}

/// XREADGROUP must read nothing if any of its streams lacks the group.
fn is_indivisible(step: &Command) -> bool {
    matches!(step.spread(), CommandSpread::Owner | CommandSpread::ReadGroup(_))
}

impl TransactionPlan {
    fn part_of(&mut self, shard: ShardId) -> usize {
        self.parts.iter().position(|(known, _)| *known == shard).unwrap_or_else(|| {
            self.parts.push((shard, Transaction { watches: Vec::new(), steps: Vec::new() }));
            self.parts.len() - 1
        })
    }

    fn add<R>(&mut self, plan: Plan<R>, step: impl Fn(R) -> Step) {
        let mut parts = plan.parts.into_iter().map(|(shard, request)| {
            let part = self.part_of(shard);
            self.parts[part].1.steps.push(step(request));
            part
        });
        let source = match parts.len() {
            1 => Source::Part(parts.next().expect("there is one")),
            _ => Source::Parts(Box::new((parts.collect(), plan.join))),
        };
        self.join.0.push(source);
    }
}

impl StepsJoin {
    /// Takes the outcomes of each part, and returns those of the steps.
    pub fn join(self, parts: Vec<Vec<Outcome>>) -> impl Iterator<Item = Outcome> {
        let mut parts: Vec<_> = parts.into_iter().map(Vec::into_iter).collect();
        self.0.into_iter().map(move |source| {
            let mut next = |part: usize| parts[part].next().expect("a shard answers each of its steps");
            match source {
                Source::Part(part) => next(part),
                Source::Parts(several) => several.1.join(several.0.into_iter().map(next).collect()),
            }
        })
    }
}

/// Returns the shard pair and the move, if the command is a RENAME or COPY from one shard to another.
pub fn plan_move(command: &Command, topology: &Topology) -> Option<(ShardPair, Move)> {
    let (&Command::Rename(Rename { ref from, ref to, if_exists })
    | &Command::Copy(CopyKey { ref from, ref to, if_exists })) = command
    else {
        return None;
    };
    let kind = if matches!(command, Command::Copy(_)) { MoveKind::Copy } else { MoveKind::Rename };
    let pair = ShardPair { from: topology.shard_of(from.slot())?, to: topology.shard_of(to.slot())? };
    (pair.from != pair.to).then(|| (pair, Move { from: from.clone(), to: to.clone(), kind, if_exists }))
}
