//! Keeps the values at the target up to date, and remembers which of them this run may change.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use super::contents::{Contents, Found};
use super::findings::ValueFindings;
use super::plan::{self, Circumstances, Owned, Step};
use super::read::Side;
use super::{check, save, unchanged, write};
use crate::arguments::Depth;
use crate::discover;
use crate::fault::Result;
use crate::job::{Job, Writer};
use crate::model::{Key, local_ms};
use crate::plan::Conflict;

/// How many values `--final-check sample` compares with the target.
const SAMPLED_VALUES: usize = 1000;

pub(crate) struct Values<'a> {
    job: &'a Job<'a>,
    /// The keys that may hold a value, and those that need one more visit because they did.
    keys: BTreeSet<Key>,
    /// Whether a stream is ahead at the target.
    pub has_switched: bool,
    owned: RefCell<BTreeMap<Key, Owned>>,
    left_alone: RefCell<BTreeMap<Key, Conflict>>,
    /// Values of which the target may have more than the source has kept.
    lost: RefCell<BTreeSet<Key>>,
    failed: BTreeMap<Key, String>,
}

impl<'a> Values<'a> {
    pub fn new(job: &'a Job<'a>, keys: BTreeSet<Key>) -> Self {
        Self {
            job,
            keys,
            has_switched: false,
            owned: Default::default(),
            left_alone: Default::default(),
            lost: Default::default(),
            failed: Default::default(),
        }
    }

    pub fn owned(&self) -> BTreeSet<Key> {
        self.owned.borrow().keys().cloned().collect()
    }

    pub fn left_alone(&self) -> BTreeMap<Key, Conflict> {
        self.left_alone.borrow().clone()
    }

    pub fn lost(&self) -> BTreeSet<Key> {
        self.lost.borrow().clone()
    }

    /// The keys that held no value when they were visited.
    pub fn unknown(&self) -> BTreeSet<Key> {
        self.keys.iter().filter(|key| !self.knows(key)).cloned().collect()
    }

    fn knows(&self, key: &Key) -> bool {
        self.owned.borrow().contains_key(key)
            || self.left_alone.borrow().contains_key(key)
            || self.failed.contains_key(key)
    }

    /// The keys that need another visit even if they do not change at the source.
    pub fn unsettled(&self) -> Vec<Key> {
        self.left_alone.borrow().keys().chain(self.failed.keys()).cloned().collect()
    }

    pub fn add_keys(&mut self, keys: &BTreeSet<Key>) {
        if self.job.copies_values() {
            self.keys.extend(keys.iter().cloned());
        }
    }

    pub fn remove_unknown(&mut self, keys: &BTreeSet<Key>) {
        for key in keys {
            if !self.knows(key) {
                self.keys.remove(key);
            }
        }
    }

    pub async fn scan(&mut self) -> anyhow::Result<()> {
        let job = self.job;
        self.keys.clear();
        self.keys = job.with_retries(async || discover::values(job).await).await?;
        for key in self.owned.get_mut().keys().chain(self.left_alone.get_mut().keys()) {
            if !self.keys.contains(key) {
                self.keys.insert(key.clone());
            }
        }
        self.failed.retain(|key, _| self.keys.contains(key));
        Ok(())
    }

    /// Updates the chosen values. Returns those that have changed at the source.
    pub async fn pass(
        &mut self,
        only: Option<&BTreeSet<Key>>,
        is_chosen: impl Fn(&Key) -> bool,
    ) -> anyhow::Result<BTreeSet<Key>> {
        let chosen: Vec<&Key> = match only {
            Some(only) => only.iter().filter(|key| self.keys.contains(key) && is_chosen(key)).collect(),
            None => self.keys.iter().filter(|key| is_chosen(key)).collect(),
        };
        let unchanged = self.find_unchanged(&chosen).await?;
        let keys = chosen.into_iter().filter(|key| !unchanged.contains(key)).cloned().collect();
        self.update_all(&keys, false).await
    }

    async fn find_unchanged<'k>(&self, keys: &[&'k Key]) -> anyhow::Result<BTreeSet<&'k Key>> {
        let job = self.job;
        let Some(live) = job.source.live() else { return Ok(BTreeSet::new()) };
        let settled = |key: &&'k Key| {
            let is_settled = !self.failed.contains_key(key) && !self.left_alone.borrow().contains_key(key);
            Some((*key, self.owned.borrow().get(key).filter(|_| is_settled)?.clone()))
        };
        let copies: Vec<_> = keys.iter().filter_map(settled).collect();
        let epoch = job.source.epoch();
        let unchanged = job.with_retries(async || unchanged::find(job, &live.server, &copies).await).await?;
        for (key, _) in copies.iter().filter(|(key, owned)| owned.epoch != epoch && unchanged.contains(key)) {
            self.owned.borrow_mut().entry((*key).clone()).and_modify(|owned| owned.epoch = epoch);
        }
        Ok(unchanged)
    }

    async fn update_all(&mut self, keys: &BTreeSet<Key>, is_thorough: bool) -> anyhow::Result<BTreeSet<Key>> {
        let mut changed = BTreeSet::new();
        for (key, result) in self.job.each(keys, async |key| self.update(key, is_thorough).await).await? {
            self.failed.remove(key);
            match result {
                Ok(has_changed) => {
                    if has_changed {
                        changed.insert(key.clone());
                    }
                }
                Err(reason) => drop(self.failed.insert(key.clone(), reason)),
            }
        }
        Ok(changed)
    }

    /// Returns whether the value has changed at the source. If it has not, only a thorough update reads the target.
    async fn update(&self, key: &Key, is_thorough: bool) -> Result<bool> {
        let job = self.job;
        let owned = self.owned.borrow().get(key).cloned();
        let writer = Writer::new(job, key);
        let (source, _permit) = Side::source(job).load(key).await?;
        let source = source.value();
        let shape = source.and_then(Contents::shape);
        let bytes = source.filter(|_| shape.is_some()).map_or(0, |source| source.bytes as u32);
        let own = |fingerprint, deadline| {
            self.owned
                .borrow_mut()
                .insert(key.clone(), Owned { fingerprint, deadline, shape, bytes, epoch: writer.epoch });
        };
        if let Some(owned) =
            owned.as_ref().filter(|owned| source.is_some_and(|source| owned.is_current(source)))
            && !is_thorough
            && !self.left_alone.borrow().contains_key(key)
        {
            own(owned.fingerprint.clone(), owned.deadline);
            return Ok(false);
        }
        let (target, _permit) = match source.is_some() || owned.is_some() {
            true => Side::target(job).load(key).await?,
            false => (Found::Nothing, None),
        };
        // What was read may reflect a loss that has not been noticed yet. Once recorded as a change, it would be hidden.
        let epoch = if owned.is_some() { writer.verify().await? } else { writer.epoch };
        let may_replace = job.arguments.replace;
        let has_switched = self.has_switched;
        let now = Circumstances { epoch, now_ms: local_ms(), may_replace, has_switched };
        let step = plan::step(source, &target, owned.as_ref(), now);
        if step == Step::Replace {
            Box::pin(save::before_replacing(job, key, source, target.value())).await?;
        }
        self.left_alone.borrow_mut().remove(key);
        match (step, source) {
            (Step::LeaveAlone(conflict), _) => {
                drop(self.left_alone.borrow_mut().insert(key.clone(), conflict))
            }
            (Step::Stop, _) => drop(self.lost.borrow_mut().insert(key.clone())),
            (Step::Keep, Some(source)) => {
                own(Some(source.fingerprint.clone()), target.value().and_then(|target| target.deadline));
                return Ok(true);
            }
            (Step::Write | Step::Replace, Some(source)) => {
                own(None, source.deadline);
                own(write::value(&writer, source, target.value()).await?, source.deadline);
                return Ok(true);
            }
            (step, _) => {
                if step == Step::Delete {
                    writer.apply(vec![key.command("DEL")]).await?;
                }
                self.owned.borrow_mut().remove(key);
                // Keys keep expiring after all applications have stopped, which must not delay the switch.
                return Ok(owned.is_some_and(|owned| !owned.may_have_expired(now.now_ms)));
            }
        }
        Ok(false)
    }

    /// Checks the copies, and updates those that differ. [`Self::conclude`] checks them again.
    pub async fn check(&mut self) -> anyhow::Result<ValueFindings> {
        let mut found = ValueFindings::default();
        let keys: BTreeSet<Key> = {
            let owned = self.owned.borrow();
            let left_alone = self.left_alone.borrow();
            let copied =
                || owned.keys().filter(|key| !self.failed.contains_key(key) && !left_alone.contains_key(key));
            let step = match self.job.arguments.final_check {
                Depth::Sample => owned.len().div_ceil(SAMPLED_VALUES).max(1),
                Depth::Full => 1,
            };
            let keys: BTreeSet<Key> = copied().step_by(step).cloned().collect();
            found.count = (copied().count() - keys.len()) as u64;
            keys
        };
        check::values(self.job, &keys, &mut found).await?;
        self.update_all(&found.differences.keys().cloned().collect(), true).await?;
        Ok(found)
    }

    /// Completes the findings of [`Self::check`], after a pass that has found no change.
    pub async fn conclude(&self, found: &mut ValueFindings) -> anyhow::Result<()> {
        if !self.job.copies_values() {
            return Ok(());
        }
        found.left_alone = self.left_alone();
        found.failed.extend(self.failed.clone());
        found.failed.retain(|key, _| !found.left_alone.contains_key(key));
        found
            .differences
            .retain(|key, _| !found.left_alone.contains_key(key) && !found.failed.contains_key(key));
        let mut unchecked = self.unknown();
        unchecked.extend(found.differences.keys().cloned());
        check::complete(self.job, (&self.keys, &unchecked), found).await
    }
}
