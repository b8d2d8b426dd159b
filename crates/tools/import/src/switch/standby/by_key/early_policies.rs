//! Copies the changes of policies that a standby needs before it gets new entries, jobs or groups.
//!
//! These are a group's new order or filter, and a longer retention. A shorter retention comes last, because it could remove entries of which
//! the groups have no copies yet. A group first catches up on the standby's entries, which the source has delivered under the old policy.

use rivermark_types::EntryId;
use tokio::try_join;

use super::filters::rejected_jobs;
use crate::fault::Result;
use crate::groups::Groups;
use crate::job::Writer;
use crate::model::{Group, Name, Policies, Stream, Summary, local_ms};
use crate::queues::POLICIES_PER_TRANSACTION;
use crate::read;

#[derive(Default)]
pub(super) struct EarlyPolicies {
    /// The standby's policies, with the changes that are being written.
    policies: Policies,
    /// The groups that keep their old filter until the standby has the entries up to an id, in the order of those ids.
    waiting: Vec<(EntryId, Name)>,
    /// Whether the standby's summary must be read again.
    pub changes_groups: bool,
}

impl EarlyPolicies {
    /// Must follow [`crate::queues::suspension::prepare`]. A writer without a barrier must finish no job, so its groups neither catch up nor wait.
    pub async fn copy(writer: &Writer<'_>, source: &Stream, target: &Summary) -> Result<Self> {
        let Writer { job, key, .. } = *writer;
        if !job.queues.is_suspended(key) {
            return Ok(Self::default());
        }
        let wanted = &source.summary.policies;
        let mut early = Self { policies: read::policies(&job.target, key, target).await?, ..Self::default() };
        if let Some(policy) = wanted.raise_retention_of(&early.policies) {
            writer.apply_now(vec![policy.command(key, None, local_ms())]).await?;
        }
        let rejected = rejected_jobs(job, key, source, target, &early.policies).await?;
        let can_catch_up = writer.barrier.is_some();
        let mut skips_jobs = rejected.keys().any(|name| !target.groups.contains_key(name));
        let mut changed = Vec::new();
        for (name, group) in &source.summary.groups {
            let Some(copy) = target.groups.get(name) else { continue };
            let has_new_filter = wanted.filter(name)? != early.policies.filter(name)?;
            let has_new_order = early.policies.copy_order(wanted, name);
            if has_new_filter || has_new_order || group.cursor < copy.cursor {
                changed.push(name.clone());
            }
            match rejected.get(name) {
                Some(jobs) if can_catch_up && jobs.match_old_filter && jobs.last <= group.cursor => {
                    early.waiting.push((jobs.last, name.clone()));
                }
                Some(_) => skips_jobs = true,
                // The new filter may reject a job whose dead letter is not copied yet.
                None => skips_jobs |= has_new_filter && !can_catch_up,
            }
        }
        if skips_jobs {
            writer.verify().await?;
            job.queues.skipping_jobs.borrow_mut().insert(key.clone());
            job.follower.get().expect("a standby has a follower").report_incomplete(&job.target).await?;
        }
        early.waiting.sort();
        early.update_groups(writer, &source.summary, &changed).await?;
        Ok(early)
    }

    /// The standby must get the entries up to this id and no others, and then [`Self::copy_next_filters`] must follow.
    pub fn awaited_entry(&self) -> Option<EntryId> {
        self.waiting.first().map(|(id, _)| *id)
    }

    pub async fn copy_next_filters(&mut self, writer: &Writer<'_>, source: &Summary) -> Result<()> {
        let awaited = self.awaited_entry();
        let names: Vec<_> =
            self.waiting.extract_if(.., |(id, _)| Some(*id) == awaited).map(|(_, name)| name).collect();
        self.update_groups(writer, source, &names).await
    }

    async fn update_groups(&mut self, writer: &Writer<'_>, source: &Summary, names: &[Name]) -> Result<()> {
        if writer.barrier.is_some() && !names.is_empty() {
            self.changes_groups = true;
            Box::pin(self.catch_up(writer, source, names)).await?;
        }
        let mut commands = Vec::new();
        for name in names {
            if !self.waiting.iter().any(|(_, waiting)| waiting == name) {
                self.policies.copy_filter(&source.policies, name);
            }
            let policy = self.policies.by_owner.get(&Some(name.clone()));
            commands.extend(policy.map(|it| it.command(writer.key, Some(name), local_ms())));
        }
        for commands in commands.chunks(POLICIES_PER_TRANSACTION) {
            writer.apply(commands.to_vec()).await?;
        }
        Ok(())
    }

    /// Copies the cursors and pending entries of these groups, as far as the standby's entries go.
    async fn catch_up(&self, writer: &Writer<'_>, source: &Summary, names: &[Name]) -> Result<()> {
        let Writer { job, key, .. } = *writer;
        let target = read::stream(&job.target, key).await?.unwrap_or_default().summary;
        let mut wanted = Summary { policies: self.policies.clone(), ..Summary::default() };
        for name in names {
            let mut group = source.groups[name];
            let end = target.groups.get(name).map_or(EntryId::MIN, |copy| copy.cursor).max(target.last_id);
            if group.cursor > end {
                group = Group { cursor: end, entries_read: None, ..group };
            }
            wanted.groups.insert(name.clone(), group);
        }
        Groups { job, key, source: &wanted, target: &target }.copy_keeping_jobs_ahead(writer).await
    }
}

/// Must precede new entries if the source's deletions do not. With both, a promoted stream could exceed RETAIN-BYTES, and lose entries that
/// the source still has. The stream's next update restores the limit.
pub(super) async fn raise_byte_limit(writer: &Writer<'_>, source: &Summary, target: &Summary) -> Result<()> {
    let Writer { job, key, .. } = *writer;
    let limit = source.policies.hard_byte_limit().filter(|_| source.last_id > target.last_id);
    let Some((limit, oldest)) = limit.zip(target.oldest) else { return Ok(()) };
    // Retention may remove what the source has trimmed. But a deleted entry may be a job whose transfer is not copied yet.
    let has_deleted =
        source.policies.removes_acked() || source.counters.is_some_and(|it| it.max_deleted >= oldest);
    let first = if has_deleted { Some(oldest) } else { source.oldest };
    let Some(first) = first.filter(|first| *first <= target.last_id) else { return Ok(()) };
    let measure = async |server| {
        try_join!(read::count_in(server, key, first..=target.last_id), read::memory_usage(server, key))
    };
    let ((wanted, source_bytes), (present, target_bytes)) =
        try_join!(measure(job.source.cluster()), measure(&job.target))?;
    let [source_bytes, target_bytes] = [source_bytes, target_bytes].map(|bytes| bytes.unwrap_or(limit));
    if present > wanted && source_bytes.saturating_add(target_bytes) > limit {
        let command =
            key.command("XCFGSET").arg("RETAIN-BYTES").arg(limit.saturating_add(target_bytes)).take();
        writer.apply_now(vec![command]).await?;
    }
    Ok(())
}
