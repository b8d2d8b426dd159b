//! Brings one stream of a standby up to date. The standby may be promoted between any two writes.

use rivermark_types::EntryId;
use tokio::try_join;

use super::early_policies::{EarlyPolicies, raise_byte_limit};
use super::{delayed, jobs, transfers};
use crate::entries::deleting;
use crate::fault::{Fault, Result};
use crate::groups::fingerprint;
use crate::job::Writer;
use crate::mirror::{Mirror, OwnedStream, Pass};
use crate::model::{ApproxTime, Key, Stream, Summary};
use crate::queues::{self, suspension};
use crate::{entries, plan, read};

impl Mirror<'_> {
    /// Must be called when a standby's key loses its stream, or gets another one.
    pub fn forget(&self, key: &Key) {
        self.owned.borrow_mut().remove(key);
        suspension::forget(self.job, key);
    }

    /// Makes a standby's key equal to the source's stream. The key must be missing, or hold an earlier copy of that stream.
    pub async fn overwrite(&self, writer: &Writer<'_>, pass: Pass) -> Result<()> {
        let Writer { job, key, .. } = *writer;
        let source = self.read_source(key).await?;
        let wanted = &source.summary;
        let owned = self.owned.borrow().get(key).copied();
        if pass == Pass::Quick && owned.is_some_and(|owned| owned.is_surely_current(&source)) {
            return writer.verify().await.map(drop);
        }
        self.update_owned(key, |owned| {
            *owned = OwnedStream {
                written: wanted.last_id,
                deadline: source.deadline,
                fingerprints: None,
                ..*owned
            }
        });
        let target = Box::pin(continuable_copy(writer, &source, pass)).await?;
        let is_unseen = owned.is_none_or(|it| it.fingerprints.is_none());
        let mut target = Box::pin(self.prepare_append(writer, &source, target, is_unseen)).await?;
        if let Some(copy) = &target
            && Box::pin(jobs::prepare_trim(writer, wanted, &copy.summary)).await?
        {
            target = read::stream(&job.target, key).await?;
        }
        if let Some(copy) = target {
            target = Some(Box::pin(self.remove_entries(writer, &source, copy)).await?);
        }
        let copy_tables = async |_: &Summary| jobs::copy_tables(writer, wanted).await;
        let fingerprints = Box::pin(self.write(writer, &source, target, Pass::Thorough, copy_tables)).await?;
        let may_delay = wanted.policies.may_delay()
            || (job.queues.is_suspended(key) && queues::has_delayed(&job.target, key).await?);
        self.finish(writer, wanted, may_delay).await?;
        self.update_owned(key, |owned| owned.fingerprints = Some(fingerprints));
        Ok(())
    }

    /// Precedes new entries. Otherwise a promoted stream could be longer than the source's ever was, and a limit would remove old jobs.
    async fn remove_entries(
        &self,
        writer: &Writer<'_>,
        source: &Stream,
        mut target: Stream,
    ) -> Result<Stream> {
        let wanted = &source.summary;
        if let Some(trim) = plan::trim(writer.key, wanted, &target.summary) {
            writer.apply(vec![trim]).await?;
            target = self.reread(writer.key).await?;
        }
        let removed = |it: &Summary| it.added().saturating_sub(it.length);
        if removed(wanted) == removed(&target.summary) {
            return Ok(target);
        }
        self.copy_deletions(writer, source, target).await
    }

    pub(crate) async fn copy_deletions(
        &self,
        writer: &Writer<'_>,
        source: &Stream,
        target: Stream,
    ) -> Result<Stream> {
        let Some(oldest) = target.summary.oldest else { return Ok(target) };
        deleting::by_counts(writer, source, oldest..=target.summary.last_id).await?;
        self.reread(writer.key).await
    }

    /// A summary's groups are read before its policies. So after a change of retention or of a filter the stream is read again, or the
    /// standby would apply that change to entries that the source had delivered before it.
    async fn read_source(&self, key: &Key) -> Result<Stream> {
        let read = async || self.job.source_stream(key).await?.ok_or(Fault::Replaced);
        let first = read().await?;
        let seen = removing_options(&first);
        let known = self.update_owned(key, |owned| std::mem::replace(&mut owned.removing_options, seen));
        if seen == known || seen.is_none() || first.summary.groups.is_empty() {
            return Ok(first);
        }
        let mut second = read().await?;
        self.update_owned(key, |owned| owned.removing_options = removing_options(&second));
        let policies = &mut second.summary.policies;
        // If retention has become still shorter, the next pass copies that.
        if let Some(raised) = first.summary.policies.raise_retention_of(policies) {
            policies.by_owner.insert(None, raised);
        }
        Ok(second)
    }

    /// Adds the source's new entries, delayed entries and redriven jobs, extends the time to live, and removes nothing. The key must be
    /// missing, or have the writer's identity.
    pub async fn add_missing(&self, writer: &Writer<'_>) -> Result<()> {
        let Writer { job, key, .. } = *writer;
        // A stream that cannot take a dead letter at once keeps it as a delayed entry. The summary does not show one that becomes an
        // entry between its requests.
        let (had_delayed, target) =
            try_join!(queues::has_delayed(job.source.cluster(), key), read::stream(&job.target, key))?;
        let source = job.source_stream(key).await?.ok_or(Fault::Replaced)?;
        let wanted = &source.summary;
        let may_delay = had_delayed || wanted.policies.may_delay();
        self.update_owned(key, |owned| owned.fingerprints = None);
        if target.as_ref().is_some_and(|it| ApproxTime::is_earlier(it.deadline, source.deadline)) {
            writer.apply_now(vec![plan::set_deadline(key, &source, job.target.ahead_ms())]).await?;
        }
        self.append_without_removing(writer, &source, target).await?;
        if may_delay || wanted.groups.values().any(|group| group.pending > 0) {
            let target = read::stream(&job.target, key).await?;
            if target.is_none() {
                writer.apply_now(plan::create_empty(key)).await?;
            }
            let target = target.unwrap_or_default().summary;
            // A group can hold no job beyond the last id.
            if target.last_id < wanted.last_id {
                writer.apply_now(vec![key.command("XSETID").arg(wanted.last_id.to_string()).take()]).await?;
            }
            Box::pin(transfers::add_redriven_jobs(writer, wanted, &target, wanted.last_id)).await?;
        }
        self.finish(writer, wanted, may_delay).await
    }

    async fn append_without_removing(
        &self,
        writer: &Writer<'_>,
        source: &Stream,
        target: Option<Stream>,
    ) -> Result<()> {
        let target = Box::pin(self.prepare_append(writer, source, target, true)).await?;
        if let Some(target) = &target {
            raise_byte_limit(writer, &source.summary, &target.summary).await?;
        }
        self.appender(writer, source, target.map(|it| it.summary.last_id)).add_entries().await
    }

    /// Writes what must precede the source's new entries. Returns the stream as the standby has it afterwards.
    async fn prepare_append(
        &self,
        writer: &Writer<'_>,
        source: &Stream,
        mut target: Option<Stream>,
        is_unseen: bool,
    ) -> Result<Option<Stream>> {
        let Writer { job, key, .. } = *writer;
        let wanted = &source.summary;
        if target.is_none() {
            suspension::forget(job, key);
            self.update_owned(key, |owned| owned.lacks_large_entries = false);
        }
        let unseen = target.as_ref().map(|it| &it.summary).filter(|_| is_unseen);
        let is_suspended = Box::pin(suspension::prepare(writer, wanted, unseen)).await?;
        let empty = Summary::default();
        let present = target.as_ref().map_or(&empty, |it| &it.summary);
        let mut policies = Box::pin(EarlyPolicies::copy(writer, source, present)).await?;
        let is_new_queue = is_suspended && present.last_id == EntryId::MIN;
        if is_new_queue {
            Box::pin(jobs::create_groups(writer, wanted, present)).await?;
        }
        if policies.awaited_entry().is_some() {
            raise_byte_limit(writer, wanted, present).await?;
        }
        let mut appender = self.appender(writer, source, target.as_ref().map(|it| it.summary.last_id));
        while let Some(id) = policies.awaited_entry() {
            Box::pin(appender.add_all_up_to(id)).await?;
            Box::pin(policies.copy_next_filters(writer, wanted)).await?;
        }
        Box::pin(appender.add_trimmed_jobs()).await?;
        if appender.added.length > 0 || is_new_queue || policies.changes_groups {
            target = read::stream(&job.target, key).await?;
        }
        Ok(target)
    }

    async fn finish(&self, writer: &Writer<'_>, copied: &Summary, may_delay: bool) -> Result<()> {
        if may_delay {
            let append = async || self.append_newer(writer, copied).await;
            Box::pin(delayed::copy(writer, copied.last_id, append)).await?;
        }
        if self.update_owned(writer.key, |owned| owned.lacks_large_entries) {
            return Err(Fault::TooLarge);
        }
        // Replies about another stream may have made a write look needless.
        writer.verify().await.map(drop)
    }

    /// Adds the entries that the source has received during an update. Returns the source's last id.
    async fn append_newer(&self, writer: &Writer<'_>, copied: &Summary) -> Result<EntryId> {
        let Writer { job, key, .. } = *writer;
        let (source, target) = try_join!(self.read_source(key), read::stream(&job.target, key))?;
        if target.is_some() {
            self.append_without_removing(writer, &source, target).await?;
        }
        // An older delayed entry may have become due, and then a dead letter, without ever being read here.
        if let Some(barrier) = writer.barrier.filter(|_| source.summary.last_id > copied.last_id) {
            writer.verify().await?;
            barrier.wait().await?;
        }
        Ok(source.summary.last_id)
    }
}

impl OwnedStream {
    /// The summary of a stream without policies and pending entries shows every change.
    fn is_surely_current(&self, Stream { summary, deadline, .. }: &Stream) -> bool {
        summary.policies.is_empty()
            && summary.groups.values().all(|group| group.pending == 0)
            && ApproxTime::agree(self.deadline, *deadline)
            && self.fingerprints.is_some_and(|it| it.source == fingerprint(summary))
    }
}

fn removing_options(source: &Stream) -> Option<u64> {
    let options = source.summary.policies.removing_options();
    (!options.is_empty()).then(|| fingerprint(&options))
}

/// A standby's stream, if the source's stream continues it. Otherwise the stream is deleted, because XADD only adds at the end.
async fn continuable_copy(writer: &Writer<'_>, source: &Stream, pass: Pass) -> Result<Option<Stream>> {
    let Writer { job, key, .. } = *writer;
    let Some(target) = read::stream(&job.target, key).await? else { return Ok(None) };
    let last_id = target.summary.last_id;
    if last_id <= source.summary.last_id {
        if pass != Pass::Replace {
            return Ok(Some(target));
        }
        if entries::are_copied(job, key, source, last_id).await? {
            return writer.store_identity().await.map(|()| Some(target));
        }
    }
    writer.verify().await?;
    if let Some(follower) = job.follower.get() {
        follower.report_incomplete(&job.target).await?;
    }
    writer.apply_now(vec![key.command("DEL")]).await.map(|()| None)
}
