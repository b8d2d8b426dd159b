//! One pass of a follower: performs the [steps] that make some keys of the standby equal to the source's.
//!
//! The source keeps changing meanwhile. A stream that the pass finds under no key is gone only if it was not renamed during the pass.
//! And a key that is gone may have been copied to a new one a moment ago, so only the next pass discards what the standby has there.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_types::{StreamIdentity, StreamUid};

use super::completeness::Unfinished;
use super::overlap::have_common_entry;
use super::past_transfers::Search;
use super::steps::{self, Step};
use super::values;
use super::write_barrier::TransferCopier;
use crate::fault::{Fault, Result};
use crate::job::{WriteBarrier, Writer};
use crate::mirror::Pass;
use crate::model::{Content, Key};
use crate::source::changes::ChangedKeys;
use crate::switch::standby::Standby;
use crate::switch::standby::keys::{Failures, wait_for_space};
use crate::switch::standby::moves::{self, Contents, Sides};

/// What a pass leaves to the next one.
#[derive(Default)]
pub(super) struct Backlog {
    keys: ChangedKeys,
    /// The keys that wait for something to be discarded.
    deferred: BTreeSet<Key>,
    pub failures: Failures,
    /// The streams that wait for their transferred jobs to be copied, each with the reason.
    pub postponed: BTreeMap<Key, String>,
    /// `None` if it is unknown what the standby lacks.
    pub unfinished: Option<BTreeSet<Unfinished>>,
    pub search: Option<Search>,
}

#[derive(Default)]
struct State {
    remaining: Contents,
    /// Keys whose streams the source has renamed or replaced during their copy, and those that depend on another key.
    interrupted: Contents,
    copied: BTreeSet<StreamUid>,
    failures: Failures,
    postponed: BTreeMap<Key, String>,
    search: Option<Search>,
}

enum CopyOutcome {
    Copied,
    /// The source's key no longer holds that stream, or a value.
    Replaced,
    Postponed(String),
}

impl State {
    fn awaiting_rename(&self) -> BTreeSet<Key> {
        [&self.remaining, &self.interrupted]
            .into_iter()
            .flat_map(|it| moves::moves(it).into_values())
            .collect()
    }

    /// Takes the keys whose RENAME or DEL has failed. Without them, the other renamed streams could look new or deleted, so those
    /// wait too.
    fn set_aside(&mut self, failures: Failures) {
        if failures.is_empty() {
            return;
        }
        let moves = moves::moves(&self.remaining);
        for key in moves.keys().chain(moves.values()).chain(failures.iter().map(|(key, _)| key)) {
            self.interrupted.extend(self.remaining.remove_entry(key));
        }
        self.failures.extend(failures);
    }

    /// `renamed` are the streams that the source has renamed during the pass.
    fn into_backlog(self, created: &BTreeSet<Key>, renamed: Option<BTreeSet<StreamUid>>) -> Backlog {
        let Self { remaining, interrupted, copied, failures, postponed, search } = self;
        let search = search.filter(|search| !search.is_finished());
        let open = || remaining.iter().chain(&interrupted);
        let unfinished = renamed.filter(|_| failures.is_empty() && search.is_none()).map(|renamed| {
            let mut streams = &renamed - &copied;
            streams
                .extend(open().flat_map(|(_, sides)| [sides.source, sides.target]).filter_map(Content::uid));
            let keys = remaining.keys().chain(postponed.keys()).cloned().map(Unfinished::Key);
            keys.chain(streams.into_iter().map(Unfinished::Stream)).collect()
        });
        let all: BTreeSet<Key> =
            open().map(|(key, _)| key).chain(failures.iter().map(|(key, _)| key)).cloned().collect();
        let keys = ChangedKeys { created: &all & created, all };
        Backlog { keys, deferred: remaining.into_keys().collect(), failures, postponed, unfinished, search }
    }
}

impl Standby<'_> {
    pub(super) async fn pass(
        &self,
        mut keys: ChangedKeys,
        pass: Pass,
        backlog: Backlog,
    ) -> anyhow::Result<Backlog> {
        let Self { job, live, follower, .. } = *self;
        keys.extend(backlog.keys);
        let mut state = Box::pin(self.begin_pass(keys.all, backlog.search)).await?;
        loop {
            job.progress.status("");
            self.verify_source().await?;
            let transfers = self.copy_transfers(&mut state).await?;
            // A new key that has failed may have the data of a deferred one.
            let lacks_new_key = state.failures.iter().any(|(key, _)| keys.created.contains(key));
            let may_discard = |key: &Key| {
                let uid = state.remaining[key].target.uid();
                !lacks_new_key
                    && backlog.deferred.contains(key)
                    && uid.is_none_or(|uid| !live.later_changes().may_have_renamed(uid))
            };
            match self.next_step(&state.remaining, &transfers.blocked, may_discard).await? {
                Some(Step::Copy(keys)) => self.copy(&keys, pass, &transfers, &mut state).await?,
                Some(Step::Rename(renames)) => {
                    // The streams that get these names may not be fully copied yet. This step may lead to any of the other moves.
                    let moves = moves::moves(&state.remaining);
                    let names = moves.keys().chain(renames.values());
                    if !self.replaced_by_copies(names, &state.remaining).await?.is_empty() {
                        job.with_retries(async || follower.report_incomplete(&job.target).await).await?;
                    }
                    let failures = self.rename(renames, &mut state.remaining).await?;
                    state.set_aside(failures);
                }
                Some(Step::Delete(keys)) => {
                    let kept = self.replaced_by_copies(keys.iter(), &state.remaining).await?;
                    self.copy(&kept, pass, &transfers, &mut state).await?;
                    let failures = self.delete(&(&keys - &kept), &mut state.remaining).await?;
                    state.set_aside(failures);
                }
                None => {
                    state
                        .postponed
                        .extend(transfers.blocked.into_iter().map(|(key, it)| (key, it.to_string())));
                    break;
                }
            }
        }
        let is_empty = |sides: &Sides| sides.source == Content::Nothing && sides.target == Content::Nothing;
        state.remaining.retain(|key, sides| !is_empty(sides) || !backlog.deferred.contains(key));
        Ok(state
            .into_backlog(&keys.created, live.later_changes().renamed(|name| job.arguments.selects(name))))
    }

    async fn begin_pass(&self, mut keys: BTreeSet<Key>, mut search: Option<Search>) -> anyhow::Result<State> {
        if let Some(search) = &mut search {
            self.add_arrivals(search, &mut keys).await?;
        }
        let remaining = self.read_contents(keys).await?;
        if let Some(search) = &mut search {
            self.search_streams(search, &remaining).await?;
        }
        Ok(State { remaining, search, ..State::default() })
    }

    async fn copy_transfers(&self, state: &mut State) -> anyhow::Result<TransferCopier<'_>> {
        let start = async || Box::pin(TransferCopier::start(self, state.awaiting_rename())).await;
        let mut transfers = self.job.with_retries(start).await?;
        if let Some(fault) = state.search.as_mut().and_then(|search| search.advance(&transfers.blocked)) {
            // A new queue counts too, because its entries are jobs until its groups have moved past them.
            let has_stream = |sides: &Sides| sides.source.uid().is_some() || sides.target.uid().is_some();
            let streams = state.remaining.iter().filter(|(_, sides)| has_stream(sides));
            transfers.block(streams.map(|(key, _)| key), &fault);
        }
        Ok(transfers)
    }

    /// A `blocked` stream may have the standby's only copy of some jobs. It is discarded only if their destination may need its name.
    async fn next_step(
        &self,
        contents: &Contents,
        blocked: &BTreeMap<Key, Fault>,
        may_discard: impl Fn(&Key) -> bool,
    ) -> anyhow::Result<Option<Step>> {
        let is_unprotected = |key: &Key| contents[key].target.uid().is_none() || !blocked.contains_key(key);
        if let Some(step) = steps::next(contents, |key| may_discard(key) && is_unprotected(key)) {
            return Ok(Some(step));
        }
        let may_wait_for_itself = |key: &Key| {
            contents[key].source != Content::Nothing
                && matches!(blocked.get(key), Some(Fault::DestinationReplaced(_)))
        };
        let step = steps::next(contents, |key| may_discard(key) && may_wait_for_itself(key));
        if step.is_some() {
            self.job.with_retries(async || self.follower.report_incomplete(&self.job.target).await).await?;
        }
        Ok(step)
    }

    /// The keys whose new stream at the source has entries of the old one, as after RESTORE REPLACE. The source has had those entries
    /// all along, so a copy that lacks them is incomplete.
    async fn replaced_by_copies(
        &self,
        keys: impl Iterator<Item = &Key>,
        contents: &Contents,
    ) -> anyhow::Result<BTreeSet<Key>> {
        let are_streams = |sides: &Sides| sides.source.uid().is_some() && sides.target.uid().is_some();
        let keys: BTreeSet<Key> =
            keys.filter(|key| contents.get(key).is_some_and(are_streams)).cloned().collect();
        let may_overlap = async |key: &Key| match Box::pin(have_common_entry(self.job, self.live, key)).await
        {
            Err(fault) if fault.is_about_stream() => Ok(true),
            other => other,
        };
        let overlaps = self.read_each(&keys, may_overlap).await?;
        self.verify_source().await?;
        Ok(keys.into_iter().zip(overlaps).filter_map(|(key, overlaps)| overlaps.then_some(key)).collect())
    }

    async fn copy(
        &self,
        keys: &BTreeSet<Key>,
        pass: Pass,
        transfers: &TransferCopier<'_>,
        state: &mut State,
    ) -> anyhow::Result<()> {
        if pass == Pass::Quick {
            self.job.progress.begin_keys("Comparing", keys.len(), "key");
        }
        let copy = async |key: &Key| {
            self.copy_key(key, state.remaining[key], pass, transfers).await.map_err(wait_for_space)
        };
        let results = self.job.each(keys, copy).await?;
        let has_progressed = results.iter().any(|(_, result)| matches!(result, Ok(CopyOutcome::Copied)));
        for (key, result) in results {
            let (key, sides) = state.remaining.remove_entry(key).expect("steps are for remaining keys");
            // A stream that was being replaced may have its new identity by now, so only the next pass knows what to do with it.
            let may_retry =
                has_progressed && steps::can_copy(&sides) && !transfers.blocked.contains_key(&key);
            match result {
                Ok(CopyOutcome::Copied) => state.copied.extend(sides.source.uid()),
                Ok(CopyOutcome::Replaced) if sides.source == Content::Value => {
                    state.remaining.insert(key, Sides { source: Content::Nothing, ..sides });
                }
                Ok(CopyOutcome::Replaced) => _ = state.interrupted.insert(key, sides),
                // A queue that is finished no longer interrupts the update of its dead-letter stream.
                Ok(CopyOutcome::Postponed(_)) if may_retry => {
                    state.remaining.insert(key, sides);
                }
                Ok(CopyOutcome::Postponed(reason)) => {
                    state.postponed.insert(key.clone(), reason);
                    state.interrupted.insert(key, sides);
                }
                Err(reason) => state.failures.push((key, reason)),
            }
        }
        Ok(())
    }

    async fn copy_key(
        &self,
        key: &Key,
        sides: Sides,
        pass: Pass,
        transfers: &TransferCopier<'_>,
    ) -> Result<CopyOutcome> {
        let Content::Stream(identity) = sides.source else {
            let is_copied = values::overwrite(&Writer::new(self.job, key), &self.live.server).await?;
            return Ok(if is_copied { CopyOutcome::Copied } else { CopyOutcome::Replaced });
        };
        let has_new_identity = sides.target != Content::Nothing && sides.target != sides.source;
        let pass = if has_new_identity { Pass::Replace } else { pass };
        match self.copy_stream(key, identity, pass, transfers).await {
            Err(Fault::Replaced) => Ok(CopyOutcome::Replaced),
            Err(Fault::Postponed(reason)) => Ok(CopyOutcome::Postponed(reason)),
            other => other.map(|()| CopyOutcome::Copied),
        }
    }

    async fn copy_stream(
        &self,
        key: &Key,
        identity: StreamIdentity,
        pass: Pass,
        transfers: &TransferCopier<'_>,
    ) -> Result<()> {
        let barrier = transfers.barrier(key).await;
        let writer = Writer { barrier: Some(&barrier), ..Writer::of_stream(self.job, key, identity) };
        let result = self.mirror.overwrite(&writer, pass).await;
        match &result {
            // The cause may be that another stream's barrier has written to this one.
            Err(Fault::ConcurrentChange(_)) => drop(barrier.lock()?),
            // The wait may be long, and new entries need not share it.
            Err(Fault::Postponed(_)) if transfers.blocked.contains_key(key) => {
                Box::pin(transfers.add_missing(key)).await?
            }
            _ => {}
        }
        result
    }
}
