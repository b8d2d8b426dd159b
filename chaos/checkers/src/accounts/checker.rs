//! Follows an audit step by step.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_types::EntryId;

use super::audit::{Action, Audit, Certainty, DeadLetter, Step, View};
use super::change::{Change, Checked};
use super::counts::{AuditCounts, Case};
use super::ledger::Ledger;
use rivermark_oracle::{Findings, Invariant, Violation};

/// Compares every account in every view with the books. It stops at the first violation, from which others would follow.
pub fn check(audit: &Audit) -> (Findings, AuditCounts) {
    let Some(Step { view, .. }) = audit.steps.first() else { return Default::default() };
    let ledgers = (0..view.groups.len()).map(|group| Ledger::new(group, audit.may_lack_memory)).collect();
    let counts = AuditCounts::default();
    let mut checker = Checker {
        ledgers,
        before: view,
        dumped: view,
        is_importing: false,
        payloads: BTreeMap::new(),
        counts,
    };
    let violation = |place: &str, events, (invariant, what)| Violation {
        invariant,
        message: format!("audit {:?}, {place}: {what}", audit.keys.first().map_or("", String::as_str)),
        events,
    };
    let in_step = audit.steps.iter().enumerate().find_map(|(number, step)| {
        let broken = checker.follow(step).err()?;
        Some(violation(&format!("step {number} {:?}", step.command), vec![number], broken))
    });
    let found = in_step.or_else(|| {
        Some(violation(
            "at the end",
            Vec::new(),
            checker.check_dead_letters(audit.dead_letters.as_ref()?).err()?,
        ))
    });
    for ledger in checker.ledgers {
        checker.counts.note(Case::Groups);
        checker.counts += ledger.counts;
    }
    (Vec::from_iter(found).into(), checker.counts)
}

struct Checker<'a> {
    ledgers: Vec<Ledger>,
    before: &'a View,
    dumped: &'a View,
    is_importing: bool,
    /// After a restore, an id may be used again.
    payloads: BTreeMap<EntryId, BTreeSet<u64>>,
    counts: AuditCounts,
}

impl<'a> Checker<'a> {
    fn follow(&mut self, step: &'a Step) -> Checked {
        match step.action {
            Action::Dump => self.dumped = self.before,
            Action::Restore => self.before = self.dumped,
            Action::BeginImport | Action::EndImport => self.is_importing = step.action == Action::BeginImport,
            _ => {}
        }
        let change = self.change(step);
        check_entries(&change)?;
        self.count(&change);
        for (id, payload) in &step.view.entries {
            self.payloads.entry(*id).or_default().insert(*payload);
        }
        self.before = &step.view;
        self.in_each_group(|_, ledger| ledger.follow(&change))
    }

    fn change(&self, step: &'a Step) -> Change<'a> {
        let before = self.before;
        let after = &step.view;
        let named = if let Action::Delete(id, _) = step.action { Some(id) } else { None };
        let new = after.entries.keys().filter(|id| !before.entries.contains_key(id));
        let passed =
            before.delayed.iter().filter(|(id, payload)| Some(**id) != named && !has(after, **payload));
        let appended: Vec<EntryId> = new.chain(passed.map(|(id, _)| id)).copied().collect();
        let deleted = named.filter(|id| {
            before.entries.contains_key(id) || self.ledgers.iter().any(|ledger| ledger.has_copy(*id))
        });
        let gone = before.entries.keys().chain(&appended).filter(|id| !after.entries.contains_key(id));
        let trimmed = gone.copied().filter(|id| Some(*id) != deleted).collect();
        let has_timers = step.certainty != Certainty::Isolated
            && (!self.is_importing || step.action == Action::BeginImport);
        let timer = |is_set: fn(&View) -> bool| has_timers && (is_set(before) || is_set(after));
        let trims = match step.action {
            Action::Add { trims, .. } => trims && !before.has_full_error,
            _ => matches!(step.action, Action::Trim(_)),
        };
        Change {
            step,
            before,
            appended,
            deleted,
            trimmed,
            is_importing: self.is_importing,
            may_trim_unfinished: (trims && !self.is_importing)
                || timer(|view| view.has_retain_age || (view.has_retain_bytes && !view.has_full_error)),
            has_retention: timer(|view| view.has_retain_age || view.has_retain_bytes),
        }
    }

    fn count(&mut self, change: &Change<'_>) {
        match change.step.action {
            Action::Full => self.counts.note(Case::Full),
            Action::Refused => self.counts.note(Case::Refused),
            Action::Discard { .. } => self.counts.note(Case::DeadLetterDiscarded),
            Action::Rename => self.counts.note(Case::Renamed),
            Action::Restore => self.counts.note(Case::Restored),
            Action::EndImport => self.counts.note(Case::Imported),
            _ => {}
        }
        if change.has_retention && !change.trimmed.is_empty() {
            self.counts.note(Case::Retention);
        }
        for (before, after) in change.before.groups.iter().zip(&change.step.view.groups) {
            if after.queued > before.queued {
                self.counts.note(Case::Queued);
            } else if before.queued > 0 && after.order_modulus.is_none() {
                self.counts.note(Case::Released);
            }
        }
        if change.step.certainty == Certainty::ReplyLost {
            self.counts.note(Case::LostReplies);
        }
    }

    fn check_dead_letters(&mut self, all: &[DeadLetter]) -> Checked {
        for DeadLetter { job, payload, .. } in all {
            if self.payloads.get(job).is_some_and(|known| !known.contains(payload)) {
                return Err((
                    Invariant::JobOwned,
                    format!("a dead letter of {job} has the fields of another entry"),
                ));
            }
        }
        self.in_each_group(|group, ledger| {
            ledger.check_dead_letters(
                &all.iter().filter(|it| it.group == group).map(|it| it.job).collect::<Vec<_>>(),
            )
        })
    }

    fn in_each_group(&mut self, check: impl Fn(usize, &mut Ledger) -> Checked) -> Checked {
        self.ledgers.iter_mut().enumerate().try_for_each(|(group, ledger)| {
            check(group, ledger).map_err(|(invariant, what)| (invariant, format!("in group {group}, {what}")))
        })
    }
}

fn has(view: &View, payload: u64) -> bool {
    view.entries.values().chain(view.delayed.values()).any(|own| *own == payload)
}

/// The books take new entries from the views, so those must be exactly what the client has added.
fn check_entries(change: &Change<'_>) -> Checked {
    let Step { action, certainty, view, .. } = change.step;
    let before = change.before;
    let added = if let Action::Add { payload, .. } = action { Some(payload) } else { None };
    for id in &change.appended {
        let is_sent = |payload| Some(payload) == added || before.delayed.values().any(|due| due == payload);
        if !view.entries.get(id).is_none_or(is_sent) {
            return Err((Invariant::OnlyAttempted, format!("nobody has added {id}")));
        }
    }
    if *certainty == Certainty::Isolated && added.is_some_and(|payload| !has(view, *payload)) {
        return Err((Invariant::AcknowledgedPresent, "its entry is missing".to_owned()));
    }
    let has_trimmed = *certainty == Certainty::Isolated && !change.trimmed.is_empty();
    if *action == Action::Full && (has_trimmed || !before.has_full_error) {
        return Err((
            Invariant::RefusedHasNoEffect,
            "it got FULL, but has trimmed, or FULL-ERROR is off".to_owned(),
        ));
    }
    if *action == Action::Refused && view != before {
        return Err((Invariant::RefusedHasNoEffect, "it was refused, but has changed the stream".to_owned()));
    }
    Ok(())
}
