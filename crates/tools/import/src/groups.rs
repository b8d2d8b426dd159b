//! Copies and compares the groups of a stream, with their consumers and pending entries.

use std::hash::{DefaultHasher, Hash, Hasher};

use tokio::try_join;

use crate::fault::Result;
use crate::job::group_tasks::concurrently;
use crate::job::{Job, Writer};
use crate::model::{Group, GroupDetails, Key, Name, Summary};
use crate::{plan, queues, read};

/// The groups of one stream on both sides.
pub(crate) struct Groups<'a> {
    pub job: &'a Job<'a>,
    pub key: &'a Key,
    pub source: &'a Summary,
    pub target: &'a Summary,
}

/// The result of comparing a group.
#[derive(Default)]
pub(crate) struct GroupComparison {
    pub difference: Option<String>,
    /// Pending entries that the target cannot have, because it does not have the entries themselves.
    pub orphans: u64,
}

impl Groups<'_> {
    /// Runs `work` with the consumers and pending entries of both sides, for each source group that `is_wanted`
    /// selects.
    async fn each<T>(
        &self,
        is_wanted: impl Fn(&Group, Option<&Group>) -> bool,
        work: impl AsyncFn(&Name, GroupDetails, GroupDetails) -> Result<T>,
    ) -> Result<Vec<T>> {
        let Self { job, key, source, target } = self;
        let wanted = source.groups.iter().filter(|(name, group)| is_wanted(group, target.groups.get(name)));
        let all = wanted.map(async |(name, group)| {
            let _permit = job.reserve_for_group(group.pending).await;
            let copy = target.groups.get(name).copied().unwrap_or_default();
            let hides_times = source.policies.has_group(name)
                || (target.policies.has_group(name) && !target.policies.is_suspended);
            let (source, mut target) = try_join!(
                job.source.group_details(key, name, group),
                read::group_details(&job.target, key, name, &copy)
            )?;
            // Under a policy, XPENDING does not show when a lease began.
            for (id, copy) in
                target.pending.iter_mut().filter(|(_, copy)| hides_times && copy.delivered.is_some())
            {
                copy.delivered =
                    source.pending.get(id).and_then(|pending| pending.delivered).or(copy.delivered);
            }
            work(name, source, target).await
        });
        concurrently(all).await
    }

    /// Updates the groups whose summaries differ, or `all`. Returns a fingerprint of what it read at the source.
    pub async fn copy(&self, writer: &Writer<'_>, all: bool) -> Result<u64> {
        let Self { job, key, .. } = self;
        let copy = async |name: &Name, source: GroupDetails, target: GroupDetails| {
            let wanted = &self.source.groups[name];
            let present = self.target.groups.get(name);
            let policy = queues::policy_command(job, key, self.source, name);
            let transactions =
                plan::group(key, name, (wanted, &source), (present, &target), policy, job.target.ahead_ms());
            for commands in transactions {
                writer.apply(commands).await?;
            }
            let pending = source.pending.iter().map(|(id, pending)| (id, &pending.owner, pending.deliveries));
            Ok(fingerprint(&(&source.consumers, pending.collect::<Vec<_>>())))
        };
        Ok(fingerprint(&self.each(|group, copy| all || copy != Some(group), copy).await?))
    }

    /// A group whose consumers have acknowledged entries at the target that are still pending at the source.
    pub async fn acknowledged_at_target(&self) -> Result<Option<Name>> {
        let find = async |name: &Name, source: GroupDetails, target: GroupDetails| {
            let delivered = source.pending.range(..=self.target.groups[name].cursor).map(|(id, _)| *id);
            let absent = delivered.filter(|id| !target.pending.contains_key(id)).collect();
            let acknowledged = read::existing(&self.job.target, self.key, self.target.oldest, absent).await?;
            Ok((!acknowledged.is_empty()).then(|| name.clone()))
        };
        let found = self.each(|group, copy| group.pending > 0 && copy.is_some(), find).await?;
        Ok(found.into_iter().flatten().next())
    }

    /// Compares the consumers and pending entries of the groups that both sides have.
    pub async fn compare(&self) -> Result<Vec<GroupComparison>> {
        let compare = async |name: &Name, source: GroupDetails, target: GroupDetails| {
            let outdated: Vec<_> = plan::outdated(&source, &target).into_iter().map(|(id, _)| id).collect();
            let count = outdated.len();
            let wrong = read::existing(&self.job.target, self.key, self.target.oldest, outdated).await?;
            let surplus = target.pending.keys().find(|id| !source.pending.contains_key(id));
            let consumer = source.consumers.symmetric_difference(&target.consumers).next();
            let difference = match (wrong.first().or(surplus), consumer) {
                (Some(id), _) => Some(format!("pending entry {id} of group {name} differs")),
                (None, Some(consumer)) => {
                    Some(format!("only one side has consumer {consumer} in group {name}"))
                }
                (None, None) => None,
            };
            Ok(GroupComparison { difference, orphans: (count - wrong.len()) as u64 })
        };
        self.each(|_, copy| copy.is_some(), compare).await
    }
}

/// Hashes a value that is only needed to detect a later change.
pub(crate) fn fingerprint(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
