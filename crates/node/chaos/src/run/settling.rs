//! The part of a run after the last fault, in which consumers reconnect and claim what the faults left pending.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Result;
use rivermark_types::{EntryId, StreamKey};

use super::Run;
use crate::clock::{human_time, nanoseconds};
use crate::verdict::final_state::{GroupState, Reader};
use crate::verdict::recovery::{default_settle_time, missing_consumers, missing_producers};

/// Clients always run this long after the last fault, to show that commands succeed again.
const RECOVERY_TIME: Duration = Duration::from_secs(2);
/// Without `--settle`, even for a program that is still making progress.
const SETTLE_MAX: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

type GroupName = (String, String);

pub struct Settled {
    pub healed_ns: u64,
    /// The last id that each of the program's groups had delivered when the faults ended, by stream and group.
    pub cursors: BTreeMap<GroupName, EntryId>,
    /// The newest entry of each of those groups' streams at that time. The jobs up to it must get finished.
    pub ends: BTreeMap<GroupName, EntryId>,
    /// Whether the program ran until it had recovered, or until its time was up.
    pub is_complete: bool,
}

impl Run<'_> {
    pub(super) async fn settle(&mut self) -> Settled {
        let (began_ns, healed_ns) =
            (self.clock.now_ns(), self.faults.last().map_or(0, |fault| fault.healed_ns));
        let groups = self.groups().await.unwrap_or_default();
        let cursors: BTreeMap<_, _> =
            groups.iter().map(|(name, group)| (name.clone(), group.last_delivered)).collect();
        let ends =
            groups.into_iter().map(|(name, group)| (name, group.newest.max(group.last_delivered))).collect();
        let (mut is_announced, mut stuck, mut progress) = (false, None, Duration::ZERO);
        while self.can_continue() {
            let waited = Duration::from_nanos(self.clock.now_ns() - began_ns);
            if waited >= RECOVERY_TIME
                && let Ok(oldest) = self.oldest_open(&ends).await
                && stuck.replace(oldest).is_some_and(|before| stuck != Some(before))
            {
                progress = waited;
            }
            let timeout = self.arguments.settle.unwrap_or_else(|| {
                progress.saturating_add(default_settle_time(&self.recording.borrow())).min(SETTLE_MAX)
            });
            if waited >= timeout
                || (stuck.as_ref().is_some_and(Vec::is_empty) && self.are_all_back(healed_ns))
            {
                return Settled { healed_ns, cursors, ends, is_complete: true };
            }
            if waited >= RECOVERY_TIME && !std::mem::replace(&mut is_announced, true) {
                let timeout = human_time(nanoseconds(timeout));
                self.announce(format_args!(
                    "waiting up to {timeout} for the program to reconnect and to acknowledge"
                ));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        // A program that has finished is answerable for what it left pending. One that was cut short is not.
        if self.exit.as_ref().is_some_and(|exit| exit.status.success()) {
            return Settled { healed_ns: self.clock.now_ns(), cursors, ends, is_complete: false };
        }
        if !cursors.is_empty() {
            self.notes
                .push("The run was cut short, so it does not show whether consumers recover.".to_owned());
        }
        Settled { healed_ns, cursors: BTreeMap::new(), ends: BTreeMap::new(), is_complete: false }
    }

    /// Of the jobs from the time of the faults: each group's oldest pending ones, and its cursor while some are undelivered.
    async fn oldest_open(&self, ends: &BTreeMap<GroupName, EntryId>) -> Result<Vec<EntryId>> {
        let oldest = |(name, group): (GroupName, GroupState)| {
            let end = ends.get(&name).copied();
            let cursor =
                Some(group.last_delivered).filter(|cursor| Some(*cursor) < end.min(Some(group.newest)));
            group.oldest_pending.into_iter().filter(move |id| Some(*id) <= end).chain(cursor)
        };
        Ok(self.groups().await?.into_iter().flat_map(oldest).collect())
    }

    fn are_all_back(&self, healed_ns: u64) -> bool {
        let first_fault_ns = self.faults.first().map_or(0, |fault| fault.injected_ns);
        let recording = self.recording.borrow();
        missing_consumers(&recording, first_fault_ns, healed_ns).is_empty()
            && missing_producers(&recording, healed_ns).is_empty()
    }

    /// The groups of the streams from which the program consumes.
    async fn groups(&self) -> Result<BTreeMap<GroupName, GroupState>> {
        let streams: Vec<(String, StreamKey)> = {
            let recording = self.recording.borrow();
            let of_groups = recording.of_program().filter(|record| record.operation.group().is_some());
            let names: BTreeSet<&str> = of_groups.map(|record| record.operation.key()).collect();
            names.into_iter().map(|name| (name.to_owned(), recording.streams[name].clone())).collect()
        };
        let (mut reader, mut found) =
            (Reader::open(&self.cluster.client_proxies()[0]).await?, BTreeMap::new());
        for (stream, key) in streams {
            let groups = reader.groups(&key).await?.into_iter();
            found.extend(groups.map(|group| ((stream.clone(), group.name.clone()), group)));
        }
        Ok(found)
    }
}
