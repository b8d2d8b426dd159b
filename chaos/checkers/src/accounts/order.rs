//! `key_order` in an audit, where ORDERFIELD and FILTER change, and cursors move back.

use std::collections::BTreeSet;

use rivermark_types::EntryId;

use super::audit::{Action, Certainty, GroupView, key_of};
use super::change::{Change, Checked};
use rivermark_oracle::Invariant;

/// The jobs of a group that must not start yet.
#[derive(Clone, Default)]
pub struct Order {
    modulus: Option<u64>,
    /// The open offers whose entries were in the stream, in the last view.
    open: BTreeSet<EntryId>,
    /// Jobs that the cursor has passed, and that have had an open predecessor of their key ever since.
    blocked: BTreeSet<EntryId>,
}

impl Order {
    /// Must be called for each job that a read makes pending.
    pub fn pass(&mut self, id: EntryId) {
        self.blocked.insert(id);
    }

    /// The cursor has moved back. The jobs after it that have not started go behind the entries that are `offered` again.
    pub fn rewind(&mut self, unstarted: impl Iterator<Item = EntryId>, offered: &BTreeSet<EntryId>) {
        self.blocked.extend(unstarted);
        self.open.extend(offered);
    }

    /// `open` has the open offers whose entries are in the stream now.
    pub fn follow(&mut self, change: &Change<'_>, group: usize, open: BTreeSet<EntryId>) -> Checked {
        let step = change.step;
        let view = &change.step.view.groups[group];
        if self.modulus != view.order_modulus {
            self.modulus = view.order_modulus;
            self.blocked.clear();
        }
        if let Action::ForceClaim { group: named, id } | Action::ForceNack { group: named, id } = step.action
            && named == group
            && change.is_importing
        {
            self.blocked.remove(&id);
        }
        let key = |id: &EntryId| key_of(*step.view.entries.get(id)?, view.order_modulus?);
        let before = std::mem::replace(&mut self.open, open);
        let predecessor = |id: &EntryId| {
            let own = key(id).filter(|_| view.pending.contains_key(id) && self.open.contains(id))?;
            self.open
                .range(..id)
                .find(|earlier| before.contains(earlier) && key(earlier) == Some(own))
                .copied()
        };
        self.blocked.retain(|id| predecessor(id).is_some());
        if let Some(id) = self.blocked.iter().find(|id| !view.unstarted.contains(id)) {
            let earlier = predecessor(id).expect("it is blocked");
            let what = format!("{id} was delivered while {earlier}, which has the same key, was unfinished");
            return Err((Invariant::KeyOrder, what));
        }
        self.check_count(change, &change.before.groups[group], view)
    }

    fn check_count(&self, change: &Change<'_>, before: &GroupView, view: &GroupView) -> Checked {
        let is_read = matches!(change.step.action, Action::Read { .. });
        let most = match view.order_modulus {
            None if !change.is_importing => 0,
            // The import has copied which jobs are queued, so its end may only release some.
            Some(_) if change.step.action == Action::EndImport => before.queued,
            Some(_) if is_read && change.step.certainty == Certainty::Isolated => {
                let ahead = before.pending.keys().filter(|id| **id > before.cursor).count() as u64;
                before.queued.max(view.max_queued + ahead)
            }
            _ => u64::MAX,
        };
        let allowed = self.blocked.len() as u64..=most.min(view.unstarted.len() as u64);
        if allowed.contains(&view.queued) {
            return Ok(());
        }
        Err((
            Invariant::KeyOrder,
            format!("it reports {} queued entries, instead of {allowed:?}", view.queued),
        ))
    }
}
