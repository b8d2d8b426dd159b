//! Replays a shard's log without its [orphans](super::ledger), so that their transactions and moves are absent everywhere.
//!
//! Later commands must not change their outcomes because of that: a WATCH would fail, and `*` would give another id. So the
//! log is applied unchanged to one machine, and a copy repeats what happened there, except for the orphans. If the copy cannot
//! follow, a later command has depended on an orphan. Then all orphans stay, because that loses no acknowledged write.

use std::collections::BTreeSet;

use rivermark_commands::command::{
    DeliveryPath, Fence, InboxMessage, NewEntryId, OutboxCommand, Route, ShardPair, Step, Transaction,
};
use rivermark_commands::{
    Batch, BlobResult, Blobs, Command, Outcome, Part, PartBuilder, PartOutcome, Rejection,
};
use rivermark_types::ShardId;

use super::ledger::Ledger;
use super::outline::Outline;
use crate::keyspace::Keyspace;
use crate::machine::{Applied, Machine};

const NOOP: Transaction = Transaction { watches: Vec::new(), steps: Vec::new() };

pub struct Pruner<'a> {
    ledger: &'a Ledger,
    shard: ShardId,
    /// The shard pairs with orphans in the snapshot; `None` before the first batch.
    in_snapshot: Option<BTreeSet<ShardPair>>,
    in_log: BTreeSet<ShardPair>,
    /// The machine without orphans. It exists from the first one on, for as long as it can follow.
    copy: Option<Machine>,
}

pub struct PrunedShard {
    pub machine: Machine,
    /// The shard pairs whose orphans were left out.
    pub removed: BTreeSet<ShardPair>,
    /// The shard pairs whose orphans are still in the machine.
    pub kept: BTreeSet<ShardPair>,
}

impl<'a> Pruner<'a> {
    pub fn new(ledger: &'a Ledger, shard: ShardId) -> Self {
        Self { ledger, shard, in_snapshot: None, in_log: BTreeSet::new(), copy: None }
    }

    /// Applies the next batch of the log to `machine`, which began as the shard's snapshot.
    ///
    /// # Errors
    /// A blob is missing.
    pub fn apply(&mut self, machine: &mut Machine, batch: &Batch, blobs: &dyn Blobs) -> BlobResult<()> {
        self.in_snapshot.get_or_insert_with(|| self.ledger.pairs_with_orphans(self.shard, machine));
        let had_orphans = !self.in_log.is_empty();
        for command in batch.parts.iter().flat_map(Part::iter).flatten() {
            self.in_log.extend(self.pair_of_orphan(&command));
        }
        if !had_orphans && !self.in_log.is_empty() {
            self.copy = Some(machine.clone());
        }
        if let Some(copy) = &mut self.copy {
            copy.migration.offered.clone_from(&machine.migration.offered);
        }
        let applied = machine.try_apply(batch, blobs)?;
        if let Some(mut copy) = self.copy.take() {
            let has_detached = machine.slot_epoch() != copy.slot_epoch();
            let parts = batch
                .parts
                .iter()
                .zip(&applied.parts)
                .map(|(part, outcome)| self.prune(part, outcome, copy.slot_epoch()));
            let pruned = Batch { stamp: batch.stamp, parts: parts.collect() };
            let repeated = copy.try_apply(&pruned, blobs)?;
            self.copy = (has_followed(&applied, &repeated) && sends_the_same(machine, &copy, has_detached))
                .then_some(copy);
        }
        Ok(())
    }

    pub fn finish(self, machine: Machine) -> PrunedShard {
        let mut kept =
            self.in_snapshot.unwrap_or_else(|| self.ledger.pairs_with_orphans(self.shard, &machine));
        match self.copy {
            Some(machine) => PrunedShard { machine, removed: self.in_log, kept },
            None => {
                kept.extend(self.in_log);
                PrunedShard { machine, removed: BTreeSet::new(), kept }
            }
        }
    }

    fn pair_of_orphan(&self, command: &Command) -> Option<ShardPair> {
        let Command::Outbox(outbox_command) = command else { return None };
        let (OutboxCommand::Deliver { message_id, message: InboxMessage::Part(_), .. }
        | OutboxCommand::Receive { message_id, .. }
        | OutboxCommand::ReceivePiece { message_id, .. }) = **outbox_command
        else {
            return None;
        };
        self.ledger.is_orphan(message_id).then_some(message_id.shard_pair)
    }

    fn prune(&self, part: &Part, outcome: &PartOutcome, slot_epoch: u64) -> Part {
        let PartOutcome::Applied(outcomes) = outcome else { return part.clone() };
        let mut pruned = PartBuilder::new(part.session, part.first_sequence, part.acknowledged_below);
        let mut commands = part.iter();
        for outcome in outcomes {
            let Some(Ok(mut command)) = commands.next() else { break };
            if self.pair_of_orphan(&command).is_some() {
                leave_out(&mut command, outcome);
            }
            pin(&mut command, outcome);
            // A step of the outbox needs no route, but a command that stands in for it does.
            let mut route = commands.take_route().unwrap_or_default();
            if command == Command::Transaction(NOOP) {
                route = Route { slot_epoch, ..Route::default() };
            }
            pruned.push_routed(&route, &command);
        }
        pruned.finish()
    }
}

/// The orphan keeps its message number, and a reservation ends at the same point as before.
fn leave_out(orphan: &mut Command, outcome: &Outcome) {
    orphan.change_transaction(|part| *part = NOOP);
    if let Command::Outbox(command) = orphan
        && let OutboxCommand::ReceivePiece { message_id, .. } = **command
    {
        let message = InboxMessage::Cancel;
        let via = DeliveryPath::OutboxRelay;
        *orphan = match outcome {
            Outcome::Integer(_) => Command::Transaction(NOOP),
            _ => OutboxCommand::Deliver { message_id, message, via }.into(),
        };
    }
}

/// Changes a command so that it has this outcome again, although the state differs.
fn pin(command: &mut Command, outcome: &Outcome) {
    // The steps that finish cross-shard work, and leases, have effects even if their outcome is a rejection.
    let posts = matches!(command.fence(), Fence::CrossShard(receivers) if !receivers.is_empty());
    let has_effect = matches!(command, Command::Outbox(_)) && !posts;
    match outcome {
        Outcome::EntryId(id)
            if let Command::XAdd(add) = command
                && add.id.idempotent_id().is_none() =>
        {
            add.id = NewEntryId::Exact(*id)
        }
        Outcome::PartialTrim(partial) if let Some(id) = partial.added => pin(command, &Outcome::EntryId(id)),
        Outcome::Transaction(outcomes) | Outcome::Posted { own: outcomes, .. } => {
            command.change_transaction(|transaction| pin_steps(transaction, outcomes));
        }
        Outcome::Rejected(Rejection::Skipped) => *command = Command::Transaction(NOOP),
        Outcome::Rejected(_) | Outcome::WatchFailed if !has_effect => *command = Command::Transaction(NOOP),
        _ => {}
    }
}

fn pin_steps(transaction: &mut Transaction, outcomes: &[Outcome]) {
    transaction.watches.clear();
    for (step, outcome) in transaction.steps.iter_mut().zip(outcomes) {
        if let Step::Command(command) = step {
            pin(command, outcome);
        }
    }
}

fn has_followed(original: &Applied, copy: &Applied) -> bool {
    original.parts.iter().zip(&copy.parts).all(|outcomes| match outcomes {
        (PartOutcome::Applied(original), PartOutcome::Applied(copy)) => has_no_new_rejection(original, copy),
        (original, copy) => original == copy,
    })
}

fn has_no_new_rejection(original: &[Outcome], copy: &[Outcome]) -> bool {
    original.iter().zip(copy).all(|outcomes| match outcomes {
        (Outcome::Rejected(_), _) => true,
        // The log does not say what a script has read.
        (Outcome::Script(_), _) => false,
        (Outcome::Transaction(original), Outcome::Transaction(copy))
        | (Outcome::Posted { own: original, .. }, Outcome::Posted { own: copy, .. }) => {
            has_no_new_rejection(original, copy)
        }
        (_, copy) => !matches!(copy, Outcome::Rejected(_)),
    })
}

/// Other shards have received what the original sent, so an orphan must not have left with a stream or a slot.
fn sends_the_same(original: &Machine, copy: &Machine, has_detached: bool) -> bool {
    fn leaving(machine: &Machine) -> impl Iterator<Item = Outline> {
        machine.cross_shard.outbox.streams().map(|leaving| Outline::of(leaving.object.view()))
    }
    fn detached(machine: &Machine) -> impl Iterator<Item = Outline> {
        let keys = machine.migration.detached_keys().into_iter().flat_map(Keyspace::objects);
        keys.map(|(_, object)| Outline::of(object))
    }
    original.cross_shard.outbox.next_ids() == copy.cross_shard.outbox.next_ids()
        && leaving(original).eq(leaving(copy))
        && (!has_detached || detached(original).eq(detached(copy)))
}
