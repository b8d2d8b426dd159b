//! Brings one stream at the target up to date.
//!
//! A stream is changed only if this run created it or verified that it is an earlier copy of the source's, and only
//! while no other client changes it. When the source starts a new generation, each stream must be verified again.

pub(crate) mod saving;

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use rivermark_types::EntryId;
use tokio::try_join;

use self::saving::Saving;
use crate::entries::appending::Appender;
use crate::entries::deleting;
use crate::fault::{Fault, Result, if_supported};
use crate::groups::{Groups, fingerprint};
use crate::job::{Job, Writer};
use crate::model::{ApproxTime, Key, Stream, Summary, local_ms};
use crate::paging::Order;
use crate::plan::{self, Conflict};
use crate::queues::{self, suspension};
use crate::read;
use crate::source::Epoch;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pass {
    /// Skips streams and groups whose summaries have not changed.
    Quick,
    /// Reads all pending entries, and so also finds claims.
    Thorough,
    /// Copies the stream again.
    Replace,
}

/// The state of a stream that this run writes.
#[derive(Clone, Copy, Default)]
struct OwnedStream {
    /// No write of this run has gone beyond this id.
    written: EntryId,
    /// `None` while an update is in flight, and after one that failed.
    fingerprints: Option<Fingerprints>,
    lacks_large_entries: bool,
    /// The epoch in which the stream was last seen at the source.
    epoch: Epoch,
    deadline: Option<ApproxTime>,
}

/// Fingerprints from the end of an update.
#[derive(Clone, Copy)]
struct Fingerprints {
    source: u64,
    target: u64,
    /// Only after a thorough pass.
    group_details: Option<u64>,
}

pub(crate) struct Mirror<'a> {
    job: &'a Job<'a>,
    owned: RefCell<BTreeMap<Key, OwnedStream>>,
    left_alone: RefCell<BTreeMap<Key, Conflict>>,
    /// Streams for which the source has lost data that the target has.
    lost: RefCell<BTreeSet<Key>>,
    default_idempotence: OnceCell<Option<(u64, u64)>>,
}

impl<'a> Mirror<'a> {
    pub fn new(job: &'a Job<'a>) -> Self {
        Self {
            job,
            owned: RefCell::default(),
            left_alone: RefCell::default(),
            lost: RefCell::default(),
            default_idempotence: OnceCell::new(),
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

    pub fn knows(&self, key: &Key) -> bool {
        self.owned.borrow().contains_key(key) || self.left_alone.borrow().contains_key(key)
    }

    fn leave_alone(&self, key: &Key, conflict: Conflict) -> bool {
        self.owned.borrow_mut().remove(key);
        self.left_alone.borrow_mut().insert(key.clone(), conflict);
        false
    }

    fn record_loss(&self, key: &Key) -> bool {
        self.lost.borrow_mut().insert(key.clone());
        false
    }

    fn update_owned<T>(&self, key: &Key, change: impl FnOnce(&mut OwnedStream) -> T) -> T {
        change(self.owned.borrow_mut().entry(key.clone()).or_default())
    }

    /// Returns whether the stream has changed at the source since the last pass.
    pub async fn update(&self, key: &Key, pass: Pass) -> Result<bool> {
        let job = self.job;
        let owned = self.owned.borrow().get(key).copied();
        let writer = Writer::new(job, key);
        let Some(source) = job.source_stream(key).await? else {
            return Box::pin(self.remove(&writer, owned)).await;
        };
        let unchanged = owned.filter(|owned| ApproxTime::agree(owned.deadline, source.deadline));
        let unchanged = unchanged.and_then(|owned| owned.fingerprints);
        let unchanged = unchanged.filter(|fingerprints| fingerprints.source == fingerprint(&source.summary));
        let is_same_generation = owned.is_none_or(|owned| owned.epoch.generation == writer.epoch.generation);
        if unchanged.is_some() && is_same_generation && pass == Pass::Quick {
            self.update_owned(key, |owned| owned.epoch = writer.epoch);
            return Ok(false);
        }
        if !is_same_generation
            && owned.is_some_and(|owned| ApproxTime::is_earlier(source.deadline, owned.deadline))
        {
            // The source may have lost a PERSIST or an EXPIRE, and the copy would expire with it.
            return Ok(self.record_loss(key));
        }
        // The usual case in the first pass takes one request instead of three.
        let is_absent = owned.is_none() && read::kind(&job.target, key).await? == "none";
        let mut target = if is_absent { None } else { read::stream(&job.target, key).await? };
        let conflict = match is_absent {
            true => None,
            false => Box::pin(self.find_conflict(&writer, owned, &source.summary, target.as_ref())).await?,
        };
        match conflict.or((pass == Pass::Replace).then_some(Conflict::Unrelated)) {
            None => {}
            Some(conflict @ (Conflict::Changed | Conflict::OtherType)) => {
                return Ok(self.leave_alone(key, conflict));
            }
            Some(_) if !is_same_generation => return Ok(self.record_loss(key)),
            Some(conflict) if conflict.is_replaceable() && (owned.is_some() || job.arguments.replace) => {
                let key_losses = writer.verify().await?.key_losses;
                if pass != Pass::Replace && owned.is_some_and(|owned| owned.epoch.key_losses != key_losses) {
                    return Ok(self.leave_alone(key, Conflict::Vanished));
                }
                if let Some(target) = &target
                    && (owned.is_none() || pass == Pass::Replace)
                {
                    Box::pin(Saving { job, key, source: Some(&source), target, complete_at: None }.run())
                        .await?;
                    job.saved.sync()?;
                }
                writer.apply(vec![key.command("DEL")]).await?;
                target = None;
            }
            Some(conflict) => return Ok(self.leave_alone(key, conflict)),
        }
        if owned.is_some_and(|owned| !ApproxTime::agree(owned.deadline, source.deadline)) {
            // The deadline may come from a restart that has not been noticed yet. Once recorded, it would hide the loss.
            writer.verify().await?;
        }
        self.left_alone.borrow_mut().remove(key);
        let written = source.summary.last_id;
        let epoch = writer.epoch;
        let deadline = source.deadline;
        self.update_owned(key, |owned| {
            *owned = OwnedStream { written, fingerprints: None, epoch, deadline, ..*owned }
        });
        if target.is_none() {
            suspension::forget(job, key);
        }
        let unseen =
            if owned.is_none() || pass != Pass::Quick { target.as_ref().map(|it| &it.summary) } else { None };
        if Box::pin(suspension::prepare(&writer, &source.summary, unseen)).await? {
            target = read::stream(&job.target, key).await?;
        }
        let fingerprints = Box::pin(self.write(&writer, &source, target, pass)).await?;
        self.update_owned(key, |owned| owned.fingerprints = Some(fingerprints));
        let Some(before) = unchanged else { return Ok(true) };
        match (before.group_details, fingerprints.group_details) {
            (Some(before), Some(now)) => Ok(before != now),
            _ => Ok(false),
        }
    }

    /// Mirrors the deletion of a stream at the source.
    async fn remove(&self, writer: &Writer<'_>, owned: Option<OwnedStream>) -> Result<bool> {
        let key = writer.key;
        let Some(owned) = owned else {
            let is_kept = self.left_alone.borrow().get(key) == Some(&Conflict::Vanished)
                && read::kind(&self.job.target, key).await? != "none";
            if !is_kept {
                self.left_alone.borrow_mut().remove(key);
            }
            return Ok(false);
        };
        // Keys keep expiring after all applications have stopped, which must not delay the switch.
        let has_expired = ApproxTime::has_passed(owned.deadline, local_ms());
        let epoch = writer.verify().await?;
        if !has_expired && epoch.generation != owned.epoch.generation {
            return Ok(self.record_loss(key));
        }
        if !has_expired && epoch.key_losses != owned.epoch.key_losses {
            return Ok(self.leave_alone(key, Conflict::Vanished));
        }
        let target = read::stream(&self.job.target, key).await?;
        if target.is_some_and(|target| owned.explains(&target.summary)) {
            writer.apply(vec![key.command("DEL")]).await?;
            suspension::forget(self.job, key);
        }
        self.owned.borrow_mut().remove(key);
        Ok(owned.deadline.is_none())
    }

    /// The conflict, if any, that prevents resuming the target's stream.
    async fn find_conflict(
        &self,
        writer: &Writer<'_>,
        owned: Option<OwnedStream>,
        source: &Summary,
        target: Option<&Stream>,
    ) -> Result<Option<Conflict>> {
        let key = writer.key;
        let Some(Stream { summary: target, .. }) = target else {
            let kind = read::kind(&self.job.target, key).await?;
            return match kind.as_str() {
                "none" => Ok(None),
                "stream" => Err(concurrent_change(key)),
                _ => Ok(Some(Conflict::OtherType)),
            };
        };
        if let Some(conflict) = self.left_alone.borrow().get(key) {
            return Ok(Some(conflict.clone()));
        }
        if owned.is_some_and(|owned| !owned.explains(target)) {
            return Ok(Some(Conflict::Changed));
        }
        let Some(owned) = owned.filter(|owned| owned.epoch.generation == writer.epoch.generation) else {
            return check_existing_copy(self.job, key, source, target).await;
        };
        let is_unchanged =
            owned.fingerprints.is_some_and(|fingerprints| fingerprints.source == fingerprint(source));
        let is_new = !is_unchanged && was_recreated(self.job, key, source, target).await?;
        Ok(is_new.then_some(Conflict::Unrelated))
    }

    async fn write(
        &self,
        writer: &Writer<'_>,
        source: &Stream,
        target: Option<Stream>,
        pass: Pass,
    ) -> Result<Fingerprints> {
        let Writer { job, key, .. } = *writer;
        let mut target = self.write_entries(writer, source, target, pass).await?;
        if source.summary.deleted_beyond_last_id().is_some()
            && !plan::counters_agree(&source.summary, &target.summary)
        {
            // If the target refuses this, `plan::properties` caps the greatest deleted id at the last id.
            if_supported(
                writer.apply(vec![plan::set_id(key, &source.summary, &target.summary, true)]).await,
            )?;
            target = self.reread(key).await?;
        }
        let properties = plan::properties(key, source, &target, job.target.ahead_ms());
        let is_final = properties.is_empty() && source.summary.groups == target.summary.groups;
        writer.apply(properties).await?;
        let groups = Groups { job, key, source: &source.summary, target: &target.summary };
        let group_details = groups.copy(writer, pass != Pass::Quick).await?;
        Box::pin(queues::copy(writer, &source.summary, &target.summary, pass != Pass::Quick)).await?;
        // A claim can change the number of pending entries even if the summaries were equal.
        let has_group_details =
            source.summary.groups.values().any(|group| group.pending + group.consumers > 0);
        let target = if is_final && !has_group_details { target } else { self.reread(key).await? };
        Ok(Fingerprints {
            source: fingerprint(&source.summary),
            target: fingerprint(&target.summary),
            group_details: (pass != Pass::Quick).then_some(group_details),
        })
    }

    /// Trims, adds and deletes entries. Returns the stream as the target has it afterwards.
    async fn write_entries(
        &self,
        writer: &Writer<'_>,
        source: &Stream,
        target: Option<Stream>,
        pass: Pass,
    ) -> Result<Stream> {
        let job = self.job;
        let key = writer.key;
        let wanted = &source.summary;
        let copied = target.as_ref().map(|target| target.summary.last_id);
        let trim = target.as_ref().and_then(|target| plan::trim(key, wanted, &target.summary));
        let target = if trim.is_none() && wanted.newest <= copied {
            target
        } else {
            writer.apply(trim.into_iter().collect()).await?;
            let on_too_large = || self.update_owned(key, |owned| owned.lacks_large_entries = true);
            let mut appender = Appender::new(writer, source, copied, on_too_large);
            appender.add_entries().await?;
            if target.is_none() && appender.added.length > 0 {
                return self.created(key, appender.added).await;
            }
            read::stream(&job.target, key).await?
        };
        let Some(target) = target else { return Box::pin(self.create_empty(writer, source)).await };
        if target.summary.last_id > wanted.last_id {
            return Err(concurrent_change(key));
        }
        // The difference in length is the number of deleted entries, unless some were never copied.
        let is_partial = wanted.oldest.is_some_and(|oldest| oldest < job.arguments.since)
            || self.update_owned(key, |owned| owned.lacks_large_entries);
        let surplus = if is_partial { None } else { target.summary.length.checked_sub(wanted.length) };
        if copied.is_none() || surplus.map_or(pass == Pass::Quick, |surplus| surplus == 0) {
            return Ok(target);
        }
        Box::pin(deleting::from_both_ends(writer, source, surplus)).await?;
        self.reread(key).await
    }

    /// The state of a newly created stream. Once the target's defaults are known, it need not be read back.
    async fn created(&self, key: &Key, added: Summary) -> Result<Stream> {
        if let Some(idempotence) = self.default_idempotence.get().copied() {
            return Ok(Stream { summary: Summary { idempotence, ..added }, ..Stream::default() });
        }
        let created = self.reread(key).await?;
        if created.summary == (Summary { idempotence: created.summary.idempotence, ..added }) {
            self.default_idempotence.get_or_init(|| created.summary.idempotence);
        }
        Ok(created)
    }

    /// Creates a stream that has no entry to copy. If it does have one, the copy has just expired.
    async fn create_empty(&self, writer: &Writer<'_>, source: &Stream) -> Result<Stream> {
        let key = writer.key;
        let all = self.job.arguments.since..=source.summary.last_id;
        let oldest = self.job.source.end_entry(key, all, Order::OldestFirst).await?;
        if oldest.iter().any(|entry| !entry.may_be_too_large()) {
            return Err(concurrent_change(key));
        }
        writer.apply(plan::create_empty(key)).await?;
        self.reread(key).await
    }

    async fn reread(&self, key: &Key) -> Result<Stream> {
        let written = self.update_owned(key, |owned| owned.written);
        let target = read::stream(&self.job.target, key).await?;
        target.filter(|target| target.summary.last_id <= written).ok_or_else(|| concurrent_change(key))
    }
}

impl OwnedStream {
    /// Whether this run's writes account for what the target holds.
    fn explains(&self, target: &Summary) -> bool {
        target.last_id <= self.written
            && self.fingerprints.is_none_or(|fingerprints| fingerprints.target == fingerprint(target))
    }
}

fn concurrent_change(key: &Key) -> Fault {
    Fault::ConcurrentChange(format!("{key} keeps changing at the target"))
}

/// Whether the source's stream does not continue the one that was copied: it was deleted and recreated, or lost its
/// newest entries in a failover.
async fn was_recreated(job: &Job<'_>, key: &Key, source: &Summary, target: &Summary) -> Result<bool> {
    if source.last_id < target.last_id || plan::counters_contradict(source, target) {
        return Ok(true);
    }
    let copied = job.arguments.since..=target.last_id;
    match job.source.end_entry(key, copied, Order::NewestFirst).await? {
        Some(entry) if !entry.may_be_too_large() => {
            Ok(read::entry(&job.target, key, entry.id).await? != Some(entry))
        }
        Some(_) => Ok(false),
        // No entry in common is left, but only a recreated stream resets its greatest deleted id.
        None => Ok(source.counters.zip(target.counters).is_some_and(|(source, target)| {
            source.max_deleted == EntryId::MIN && target.max_deleted != EntryId::MIN
        })),
    }
}

/// Checks whether a stream that was at the target before this run is a copy of the source's. Returns the conflict if
/// not.
pub(crate) async fn check_existing_copy(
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
    if queues::has_own_delayed(job, key, source).await? {
        return Ok(Some(Conflict::NewerEntries));
    }
    let mut is_related = !was_recreated(job, key, source, target).await?;
    if let Some(id) = target.newest {
        let (entry, copy) = try_join!(job.source.entry(key, id), read::entry(&job.target, key, id))?;
        is_related &= entry == copy;
    }
    Ok(conflict.or((!is_related).then_some(Conflict::Unrelated)))
}
