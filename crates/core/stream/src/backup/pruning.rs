//! Replays a shard's log without its [orphans](super::ledger), so that their transactions and moves are absent everywhere.
//!
//! Later commands must not change their outcomes because of that: a WATCH would fail, and `*` would give another id. So the
//! log is applied unchanged to one machine, and a copy repeats what happened there, except for the orphans. If the copy cannot
//! follow, a later command has depended on an orphan. Then all orphans stay, because that loses no acknowledged write.

use std::collections::BTreeSet;

use rivermark_commands::command::{Carrier, Lane, Message, NewEntryId, Step, Transaction, Transfer};
use rivermark_commands::{Batch, Command, Outcome, Part, PartBuilder, PartOutcome, Rejection};
use rivermark_types::ShardId;

use super::ledger::Ledger;
use super::outline::Outline;
use crate::machine::{Applied, Machine};
use crate::outbox::outgoing::Parcel;

const NOTHING: Transaction = Transaction { watches: Vec::new(), steps: Vec::new() };

pub struct Pruner<'a> {
    ledger: &'a Ledger,
    shard: ShardId,
    /// The lanes with orphans in the snapshot; `None` before the first batch.
    in_snapshot: Option<BTreeSet<Lane>>,
    in_log: BTreeSet<Lane>,
    /// The machine without orphans. It exists from the first one on, for as long as it can follow.
    copy: Option<Machine>,
}

pub struct Pruned {
    pub machine: Machine,
    /// The lanes whose orphans were left out.
    pub removed: BTreeSet<Lane>,
    /// The lanes whose orphans are still in the machine.
    pub kept: BTreeSet<Lane>,
}

impl<'a> Pruner<'a> {
    pub fn new(ledger: &'a Ledger, shard: ShardId) -> Self {
        Self { ledger, shard, in_snapshot: None, in_log: BTreeSet::new(), copy: None }
    }

    /// Applies the next batch of the log to `machine`, which began as the shard's snapshot.
    pub fn apply(&mut self, machine: &mut Machine, batch: &Batch) {
        self.in_snapshot.get_or_insert_with(|| self.ledger.lanes_with_orphans(self.shard, machine));
        let had_orphans = !self.in_log.is_empty();
        for command in batch.parts.iter().flat_map(Part::iter).flatten() {
            self.in_log.extend(self.lane_of_orphan(&command));
        }
        if !had_orphans && !self.in_log.is_empty() {
            self.copy = Some(machine.clone());
        }
        let applied = machine.apply(batch);
        if let Some(mut copy) = self.copy.take() {
            let parts =
                batch.parts.iter().zip(&applied.parts).map(|(part, outcome)| self.prune(part, outcome));
            let repeated = copy.apply(&Batch { stamp: batch.stamp, parts: parts.collect() });
            self.copy = (has_followed(&applied, &repeated) && sends_the_same(machine, &copy)).then_some(copy);
        }
    }

    pub fn finish(self, machine: Machine) -> Pruned {
        let mut kept =
            self.in_snapshot.unwrap_or_else(|| self.ledger.lanes_with_orphans(self.shard, &machine));
        match self.copy {
            Some(machine) => Pruned { machine, removed: self.in_log, kept },
            None => {
                kept.extend(self.in_log);
                Pruned { machine, removed: BTreeSet::new(), kept }
            }
        }
    }

    fn lane_of_orphan(&self, command: &Command) -> Option<Lane> {
        let Command::Transfer(transfer) = command else { return None };
        match **transfer {
            Transfer::Deliver { parcel, message: Message::Part(_), .. }
            | Transfer::Receive { parcel, .. }
            | Transfer::ReceivePiece { parcel, .. } => self.ledger.is_orphan(parcel).then_some(parcel.lane),
            _ => None,
        }
    }

    fn prune(&self, part: &Part, outcome: &PartOutcome) -> Part {
        let PartOutcome::Applied(outcomes) = outcome else { return part.clone() };
        let mut pruned = PartBuilder::new(part.session, part.first_sequence, part.acknowledged_below);
        for (mut command, outcome) in part.iter().flatten().zip(outcomes) {
            if self.lane_of_orphan(&command).is_some() {
                leave_out(&mut command, outcome);
            }
            pin(&mut command, outcome);
            pruned.push(&command);
        }
        pruned.finish()
    }
}

/// The orphan keeps its place in the lane, and a reservation ends when it did.
fn leave_out(orphan: &mut Command, outcome: &Outcome) {
    let Command::Transfer(transfer) = orphan else { return };
    match &mut **transfer {
        Transfer::Deliver { message: Message::Part(part), .. } | Transfer::Receive { part, .. } => {
            *part = NOTHING.pack();
        }
        Transfer::ReceivePiece { .. } if matches!(outcome, Outcome::Integer(_)) => {
            *orphan = Command::Transaction(NOTHING);
        }
        Transfer::ReceivePiece { parcel, .. } => {
            **transfer =
                Transfer::Deliver { parcel: *parcel, message: Message::Cancel, carrier: Carrier::Courier };
        }
        _ => {}
    }
}

/// Changes a command so that it has this outcome again, although the state differs.
fn pin(command: &mut Command, outcome: &Outcome) {
    let is_refused = matches!(outcome, Outcome::Rejected(_) | Outcome::WatchFailed);
    match (&mut *command, outcome) {
        (Command::XAdd(add), Outcome::EntryId(id)) if !matches!(add.id, NewEntryId::Idempotent(_)) => {
            add.id = NewEntryId::Exact(*id);
        }
        (Command::Transaction(transaction), Outcome::Transaction(outcomes)) => {
            pin_steps(transaction, outcomes)
        }
        (Command::Transfer(transfer), _) => match (&mut **transfer, outcome) {
            (Transfer::Post { own, .. }, Outcome::Posted { own: outcomes, .. }) => pin_steps(own, outcomes),
            (
                Transfer::Deliver { message: Message::Part(part), .. } | Transfer::Receive { part, .. },
                Outcome::Transaction(outcomes),
            ) => {
                if let Ok(mut transaction) = Transaction::unpack(part) {
                    pin_steps(&mut transaction, outcomes);
                    *part = transaction.pack();
                }
            }
            // The other steps have effects even if their outcome is a rejection.
            (Transfer::Post { .. } | Transfer::BeginMove { .. } | Transfer::PostStream(..), _)
                if is_refused =>
            {
                *command = Command::Transaction(NOTHING);
            }
            (_, Outcome::Rejected(Rejection::Skipped)) => {
                *command = Command::Transaction(NOTHING);
            }
            _ => {}
        },
        _ if is_refused => *command = Command::Transaction(NOTHING),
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
        (Outcome::Transaction(original), Outcome::Transaction(copy))
        | (Outcome::Posted { own: original, .. }, Outcome::Posted { own: copy, .. }) => {
            has_no_new_rejection(original, copy)
        }
        (_, copy) => !matches!(copy, Outcome::Rejected(_)),
    })
}

/// Other shards have received what the original sent, so an orphan must not have left with a stream.
fn sends_the_same(original: &Machine, copy: &Machine) -> bool {
    fn leaving(machine: &Machine) -> impl Iterator<Item = Outline> {
        machine.transfers.outbox.oldest(usize::MAX).filter_map(|(_, message)| match message {
            Parcel::Stream(leaving) => Some(Outline::of(&leaving.stream)),
            _ => None,
        })
    }
    original.transfers.outbox.next_ids() == copy.transfers.outbox.next_ids()
        && leaving(original).eq(leaving(copy))
}
