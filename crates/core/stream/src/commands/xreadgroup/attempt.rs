//! Counts the reads of a consumer's own pending entries as attempts.

use rivermark_types::{EntryId, UnixMillis};

use crate::stream::group::Group;

/// What it means under a policy that a consumer reads its own pending entry again.
#[derive(Default)]
pub(super) struct Attempt {
    /// Set if the read belongs to the attempt that began then, because its BACKOFF is not over.
    pub began: Option<UnixMillis>,
    pub is_last: bool,
    pub is_exhausted: bool,
}

impl Attempt {
    pub fn of(group: &Group, id: EntryId, now: UnixMillis) -> Self {
        let Some((policy, record)) = group.policy.as_ref().zip(group.pending.get(id)) else {
            return Self::default();
        };
        let count = record.delivery_count;
        let began = group.jobs.get(id).and_then(|job| job.counted_at).unwrap_or(record.delivery_time);
        let is_new = !group.owns_jobs() || now.since_ms(began) >= group.backoff_after(count);
        Self {
            began: (!is_new).then_some(began),
            is_last: group.is_last_attempt(count.saturating_add(is_new.into())),
            is_exhausted: is_new && policy.is_exhausted(count),
        }
    }
}
