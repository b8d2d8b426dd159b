//! Adds what policies make of a batch to its demands: dead letters, retries, removals at an XACK, and the alarms.

use std::borrow::Cow;

use bytes::Bytes;
use rivermark_commands::command::GroupRef;
use rivermark_types::limits::LIGHT_STEPS_MAX;
use rivermark_types::{EntryId, GroupName, StreamKey};

use super::demand::{Demand, Demands, PendingRead};
use super::is_cold;
use crate::queries::View;
use crate::queues::Due;
use crate::stream::Stream;

/// Up to this many open entries, a read that selects its entries fetches all of them.
const SELECTABLE_MAX: u64 = 4096;

impl<'a> Demands<'a> {
    /// `None` if the demand is not known.
    pub fn with_policies(mut self, view: &View<'_>, due: Option<&'a Due>) -> Option<Self> {
        if let Some(due) = due {
            let may_give_up = |group: &GroupRef| {
                view.keyspace
                    .get(&group.key)
                    .is_some_and(|stream| dead_letter(stream, &group.group).is_some())
            };
            let is_cold = |key| view.keyspace.get(key).is_some_and(is_cold);
            if due.leases.iter().chain(&due.waits).any(may_give_up) || due.retention.iter().any(is_cold) {
                return None;
            }
            due.delays.iter().for_each(|key| self.on(key).changes_tail = true);
            due.retention.iter().for_each(|key| _ = self.on(key));
        }
        self.add_policies(view);
        (!self.is_unknown && self.replaced.iter().all(|key| !self.by_key.contains_key(*key))).then_some(self)
    }

    fn add_policies(&mut self, view: &View<'_>) {
        let mut targets = Vec::new();
        for (key, demand) in &mut self.by_key {
            let Some(stream) = view.keyspace.get(key).filter(|stream| stream.has_policies()) else {
                continue;
            };
            self.is_unknown |= add_selection(stream, demand, view).is_none();
            add_own(stream, demand, view);
            let groups = demand.failing.iter().chain(demand.pending_reads.iter().map(|(name, _)| name));
            let names = groups.filter_map(|name| dead_letter(stream, name));
            targets.extend(names.map(|name| StreamKey::new(key.database(), name.clone())));
        }
        for target in
            targets.into_iter().filter(|key| view.keyspace.get(key).is_some_and(|it| !it.is_suspended()))
        {
            let demand = self.by_key.entry(Cow::Owned(target)).or_default();
            (demand.changes_tail, demand.appended_bytes) = (true, u64::MAX);
            demand.appended += LIGHT_STEPS_MAX;
        }
    }
}

/// COUNT does not bound a read that passes entries, and any command before it can make a queued entry ready. `None` if the
/// candidates are too many.
fn add_selection(stream: &Stream, demand: &mut Demand<'_>, view: &View<'_>) -> Option<()> {
    for (name, count) in &mut demand.deliveries {
        let Some(group) = stream.group(name).filter(|group| group.selection().is_some()) else { continue };
        let mut candidates = stream.entries.count_after(group.last_id, SELECTABLE_MAX + 1, view.blobs);
        *count = u64::MAX;
        if group.order_field().is_some() {
            candidates += group.pending.len() as u64;
            demand.pending_reads.push((*name, PendingRead::OfGroup { from: EntryId::MIN, count: u64::MAX }));
        }
        (candidates <= SELECTABLE_MAX || !is_cold(stream)).then_some(())?;
    }
    Some(())
}

fn add_own(stream: &Stream, demand: &mut Demand<'_>, view: &View<'_>) {
    if demand.changes_tail {
        stream
            .due_entries(view.now)
            .take(LIGHT_STEPS_MAX as usize)
            .for_each(|(_, fields)| demand.append(fields));
    }
    let group = |name: &GroupName| stream.group(name).filter(|group| group.policy.is_some());
    for (name, read) in &mut demand.pending_reads {
        // Entries that are gone or given up do not count towards COUNT.
        if let (PendingRead::OfConsumer { count, .. }, Some(_)) = (read, group(name)) {
            *count = u64::MAX;
        }
    }
    for (name, count) in &mut demand.deliveries {
        let Some(group) = group(name) else { continue };
        if group.pending.edges().is_some_and(|(_, last)| last > group.last_id) {
            *count = count.saturating_add(group.pending.len() as u64);
        }
        if group.pending.ready() > 0 {
            demand.pending_reads.push((*name, PendingRead::Ready));
        }
    }
    if stream.removes_acked() && !stream.is_suspended() {
        std::mem::take(&mut demand.acked).into_iter().for_each(|ids| demand.delete(ids));
        // An entry that is given up is removed as well.
        if !demand.failing.is_empty() || !demand.pending_reads.is_empty() {
            demand.deleted += stream.groups.values().map(|group| group.pending.len() as u64).sum::<u64>();
        }
    }
}

fn dead_letter<'a>(stream: &'a Stream, group: &GroupName) -> Option<&'a Bytes> {
    stream.group(group)?.dead_letter()
}
