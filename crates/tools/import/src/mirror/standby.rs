//! Brings one stream of a standby up to date. The standby may be promoted between any two writes.

use rivermark_types::EntryId;
use tokio::try_join;

use super::{Mirror, OwnedStream, Pass};
use crate::fault::{Fault, Result};
use crate::groups::fingerprint;
use crate::job::Writer;
use crate::model::{ApproxTime, Key, Stream, Summary};
use crate::queues::{self, early_policies, suspension};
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
            && Box::pin(queues::standby::prepare_trim(writer, wanted, &copy.summary)).await?
        {
            target = read::stream(&job.target, key).await?;
        }
        let fingerprints = Box::pin(self.write(writer, &source, target, Pass::Thorough)).await?;
        self.finish(writer, wanted, wanted.policies.may_delay()).await?;
        self.update_owned(key, |owned| owned.fingerprints = Some(fingerprints));
        Ok(())
    }

    /// A summary's groups are read before its policies. So after a change of retention the stream is read again, or the standby could
    /// remove an entry as undelivered that the source had delivered before that change.
    async fn read_source(&self, key: &Key) -> Result<Stream> {
        let read = async || self.job.source_stream(key).await?.ok_or(Fault::Replaced);
        let first = read().await?;
        let retention = first.summary.policies.retention();
        let seen = fingerprint(&retention);
        let is_known = self.update_owned(key, |owned| std::mem::replace(&mut owned.retention, seen)) == seen;
        if is_known || retention.is_none() || first.summary.groups.is_empty() {
            return Ok(first);
        }
        let mut second = read().await?;
        let policies = &mut second.summary.policies;
        self.update_owned(key, |owned| owned.retention = fingerprint(&policies.retention()));
        // If retention has become still shorter, the next pass copies that.
        if let Some(raised) = first.summary.policies.raise_retention_of(policies) {
            policies.by_owner.insert(None, raised);
        }
        Ok(second)
    }

    /// Adds the source's new entries and redriven jobs, extends the time to live, and removes nothing. The key must be missing, or have the
    /// writer's identity.
    pub async fn add_missing(&self, writer: &Writer<'_>) -> Result<()> {
        let Writer { job, key, .. } = *writer;
        // The summary does not show a delayed dead letter that becomes an entry between its requests.
        let (had_delayed, target) =
            try_join!(queues::has_delayed(job.source.cluster(), key), read::stream(&job.target, key))?;
        let source = job.source_stream(key).await?.ok_or(Fault::Replaced)?;
        let wanted = &source.summary;
        let may_delay = had_delayed || wanted.policies.may_delay();
        self.update_owned(key, |owned| owned.fingerprints = None);
        if target.as_ref().is_some_and(|it| ApproxTime::is_earlier(it.deadline, source.deadline)) {
            writer.apply_now(vec![plan::set_deadline(key, &source, job.target.ahead_ms())]).await?;
        }
        let target = Box::pin(self.prepare_append(writer, &source, target, true)).await?;
        self.appender(writer, &source, target.map(|it| it.summary.last_id)).add_entries().await?;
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
            Box::pin(queues::transfers::add_jobs(writer, wanted, &target)).await?;
        }
        self.finish(writer, wanted, may_delay).await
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
        Box::pin(early_policies::copy(writer, source, target.as_ref().map(|it| &it.summary))).await?;
        let is_new_queue =
            is_suspended && target.as_ref().is_none_or(|it| it.summary.last_id == EntryId::MIN);
        if is_new_queue {
            Box::pin(queues::standby::create_groups(writer, wanted, target.as_ref().map(|it| &it.summary)))
                .await?;
        }
        let mut appender = self.appender(writer, source, target.as_ref().map(|it| it.summary.last_id));
        Box::pin(appender.add_trimmed_jobs()).await?;
        if appender.added.length > 0 || is_new_queue {
            target = read::stream(&job.target, key).await?;
        }
        Ok(target)
    }

    async fn finish(&self, writer: &Writer<'_>, copied: &Summary, may_delay: bool) -> Result<()> {
        if may_delay {
            Box::pin(self.append_newly_due(writer, copied)).await?;
        }
        if self.update_owned(writer.key, |owned| owned.lacks_large_entries) {
            return Err(Fault::TooLarge);
        }
        // Replies about another stream may have made a write look needless.
        writer.verify().await.map(drop)
    }

    /// A delayed entry that became due during an update was neither among the entries that it read, nor among the delayed ones.
    async fn append_newly_due(&self, writer: &Writer<'_>, copied: &Summary) -> Result<()> {
        let Writer { job, key, .. } = *writer;
        if let Some(source) = job.source_stream(key).await?
            && source.summary.last_id > copied.last_id
        {
            let target = read::stream(&job.target, key).await?.unwrap_or_default();
            early_policies::copy(writer, &source, Some(&target.summary)).await?;
            let mut appender = self.appender(writer, &source, Some(copied.last_id));
            appender.add_trimmed_jobs().await?;
            appender.add_entries().await?;
        }
        Ok(())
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
