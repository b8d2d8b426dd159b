//! The ledger of one group. It follows every offer by its id, where the server has only counters.
//!
//! Views say *when* an offer has ended, so the ledger needs no clock. *How* it has ended follows from what the client did to it.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use rivermark_oracle::{Account, Invariant};
use rivermark_types::EntryId;

use crate::accounts::audit::{Action, Certainty, GroupView, Ownership, References};
use crate::accounts::change::{Change, Checked};
use crate::accounts::counts::{AuditCounts, Case};
use crate::accounts::order::Order;

/// Where the fields of a pending job are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Job {
    InStream,
    Redriven,
    /// Trimmed while the group had a DEADLETTER.
    Kept,
    Trimmed,
    Deleted,
}

/// The part of the ledger that a RESTORE takes back.
#[derive(Clone, Default)]
struct Offers {
    undelivered: BTreeSet<EntryId>,
    pending: BTreeMap<EntryId, Job>,
    account: Account,
    order: Order,
}

#[derive(Default)]
pub struct Ledger {
    group: usize,
    may_lack_memory: bool,
    ownership: Ownership,
    offers: Offers,
    dumped: Offers,
    /// How many dead letters each job that was ever pending must have.
    dead_letters: BTreeMap<EntryId, i64>,
    /// Jobs that a REDRIVE may have sent, and that have not arrived.
    redriving: Vec<EntryId>,
    /// Whether a REDRIVE with COUNT has lost its reply, so that it may still take any dead letter.
    has_stray_redrive: bool,
    /// Jobs for which the order of a command and a timer matters, and is not known.
    in_doubt: BTreeSet<EntryId>,
    /// Whether the current step has several correct results. The ledger then adopts the server's account.
    is_step_in_doubt: bool,
    pub counts: AuditCounts,
}

impl Ledger {
    pub fn new(group: usize, may_lack_memory: bool) -> Self {
        Self { group, may_lack_memory, ..Self::default() }
    }

    pub fn has_copy(&self, id: EntryId) -> bool {
        matches!(self.offers.pending.get(&id), Some(Job::Redriven | Job::Kept))
    }

    /// Records a step, and compares the result with the server's account.
    pub fn follow(&mut self, change: &Change<'_>) -> Checked {
        let step = change.step;
        let view = &change.step.view.groups[self.group];
        let ownership = if change.is_importing { Ownership::NoPolicy } else { view.ownership };
        self.note_races(change, ownership);
        if self.ownership != ownership {
            self.ownership = ownership;
            self.counts.note(Case::OwnershipChanged);
        }
        match step.action {
            Action::Dump => self.dumped = self.offers.clone(),
            Action::Restore => self.offers = self.dumped.clone(),
            _ => {}
        }
        let earlier = self.offers.account;
        for id in &change.appended {
            self.offers.undelivered.insert(*id);
            self.count(Case::Added);
        }
        self.act(change, view)?;
        self.remove_entries(change)?;
        if step.certainty != Certainty::Isolated {
            self.receive_redriven(view);
        }
        self.end_vanished(change, view)?;
        self.compare(change, view, &earlier)?;
        let Offers { undelivered, pending, order, .. } = &mut self.offers;
        let in_stream = pending.iter().filter(|(_, job)| **job == Job::InStream).map(|(id, _)| id);
        order.follow(change, self.group, in_stream.chain(&*undelivered).copied().collect())
    }

    /// The ledger assumes that an action came before the timers. Without its reply, that may be wrong.
    fn note_races(&mut self, change: &Change<'_>, ownership: Ownership) {
        let has_timers = change.has_retention
            || !change.before.delayed.is_empty()
            || !self.redriving.is_empty()
            || [self.ownership, ownership] != [Ownership::NoPolicy; 2];
        self.is_step_in_doubt = change.step.certainty == Certainty::ReplyLost && has_timers;
        if !self.is_step_in_doubt {
            return;
        }
        // In these cases, the other order would not show in the account at once.
        if change.step.action.resets_accounts() {
            self.in_doubt.extend(self.offers.pending.keys().chain(&self.redriving));
        }
        if ownership != self.ownership {
            self.in_doubt.extend(&change.trimmed);
        }
        self.in_doubt.extend(change.deleted);
    }

    fn act(&mut self, change: &Change<'_>, view: &GroupView) -> Checked {
        let own = self.group;
        match &change.step.action {
            Action::Read { group, is_noack, delivered } if *group == own => {
                return self.read(change, *is_noack, delivered.as_deref());
            }
            Action::Ack { group, ids } if *group == own => {
                for id in ids {
                    self.end(*id, Case::Acked);
                }
            }
            Action::ForceClaim { id, .. } if !view.pending.contains_key(id) => {}
            Action::ForceClaim { group, id } | Action::ForceNack { group, id } if *group == own => {
                let exists = change.before.entries.contains_key(id) || change.appended.contains(id);
                if exists && !self.offers.pending.contains_key(id) {
                    self.count(Case::Forced);
                    self.offers.pending.insert(*id, Job::InStream);
                }
            }
            Action::SetId { group } if *group == own => self.move_cursor(change, view),
            Action::DeleteConsumer { group, consumer }
                if *group == own && self.ownership == Ownership::NoPolicy =>
            {
                let held = change.before.groups[own].pending.iter().filter(|(_, holder)| *holder == consumer);
                for (id, _) in held {
                    self.end(*id, Case::ConsumerDeleted);
                }
            }
            Action::Redrive { group, jobs, may_repeat } if *group == own => {
                self.redriving.extend(jobs);
                self.has_stray_redrive |= may_repeat;
            }
            Action::Discard { group, job } if *group == own => {
                *self.dead_letters.entry(*job).or_default() -= 1;
                if self.has_stray_redrive {
                    self.in_doubt.insert(*job);
                }
            }
            Action::Delete(id, References::Drop) => self.end(*id, Case::DelRef),
            Action::Trim(References::Drop) => {
                for id in &change.trimmed {
                    // Without the reply, retention may have removed the entry instead.
                    if !(self.has_copy(*id) || (change.has_retention && view.pending.contains_key(id))) {
                        self.end(*id, Case::DelRef);
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn move_cursor(&mut self, change: &Change<'_>, view: &GroupView) {
        let entries = change.before.entries.keys().chain(&change.appended);
        let ahead: BTreeSet<EntryId> = entries.copied().filter(|id| *id > view.cursor).collect();
        for id in take(&mut self.offers.undelivered).symmetric_difference(&ahead) {
            self.count(if ahead.contains(id) { Case::MovedBack } else { Case::Skipped });
        }
        let before = &change.before.groups[self.group];
        // A job that XNACK has delayed is in progress, although it may look as if it had never started.
        let is_ordered = view.order_modulus.is_some() && !change.is_importing && before.waiting == 0;
        if view.cursor < before.cursor && is_ordered {
            // A redriven job has its own copy, and does not wait for the cursor.
            let waits = |id: &EntryId| self.offers.pending.get(id) != Some(&Job::Redriven);
            let unstarted: Vec<_> = before.unstarted.intersection(&ahead).copied().filter(waits).collect();
            for _ in &unstarted {
                self.counts.note(Case::QueuedAhead);
            }
            self.offers.order.rewind(unstarted.into_iter(), &ahead);
        }
        self.offers.undelivered = ahead;
    }

    fn read(&mut self, change: &Change<'_>, is_noack: bool, delivered: Option<&[EntryId]>) -> Checked {
        let view = &change.step.view.groups[self.group];
        for id in self.offers.undelivered.range(..=view.cursor).copied().collect::<Vec<_>>() {
            self.offers.undelivered.remove(&id);
            let is_delivered = delivered.map(|ids| ids.contains(&id));
            if self.offers.pending.contains_key(&id) && !(is_noack && self.ownership == Ownership::NoPolicy) {
                self.count(Case::OfferedTwice);
            } else if change.payload(id).is_some_and(|payload| view.filters_out(payload)) {
                if is_delivered == Some(true) {
                    return Err((Invariant::FilterExact, format!("{id} was delivered, but does not match")));
                }
                self.count(Case::Filtered);
            } else if is_delivered == Some(false) && view.order_modulus.is_none() {
                return Err((Invariant::DeliveredAtLeastOnce, format!("the read has skipped {id}")));
            } else if is_noack && view.order_modulus.is_none() {
                self.count(Case::NoAck);
            } else {
                self.offers.pending.insert(id, Job::InStream);
                self.offers.order.pass(id);
            }
        }
        Ok(())
    }

    fn remove_entries(&mut self, change: &Change<'_>) -> Checked {
        if let Some(id) = change.deleted {
            if self.offers.undelivered.remove(&id) {
                self.count(Case::DeletedUndelivered);
            }
            if let Some(job) = self.offers.pending.get_mut(&id) {
                *job = Job::Deleted;
            }
        }
        for id in &change.trimmed {
            let mut is_unfinished = self.offers.undelivered.remove(id);
            if is_unfinished
                && self.ownership != Ownership::NoPolicy
                && self.offers.pending.get(id) == Some(&Job::InStream)
            {
                self.count(Case::OfferedTwice);
                // A timer may have ended the job first.
                self.is_step_in_doubt |= change.step.certainty != Certainty::Isolated;
            } else if is_unfinished {
                self.count(Case::TrimmedUndelivered);
            }
            if let Some(job @ Job::InStream) = self.offers.pending.get_mut(id) {
                // RETAIN-ACKED removes a job that has just become a dead letter.
                let is_pending = change.step.view.groups[self.group].pending.contains_key(id);
                is_unfinished |= self.ownership != Ownership::DeadLetter || is_pending;
                if is_unfinished || change.may_trim_unfinished {
                    *job = if self.ownership == Ownership::DeadLetter { Job::Kept } else { Job::Trimmed };
                }
            }
            if self.may_lack_copy(change, id) {
                self.in_doubt.insert(*id);
            }
            if change.may_trim_unfinished || !is_unfinished {
                continue;
            }
            // A job that returns may have been finished when RETAIN-ACKED removed its entry.
            let may_return =
                self.has_stray_redrive || self.redriving.contains(id) || self.in_doubt.contains(id);
            if !may_return && change.step.certainty != Certainty::ReplyLost {
                return Err((
                    Invariant::RetentionExact,
                    format!("the unfinished job {id} has left the stream"),
                ));
            }
            self.is_step_in_doubt = true;
        }
        Ok(())
    }

    /// At `maxmemory`, only one of the groups in which a trimmed job is pending is sure to get a copy of it.
    fn may_lack_copy(&self, change: &Change<'_>, id: &EntryId) -> bool {
        let wants_copy =
            |group: &&GroupView| group.ownership == Ownership::DeadLetter && group.pending.contains_key(id);
        self.may_lack_memory && change.before.groups.iter().filter(wants_copy).count() > 1
    }

    fn receive_redriven(&mut self, view: &GroupView) {
        let is_pending = |id: &EntryId| self.offers.pending.contains_key(id);
        let new: Vec<EntryId> = view.pending.keys().copied().filter(|id| !is_pending(id)).collect();
        for id in new {
            if !self.redriving.contains(&id) {
                if self.redriving.is_empty() && !self.has_stray_redrive {
                    continue;
                }
                // A job gets a new id if its own is taken, or lies beyond the end of a restored stream.
                self.in_doubt.extend(self.redriving.iter().chain([&id]));
                self.doubt_stray_redrive();
            }
            self.receive(id);
        }
        // A job that is pending already arrives without a trace in the view, except in the account.
        let unseen = view.account.offered.saturating_sub(self.offers.account.offered);
        if unseen > 0 {
            let pending = self.redriving.iter().copied().filter(|id| self.offers.pending.contains_key(id));
            let pending: Vec<EntryId> = pending.collect();
            self.is_step_in_doubt |= self.has_stray_redrive || pending.len() as u64 >= unseen;
            if pending.len() as u64 == unseen {
                for id in pending {
                    // The earlier offer is discarded, unless a timer has just made it a dead letter.
                    if self.ownership == Ownership::DeadLetter
                        && view.account.discarded == self.offers.account.discarded
                    {
                        self.end(id, Case::DeadLettered);
                    }
                    self.receive(id);
                }
            }
        }
    }

    fn doubt_stray_redrive(&mut self) {
        if self.has_stray_redrive {
            self.in_doubt.extend(self.dead_letters.iter().filter(|(_, count)| **count > 0).map(|(id, _)| id));
        }
    }

    fn receive(&mut self, id: EntryId) {
        if let Some(index) = self.redriving.iter().position(|sent| *sent == id) {
            self.redriving.remove(index);
        }
        *self.dead_letters.entry(id).or_default() -= 1;
        self.count(Case::Redriven);
        if self.offers.pending.insert(id, Job::Redriven).is_some() {
            self.count(Case::OfferedTwice);
        }
    }

    /// Ends the jobs that are no longer pending, although the client has not ended them.
    fn end_vanished(&mut self, change: &Change<'_>, view: &GroupView) -> Checked {
        let vanished =
            self.offers.pending.clone().into_iter().filter(|(id, _)| !view.pending.contains_key(id));
        for (id, job) in vanished {
            self.is_step_in_doubt |= self.in_doubt.contains(&id);
            let case = match (job, self.ownership) {
                (Job::Deleted, _) => Case::DeletedPending,
                (Job::Kept, Ownership::DeadLetter) => Case::TrimmedToDeadLetter,
                (Job::Trimmed | Job::Kept, _) => Case::TrimmedPending,
                (_, Ownership::DeadLetter) => Case::DeadLettered,
                (Job::Redriven, Ownership::NoPolicy) if change.has_retention => Case::TrimmedPending,
                _ if self.is_step_in_doubt => Case::DeadLettered,
                _ => {
                    return Err((
                        Invariant::JobOwned,
                        format!("{id} is no longer pending, but nothing has ended it"),
                    ));
                }
            };
            self.end(id, case);
        }
        Ok(())
    }

    fn compare(&mut self, change: &Change<'_>, view: &GroupView, earlier: &Account) -> Checked {
        let Offers { undelivered, pending, account, .. } = &mut self.offers;
        if let Some(id) = view.pending.keys().find(|id| !pending.contains_key(id)) {
            return Err((Invariant::PendingExact, format!("{id} is pending without an open offer")));
        }
        let open = (undelivered.len() + pending.len()) as u64;
        *account = if change.is_importing {
            Account { offered: open, open, ..Account::default() }
        } else {
            Account { open, ..*account }
        };
        if view.account == *account {
            self.counts.note(Case::Equal);
            return Ok(());
        }
        if !(self.is_step_in_doubt && view.account.open == open && view.account.can_follow(earlier)) {
            let what = format!("the server has {:?}, but the client's records say {account:?}", view.account);
            return Err((Invariant::AccountExact, what));
        }
        *account = view.account;
        let before = change.before;
        self.in_doubt.extend(before.groups[self.group].pending.keys().chain(&self.redriving));
        if change.step.certainty == Certainty::ReplyLost {
            self.in_doubt.extend(before.entries.keys().chain(&change.appended));
        }
        self.counts.note(Case::InDoubt);
        Ok(())
    }

    /// `found` has the job of each of the group's dead letters.
    pub fn check_dead_letters(&mut self, found: &[EntryId]) -> Checked {
        for id in self.dead_letters.keys().chain(found).collect::<BTreeSet<_>>() {
            let expected = self.dead_letters.get(id).copied().unwrap_or_default();
            let count = found.iter().filter(|job| *job == id).count();
            if usize::try_from(expected) == Ok(count) {
                self.counts.note(Case::JobsTraced);
            } else if self.in_doubt.contains(id) {
                self.counts.note(Case::JobsInDoubt);
            } else {
                return Err((
                    Invariant::JobOwned,
                    format!("{id} has {count} dead letters instead of {expected}"),
                ));
            }
        }
        Ok(())
    }

    /// Does nothing unless the job is pending.
    fn end(&mut self, id: EntryId, case: Case) {
        if self.offers.pending.remove(&id).is_some() {
            let dead_letters = self.dead_letters.entry(id).or_default();
            if matches!(case, Case::DeadLettered | Case::TrimmedToDeadLetter) {
                *dead_letters += 1;
            }
            self.count(case);
        }
    }

    fn count(&mut self, case: Case) {
        let account = &mut self.offers.account;
        let counter = match case {
            Case::Added | Case::MovedBack | Case::Forced | Case::Redriven => &mut account.offered,
            Case::Acked | Case::NoAck => &mut account.acknowledged,
            Case::DeadLettered | Case::TrimmedToDeadLetter => &mut account.dead_lettered,
            Case::TrimmedUndelivered | Case::TrimmedPending => &mut account.lost,
            Case::Filtered => &mut account.filtered,
            _ => &mut account.discarded,
        };
        *counter += 1;
        self.counts.note(case);
    }
}
