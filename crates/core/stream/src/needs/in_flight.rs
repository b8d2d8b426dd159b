//! The needs of a batch that a leader is about to propose. Its machine lacks the batches in flight, which move cursors and the ends
//! of streams. What those read themselves has been checked already.

use std::collections::BTreeMap;
use std::sync::Arc;

use rivermark_commands::command::Trim;
use rivermark_commands::{Batch, Blobs, CachedOnly, Command, InFlight, Needs};
use rivermark_types::{GroupName, StreamKey};

use super::demand::{Demand, Demands};
use super::{is_cold, of_batch_behind};
use crate::machine::Machine;

/// What a batch does to cold streams. Later batches look it up by key, and so need not decode the batch again.
#[derive(Default)]
struct Summary {
    shifts: BTreeMap<StreamKey, Shift>,
    is_unknown: bool,
}

/// The part of a [`Demand`] that changes what later commands read.
#[derive(Default)]
struct Shift {
    appended: u64,
    appended_bytes: u64,
    deleted: u64,
    reassigned: u64,
    trims: Vec<(Trim, u64)>,
    deliveries: Vec<(GroupName, u64)>,
    changes_groups: bool,
    /// The key gets another stream, or the stream changes in a way that has no bound.
    is_unknown: bool,
}

impl Machine {
    /// See [`rivermark_commands::StateMachine::foresee`].
    pub(crate) fn needs_behind(&self, next: &mut InFlight, earlier: &[InFlight], blobs: &dyn Blobs) -> Needs {
        if self.keyspace.usage().cold_bytes == 0 && self.cross_shard.streams().next().is_none() {
            return Needs::Blobs(Vec::new());
        }
        let Ok(batch) = Batch::decode(&next.payload) else { return Needs::Blobs(Vec::new()) };
        let commands: Vec<Command> =
            batch.parts.iter().flat_map(|part| part.iter().map_while(Result::ok)).collect();
        let (blobs, mut summary) = (CachedOnly(blobs), None);
        let view = self.view(self.time_at(batch.stamp), &blobs);
        let due = self.queues.due(&self.keyspace, view.now);
        let needs = of_batch_behind(&view, &commands, due.as_ref(), |demands| {
            summary = Some(self.summarise(demands));
            let summaries =
                earlier.iter().filter_map(|earlier| earlier.summary.as_ref()?.downcast_ref::<Summary>());
            summaries.for_each(|earlier| earlier.add_to(demands));
        });
        let summary =
            summary.unwrap_or_else(|| Summary { is_unknown: needs == Needs::Unknown, ..Summary::default() });
        next.summary = (summary.is_unknown || !summary.shifts.is_empty()).then(|| Arc::new(summary) as _);
        needs
    }

    fn summarise(&self, demands: &Demands<'_>) -> Summary {
        let cold = demands.by_key.iter().filter(|(key, _)| self.keyspace.get(key).is_some_and(is_cold));
        let shifts = cold.map(|(key, demand)| (StreamKey::clone(key), Shift::of(demand)));
        let replaced = demands
            .replaced
            .iter()
            .map(|key| (StreamKey::clone(key), Shift { is_unknown: true, ..Shift::default() }));
        Summary { shifts: shifts.chain(replaced).collect(), is_unknown: false }
    }
}

impl Summary {
    fn add_to(&self, demands: &mut Demands<'_>) {
        demands.is_unknown |= self.is_unknown;
        for (key, demand) in &mut demands.by_key {
            let Some(shift) = self.shifts.get(key) else { continue };
            demands.is_unknown |= shift.is_unknown;
            shift.add_to(demand);
        }
    }
}

impl Shift {
    fn of(demand: &Demand<'_>) -> Self {
        let &Demand {
            appended, appended_bytes, deleted, reassigned, changes_groups, reads_everything, ..
        } = demand;
        Self {
            appended,
            appended_bytes,
            deleted,
            reassigned,
            trims: demand.trims.clone(),
            deliveries: demand
                .deliveries
                .iter()
                .map(|(name, count)| (GroupName::clone(name), *count))
                .collect(),
            changes_groups,
            is_unknown: reads_everything,
        }
    }

    fn add_to(&self, demand: &mut Demand<'_>) {
        demand.appended += self.appended;
        demand.appended_bytes = demand.appended_bytes.saturating_add(self.appended_bytes);
        demand.deleted += self.deleted;
        demand.reassign(self.reassigned).changes_groups |= self.changes_groups;
        demand.trims.extend(&self.trims);
        for (name, count) in &self.deliveries {
            demand
                .deliveries
                .iter_mut()
                .filter(|(own, _)| **own == name)
                .for_each(|(_, own)| *own = own.saturating_add(*count));
        }
    }
}
