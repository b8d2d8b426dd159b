//! The needs of a batch that a leader is about to propose. Its machine lacks the batches in flight, which move cursors and the ends
//! of streams. What those read themselves has been checked already.

use std::collections::BTreeMap;

use rivermark_commands::command::Trim;
use rivermark_types::{GroupName, StreamKey};

use crate::needs::access::{Access, Accesses};

/// What a batch does to cold streams. Later batches look it up by key, and so need not decode the batch again.
#[derive(Default)]
pub(crate) struct Summary {
    pub(crate) shifts: BTreeMap<StreamKey, InFlightEffect>,
    pub(crate) is_unknown: bool,
}

/// The part of a [`Access`] that changes what later commands read.
#[derive(Default)]
pub(crate) struct InFlightEffect {
    pub(crate) appended: u64,
    pub(crate) appended_bytes: u64,
    pub(crate) deleted: u64,
    pub(crate) reassigned: u64,
    pub(crate) trims: Vec<(Trim, u64)>,
    pub(crate) deliveries: Vec<(GroupName, u64)>,
    pub(crate) changes_groups: bool,
    /// The key gets another stream, or the stream changes in a way that has no bound.
    pub(crate) is_unknown: bool,
}

impl Summary {
    pub(crate) fn add_to(&self, accesses: &mut Accesses<'_>) {
        accesses.is_unknown |= self.is_unknown;
        for (key, access) in &mut accesses.by_key {
            let Some(shift) = self.shifts.get(key) else { continue };
            accesses.is_unknown |= shift.is_unknown;
            shift.add_to(access);
        }
    }
}

impl InFlightEffect {
    pub(crate) fn of(access: &Access<'_>) -> Self {
        let &Access {
            appended, appended_bytes, deleted, reassigned, changes_groups, reads_everything, ..
        } = access;
        Self {
            appended,
            appended_bytes,
            deleted,
            reassigned,
            trims: access.trims.clone(),
            deliveries: access
                .deliveries
                .iter()
                .map(|(name, count)| (GroupName::clone(name), *count))
                .collect(),
            changes_groups,
            is_unknown: reads_everything,
        }
    }

    fn add_to(&self, access: &mut Access<'_>) {
        access.appended += self.appended;
        access.appended_bytes = access.appended_bytes.saturating_add(self.appended_bytes);
        access.deleted += self.deleted;
        access.reassign(self.reassigned).changes_groups |= self.changes_groups;
        access.trims.extend(&self.trims);
        for (name, count) in &self.deliveries {
            for (_, own) in access.deliveries.iter_mut().filter(|(own, _)| **own == name) {
                *own = own.saturating_add(*count);
            }
        }
    }
}
