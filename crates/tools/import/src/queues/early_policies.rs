//! Copies the changes of policies that a standby needs before it gets new entries, jobs or groups.
//!
//! These are a group's order and filter, and a longer retention. A shorter retention comes last, because it could remove entries of which
//! the groups have no copies yet.

use super::POLICIES_PER_TRANSACTION;
use super::filters::would_skip_a_job;
use crate::fault::Result;
use crate::job::Writer;
use crate::model::{Stream, Summary, local_ms};
use crate::read;

/// Must follow [`super::suspension::prepare`].
pub(crate) async fn copy(writer: &Writer<'_>, source: &Stream, target: Option<&Summary>) -> Result<()> {
    let Writer { job, key, .. } = *writer;
    if !job.queues.is_suspended(key) {
        return Ok(());
    }
    if would_skip_a_job(job, key, source, target).await? {
        report_skipped_jobs(writer).await?;
    }
    let Some(target) = target else { return Ok(()) };
    let wanted = &source.summary.policies;
    let present = read::policies(&job.target, key, target).await?;
    let mut commands =
        Vec::from_iter(wanted.raise_retention_of(&present).map(|it| it.command(key, None, local_ms())));
    // The source may have dead-lettered an entry that the standby has not delivered, and that a new filter rejects.
    let mut may_remove_jobs = false;
    for (name, group) in target.groups.iter().filter(|(name, _)| source.summary.groups.contains_key(name)) {
        let Some(policy) = wanted.update_selection_of(&present, name) else { continue };
        commands.push(policy.command(key, Some(name), local_ms()));
        let filter = wanted.filter(name)?;
        may_remove_jobs |=
            filter.is_some() && filter != present.filter(name)? && group.cursor < target.last_id;
    }
    if may_remove_jobs && writer.barrier.is_none() {
        report_skipped_jobs(writer).await?;
    }
    for commands in commands.chunks(POLICIES_PER_TRANSACTION) {
        if may_remove_jobs {
            writer.apply(commands.to_vec()).await?;
        } else {
            writer.apply_now(commands.to_vec()).await?;
        }
    }
    Ok(())
}

async fn report_skipped_jobs(writer: &Writer<'_>) -> Result<()> {
    let Writer { job, key, .. } = *writer;
    writer.verify().await?;
    job.queues.skipping_jobs.borrow_mut().insert(key.clone());
    job.follower.get().expect("a standby has a follower").report_incomplete(&job.target).await
}
