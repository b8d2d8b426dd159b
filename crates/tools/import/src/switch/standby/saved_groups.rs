//! Saves the groups and policies that a resync is about to remove or change, as commands that a person can read and redis-cli can run.

use redis::cmd;
use rivermark_types::EntryId;

use crate::fault::Result;
use crate::job::Job;
use crate::job::saved::{Section, line};
use crate::model::{Key, local_ms};
use crate::{plan, read};

/// If the source was a standby of the target, `complete_at` is the time up to which its copy was complete.
pub(super) async fn save(job: &Job<'_>, key: &Key, complete_at: Option<u64>) -> Result<()> {
    let Some(target) = read::stream(&job.target, key).await?.map(|it| it.summary) else { return Ok(()) };
    let policies = read::policies(&job.target, key, &target).await?;
    if target.groups.is_empty() && policies.by_owner.is_empty() {
        return Ok(());
    }
    let source = job.source_stream(key).await?.map(|it| it.summary);
    let mut commands = Vec::new();
    if source.is_none() && target.groups.is_empty() {
        commands.extend(plan::create_empty(key));
    }
    let source = source.unwrap_or_default();
    // A group must not skip the entries that the source has added since the failover.
    let cursor_max = source.last_id.min(EntryId::new(complete_at.unwrap_or(u64::MAX), 0));
    let mut items = 0;
    for (name, group) in target.groups.iter().filter(|(name, _)| !source.groups.contains_key(name)) {
        let _permit = job.reserve_for_group(group.pending).await;
        let pending = read::group_details(&job.target, key, name, group).await?.pending;
        let finished = pending.keys().next().and_then(|id| id.predecessor()).unwrap_or(group.cursor);
        let cursor = finished.min(group.cursor).min(cursor_max);
        commands
            .push(key.command("XGROUP CREATE").arg(&name.0).arg(cursor.to_string()).arg("MKSTREAM").take());
        items += 1;
    }
    for (owner, policy) in policies.missing_in(&source.policies, local_ms()) {
        commands.push(policy.command(key, owner.as_ref(), local_ms()));
        items += 1;
    }
    if items == 0 {
        return Ok(());
    }
    commands.insert(0, cmd("SELECT").arg(key.database).take());
    job.saved.write(Section::Groups, commands.iter().map(line).collect::<String>().as_bytes(), items)
}

/// A later follower deletes them if it has `--default-policies`, so they are saved even without that flag.
pub(super) async fn save_default_policies(job: &Job<'_>) -> Result<()> {
    let kept = read::default_policies(job.source.cluster()).await?.unwrap_or_default();
    for default in read::default_policies(&job.target).await?.iter().flatten().filter(|it| !kept.contains(it))
    {
        job.saved.write(Section::Groups, line(&default.command()).as_bytes(), 1)?;
    }
    Ok(())
}
