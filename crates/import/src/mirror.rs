//! Brings one stream at the target up to date.
//!
//! A stream is changed only if this run created it, or found it to be an earlier copy of the source's, and only
//! as long as nobody else changes it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use rivermark_types::EntryId;
use tokio::try_join;

use crate::fault::{Fault, Result};
use crate::groups::{Groups, fingerprint};
use crate::job::Job;
use crate::model::{Key, Moment, Stream, Summary};
use crate::plan::{self, Conflict};
use crate::read::Order;
use crate::{entries, read};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pass {
    /// Skips streams and groups whose summaries have not changed.
    Quick,
    /// Reads all pending entries, and so also finds claims.
    Thorough,
}

/// What this run remembers of a stream that it writes.
#[derive(Clone, Copy, Default)]
struct Owned {
    /// No write of this run has gone beyond this id.
    written: EntryId,
    /// `None` while an update is under way, and after one that failed.
    settled: Option<Settled>,
    lacks_large_entries: bool,
}

/// Fingerprints from the end of an update.
#[derive(Clone, Copy)]
struct Settled {
    source: u64,
    target: u64,
    /// Only after a thorough pass.
    members: Option<u64>,
    deadline: Option<Moment>,
}

pub(crate) struct Mirror<'a> {
    job: &'a Job<'a>,
    owned: RefCell<BTreeMap<Key, Owned>>,
    left_alone: RefCell<BTreeMap<Key, Conflict>>,
}

impl<'a> Mirror<'a> {
    pub fn new(job: &'a Job<'a>) -> Self {
        Self { job, owned: RefCell::default(), left_alone: RefCell::default() }
    }

    pub fn owned(&self) -> BTreeSet<Key> {
        self.owned.borrow().keys().cloned().collect()
    }

    pub fn left_alone(&self) -> BTreeMap<Key, Conflict> {
        self.left_alone.borrow().clone()
    }

    fn remember<T>(&self, key: &Key, change: impl FnOnce(&mut Owned) -> T) -> T {
        change(self.owned.borrow_mut().entry(key.clone()).or_default())
    }

    /// Returns whether the stream has changed at the source since the last pass.
    pub async fn update(&self, key: &Key, pass: Pass) -> Result<bool> {
        let job = self.job;
        let owned = self.owned.borrow().get(key).copied();
        let Some(source) = read::stream(&job.source, key).await? else {
            return self.remove(key, owned).await;
        };
        let unchanged = owned.and_then(|owned| owned.settled).filter(|settled| {
            settled.source == fingerprint(&source.summary) && Moment::agree(settled.deadline, source.deadline)
        });
        if unchanged.is_some() && pass == Pass::Quick {
            return Ok(false);
        }
        let mut target = read::stream(&job.target, key).await?;
        match self.obstacle(key, owned, &source.summary, target.as_ref()).await? {
            Some(conflict) if conflict.is_replaceable() && (owned.is_some() || job.arguments.replace) => {
                job.target.apply(key, vec![key.command("DEL")]).await?;
                target = None;
            }
            Some(conflict) => {
                self.owned.borrow_mut().remove(key);
                self.left_alone.borrow_mut().insert(key.clone(), conflict);
                return Ok(false);
            }
            None => {}
        }
        self.left_alone.borrow_mut().remove(key);
        self.remember(key, |owned| (owned.written, owned.settled) = (source.summary.last_id, None));
        let settled = Box::pin(self.write(key, &source, target, pass)).await?;
        self.remember(key, |owned| owned.settled = Some(settled));
        Ok(unchanged.is_none_or(|before| before.members.is_some() && before.members != settled.members))
    }

    /// Follows the deletion of a stream at the source.
    async fn remove(&self, key: &Key, owned: Option<Owned>) -> Result<bool> {
        self.left_alone.borrow_mut().remove(key);
        let Some(owned) = owned else { return Ok(false) };
        let target = read::stream(&self.job.target, key).await?;
        if target.is_some_and(|target| owned.explains(&target.summary)) {
            self.job.target.apply(key, vec![key.command("DEL")]).await?;
        }
        self.owned.borrow_mut().remove(key);
        // Keys go on expiring when all programs have stopped, which must not hold up the switch.
        Ok(owned.settled.is_none_or(|settled| settled.deadline.is_none()))
    }

    /// Why the target's stream cannot simply be continued.
    async fn obstacle(
        &self,
        key: &Key,
        owned: Option<Owned>,
        source: &Summary,
        target: Option<&Stream>,
    ) -> Result<Option<Conflict>> {
        let Some(Stream { summary: target, .. }) = target else {
            let kind = read::kind(&self.job.target, key).await?;
            return match kind.as_str() {
                "none" => Ok(None),
                "stream" => Err(changed_meanwhile(key)),
                _ => Ok(Some(Conflict::OtherType)),
            };
        };
        if let Some(conflict) = self.left_alone.borrow().get(key) {
            return Ok(Some(conflict.clone()));
        }
        let Some(owned) = owned else { return examine(self.job, key, source, target).await };
        if !owned.explains(target) {
            return Ok(Some(Conflict::Changed));
        }
        let is_unchanged = owned.settled.is_some_and(|settled| settled.source == fingerprint(source));
        let is_new = !is_unchanged && was_recreated(self.job, key, source, target).await?;
        Ok(is_new.then_some(Conflict::Unrelated))
    }

    async fn write(&self, key: &Key, source: &Stream, target: Option<Stream>, pass: Pass) -> Result<Settled> {
        let job = self.job;
        let target = self.write_entries(key, source, target, pass).await?;
        let properties = plan::properties(key, source, &target, job.target.ahead_ms());
        let is_final = properties.is_empty() && source.summary.groups == target.summary.groups;
        job.target.apply(key, properties).await?;
        let groups = Groups { job, key, source: &source.summary, target: &target.summary };
        let members = groups.copy(pass == Pass::Thorough).await?;
        // A claim can change the number of pending entries even if the summaries were equal.
        let has_members = source.summary.groups.values().any(|group| group.pending + group.consumers > 0);
        let target = if is_final && !has_members { target } else { self.reread(key).await? };
        Ok(Settled {
            source: fingerprint(&source.summary),
            target: fingerprint(&target.summary),
            members: (pass == Pass::Thorough).then_some(members),
            deadline: source.deadline,
        })
    }

    /// Trims, adds and deletes entries. Returns the stream as the target has it afterwards.
    async fn write_entries(
        &self,
        key: &Key,
        source: &Stream,
        target: Option<Stream>,
        pass: Pass,
    ) -> Result<Stream> {
        let (job, wanted) = (self.job, &source.summary);
        let copied = target.as_ref().map(|target| target.summary.last_id);
        let trim = target.as_ref().and_then(|target| plan::trim(key, wanted, &target.summary));
        let target = if trim.is_none() && wanted.newest <= copied {
            target
        } else {
            job.target.apply(key, trim.into_iter().collect()).await?;
            let left_out = || self.remember(key, |owned| owned.lacks_large_entries = true);
            entries::append(job, key, source, copied, left_out).await?;
            read::stream(&job.target, key).await?
        };
        let Some(target) = target else { return self.create_empty(key, source).await };
        if target.summary.last_id > wanted.last_id {
            return Err(changed_meanwhile(key));
        }
        // The lengths tell how many entries were deleted, unless some were never copied.
        let is_partial = wanted.oldest.is_some_and(|oldest| oldest < job.arguments.since)
            || self.remember(key, |owned| owned.lacks_large_entries);
        let surplus = target.summary.length.checked_sub(wanted.length).filter(|_| !is_partial);
        if copied.is_none() || surplus.map_or(pass == Pass::Quick, |surplus| surplus == 0) {
            return Ok(target);
        }
        entries::delete(job, key, source, surplus).await?;
        self.reread(key).await
    }

    /// For a stream of which no entry is copied. If there is one to copy, the copy has just expired.
    async fn create_empty(&self, key: &Key, source: &Stream) -> Result<Stream> {
        let all = self.job.arguments.since..=source.summary.last_id;
        let oldest = read::page(&self.job.source, key, &all, Order::OldestFirst, 1).await?;
        if oldest.iter().any(|entry| !entry.may_be_too_large()) {
            return Err(changed_meanwhile(key));
        }
        self.job.target.apply(key, plan::create_empty(key)).await?;
        self.reread(key).await
    }

    async fn reread(&self, key: &Key) -> Result<Stream> {
        let written = self.remember(key, |owned| owned.written);
        let target = read::stream(&self.job.target, key).await?;
        target.filter(|target| target.summary.last_id <= written).ok_or_else(|| changed_meanwhile(key))
    }
}

impl Owned {
    /// Whether this run's writes account for what the target holds.
    fn explains(&self, target: &Summary) -> bool {
        target.last_id <= self.written
            && self.settled.is_none_or(|settled| settled.target == fingerprint(target))
    }
}

fn changed_meanwhile(key: &Key) -> Fault {
    Fault::Overtaken(format!("{key} keeps changing at the target"))
}

/// Whether the source's stream is no continuation of the one that was copied: it was deleted and written again,
/// or has lost its end in a failover.
async fn was_recreated(job: &Job<'_>, key: &Key, source: &Summary, target: &Summary) -> Result<bool> {
    if source.last_id < target.last_id {
        return Ok(true);
    }
    let copied = job.arguments.since..=target.last_id;
    match read::page(&job.source, key, &copied, Order::NewestFirst, 1).await?.pop() {
        Some(entry) if !entry.may_be_too_large() => {
            Ok(read::entry(&job.target, key, entry.id).await? != Some(entry))
        }
        Some(_) => Ok(false),
        // No entry in common is left, but a stream that goes on does not forget its deletions.
        None => Ok(source.counters.zip(target.counters).is_some_and(|(source, target)| {
            source.max_deleted == EntryId::MIN && target.max_deleted != EntryId::MIN
        })),
    }
}

/// What speaks against taking a stream that was at the target before this run for a copy of the source's.
pub(crate) async fn examine(
    job: &Job<'_>,
    key: &Key,
    source: &Summary,
    target: &Summary,
) -> Result<Option<Conflict>> {
    let conflict = plan::conflict(source, target);
    if conflict.as_ref().is_some_and(|conflict| !conflict.is_replaceable()) {
        return Ok(conflict);
    }
    if let Some(group) = (Groups { job, key, source, target }).acknowledged_at_target().await? {
        return Ok(Some(Conflict::GroupAhead(group)));
    }
    let mut is_related = !was_recreated(job, key, source, target).await?;
    if let Some(id) = target.newest {
        let (entry, copy) = try_join!(read::entry(&job.source, key, id), read::entry(&job.target, key, id))?;
        is_related &= entry == copy;
    }
    Ok(conflict.or((!is_related).then_some(Conflict::Unrelated)))
}
