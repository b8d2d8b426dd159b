//! Policies: what a group or a stream does by itself. `docs/reference/policies.md` describes each option.

mod field_counts;
mod filter;
mod job_state;
mod locator;
mod selection;

use bytes::Bytes;
use rivermark_types::glob::{glob_matches, is_literal};
use rivermark_types::versions;

pub use self::field_counts::{FieldCount, FieldCounts, Mismatch};
pub use self::filter::{Filter, FilterError, Miss};
pub use self::job_state::JobState;
pub use self::locator::{Locator, Notation};
pub use self::selection::{Notations, Selection, SelectionChange};
use crate::codec::wire_struct;
use crate::outcome::Rejection;

const BACKOFF_MS_DEFAULT: [u64; 3] = [1_000, 10_000, 60_000];

/// The options of XGROUP SETPOLICY, except PAUSE. Zero switches an option off.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupPolicy {
    pub ack_wait_ms: u64,
    pub backoff_ms: Vec<u64>,
    pub max_deliver: u64,
    /// The name of a stream in the same database.
    pub dead_letter: Option<Bytes>,
    pub max_pending: u64,
    pub prefetch: u64,
    pub close_wait_ms: u64,
    pub selection: Selection,
}

/// The options that an XGROUP SETPOLICY names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupPolicyChange {
    /// Zero removes the policy.
    pub ack_wait_ms: Option<u64>,
    pub backoff_ms: Option<Vec<u64>>,
    pub max_deliver: Option<u64>,
    /// An empty name removes it.
    pub dead_letter: Option<Bytes>,
    pub max_pending: Option<u64>,
    pub prefetch: Option<u64>,
    pub close_wait_ms: Option<u64>,
    pub pause_ms: Option<u64>,
    pub selection: SelectionChange,
}

/// The options of XCFGSET that Redis does not have. Zero switches an option off.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamPolicy {
    pub retain_age_s: u64,
    pub retain_bytes: u64,
    /// RETAIN-ACKED 0.
    pub removes_acked: bool,
    pub delay_field: Option<Bytes>,
    pub gap_error: bool,
    /// XADD fails instead of letting its trim or RETAIN-BYTES remove an unfinished job.
    pub full_error: bool,
}

/// The options of a [`StreamPolicy`] that an XCFGSET names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamPolicyChange {
    pub retain_age_s: Option<u64>,
    pub retain_bytes: Option<u64>,
    pub removes_acked: Option<bool>,
    /// An empty name removes it.
    pub delay_field: Option<Bytes>,
    pub gap_error: Option<bool>,
    pub full_error: Option<bool>,
}

/// The policies that streams with matching names, and their groups, get when they are created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DefaultPolicy {
    /// As in KEYS.
    pub pattern: Bytes,
    pub stream: StreamPolicy,
    /// The first `*` in its DEADLETTER stands for the stream's name.
    pub group: Option<GroupPolicy>,
}

wire_struct! {
    GroupPolicy {
        ack_wait_ms, backoff_ms, max_deliver, selection: extended, dead_letter, max_pending, prefetch, close_wait_ms
    }
    GroupPolicyChange {
        selection: extended, ack_wait_ms, backoff_ms, max_deliver, dead_letter, max_pending, prefetch, close_wait_ms,
        pause_ms
    }
    StreamPolicy { retain_age_s, retain_bytes, removes_acked, delay_field, full_error: extended, gap_error }
    StreamPolicyChange { retain_age_s, retain_bytes, removes_acked, delay_field, full_error: extended, gap_error }
    DefaultPolicy { pattern, stream, group }
}

impl GroupPolicy {
    /// How long an entry waits after this many deliveries have failed.
    pub fn backoff_after(&self, deliveries: u64) -> u64 {
        let step = usize::try_from(deliveries.saturating_sub(1)).unwrap_or(usize::MAX);
        self.backoff_ms.get(step).or(self.backoff_ms.last()).copied().unwrap_or(0)
    }

    /// A copy that does not keep the buffer alive from which it was decoded.
    pub fn detached(&self) -> Self {
        let selection = SelectionChange::default().applied_to(&self.selection);
        Self { dead_letter: changed_name(None, self.dead_letter.as_ref()), selection, ..self.clone() }
    }
}

impl GroupPolicyChange {
    /// The first cluster version that has these options.
    pub fn version(&self) -> u32 {
        if self.selection == SelectionChange::default() {
            versions::QUEUES
        } else {
            self.selection.notations.version()
        }
    }

    /// The policy after the change; `None` if there is none.
    ///
    /// # Errors
    /// The options would contradict each other.
    pub fn applied_to(&self, current: Option<&GroupPolicy>) -> Result<Option<GroupPolicy>, Rejection> {
        let initial = GroupPolicy { backoff_ms: BACKOFF_MS_DEFAULT.to_vec(), ..GroupPolicy::default() };
        let current = match (self.ack_wait_ms, current) {
            (Some(0), _) => return Ok(None),
            (None, None) => return Err(Rejection::PolicyNeedsAckWait),
            (_, current) => current.unwrap_or(&initial),
        };
        let policy = GroupPolicy {
            ack_wait_ms: self.ack_wait_ms.unwrap_or(current.ack_wait_ms),
            backoff_ms: self.backoff_ms.as_ref().unwrap_or(&current.backoff_ms).clone(),
            max_deliver: self.max_deliver.unwrap_or(current.max_deliver),
            dead_letter: changed_name(current.dead_letter.as_ref(), self.dead_letter.as_ref()),
            max_pending: self.max_pending.unwrap_or(current.max_pending),
            prefetch: self.prefetch.unwrap_or(current.prefetch),
            close_wait_ms: self.close_wait_ms.unwrap_or(current.close_wait_ms),
            selection: self.selection.applied_to(&current.selection),
        };
        if policy.max_deliver > 0 && policy.dead_letter.is_none() {
            return Err(Rejection::MaxDeliverNeedsDeadLetter);
        }
        Ok(Some(policy))
    }
}

impl StreamPolicy {
    /// A copy that does not keep the buffer alive from which it was decoded.
    pub fn detached(&self) -> Self {
        Self { delay_field: changed_name(None, self.delay_field.as_ref()), ..*self }
    }
}

impl StreamPolicyChange {
    /// The first cluster version that has these options.
    pub fn version(&self) -> u32 {
        if self.full_error.is_some() { versions::ACCOUNTS } else { versions::QUEUES }
    }

    pub fn applied_to(&self, current: &StreamPolicy) -> StreamPolicy {
        StreamPolicy {
            retain_age_s: self.retain_age_s.unwrap_or(current.retain_age_s),
            retain_bytes: self.retain_bytes.unwrap_or(current.retain_bytes),
            removes_acked: self.removes_acked.unwrap_or(current.removes_acked),
            delay_field: changed_name(current.delay_field.as_ref(), self.delay_field.as_ref()),
            gap_error: self.gap_error.unwrap_or(current.gap_error),
            full_error: self.full_error.unwrap_or(current.full_error),
        }
    }
}

impl DefaultPolicy {
    /// The first cluster version that has these options.
    pub fn version(&self) -> u32 {
        if let Some(group) = &self.group
            && group.selection != Selection::default()
        {
            group.selection.notations.version()
        } else if self.stream.full_error {
            versions::ACCOUNTS
        } else {
            versions::QUEUES
        }
    }

    /// The one for exactly this name, or else the longest pattern that matches it. Of equally long ones, the last.
    pub fn find<'a>(defaults: &'a [Self], name: &[u8], version: u32) -> Option<&'a Self> {
        let matching = defaults.iter().filter(|default| glob_matches(&default.pattern, name));
        let is_exact = |default: &Self| version >= versions::ACCOUNTS && is_literal(&default.pattern);
        matching.max_by_key(|default| (is_exact(default), default.pattern.len()))
    }

    /// The policy for the stream with this name. A pattern often matches its own dead-letter streams too, such as `jobs:*` with
    /// `*:dead`, and the retention that is meant for finished jobs would delete the failed ones.
    pub fn for_stream(&self, name: &[u8], version: u32) -> StreamPolicy {
        let template = self.group.as_ref().and_then(|group| group.dead_letter.as_ref());
        if version >= versions::KEPT_DEAD_LETTERS
            && template.is_some_and(|it| is_dead_letter_stream(it, name))
        {
            return StreamPolicy { retain_age_s: 0, retain_bytes: 0, ..self.stream.clone() };
        }
        self.stream.clone()
    }

    /// The policy for a group of the stream with this name.
    pub fn for_group_of(&self, name: &[u8]) -> Option<GroupPolicy> {
        let expand = |template: &Bytes| match template.iter().position(|byte| *byte == b'*') {
            Some(star) => [&template[..star], name, &template[star + 1..]].concat().into(),
            None => template.clone(),
        };
        let policy = self.group.as_ref()?;
        Some(GroupPolicy { dead_letter: policy.dead_letter.as_ref().map(expand), ..policy.clone() })
    }

    /// A copy that does not keep the buffer alive from which it was decoded.
    pub fn detached(&self) -> Self {
        Self {
            pattern: Bytes::copy_from_slice(&self.pattern),
            stream: self.stream.detached(),
            group: self.group.as_ref().map(GroupPolicy::detached),
        }
    }
}

/// Whether the DEADLETTER of a default policy can stand for this name.
pub fn is_dead_letter_stream(template: &[u8], name: &[u8]) -> bool {
    match template.iter().position(|byte| *byte == b'*') {
        Some(star) => {
            name.strip_prefix(&template[..star]).is_some_and(|rest| rest.ends_with(&template[star + 1..]))
        }
        None => template == name,
    }
}

fn changed_name(current: Option<&Bytes>, given: Option<&Bytes>) -> Option<Bytes> {
    given.or(current).filter(|name| !name.is_empty()).map(|name| Bytes::copy_from_slice(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_step_of_a_backoff_repeats() {
        let policy = GroupPolicy { backoff_ms: vec![1, 20], ..GroupPolicy::default() };
        assert_eq!([0, 1, 2, 3, u64::MAX].map(|count| policy.backoff_after(count)), [1, 1, 20, 20, 20]);
    }

    #[test]
    fn the_longest_matching_pattern_wins_and_names_the_dead_letter_stream() {
        let default = |pattern: &'static str, dead_letter: &'static str| DefaultPolicy {
            pattern: pattern.into(),
            stream: StreamPolicy::default(),
            group: Some(GroupPolicy { dead_letter: Some(dead_letter.into()), ..GroupPolicy::default() }),
        };
        let defaults = [default("jobs:mail*", "dead:*:*"), default("jobs:*", "dead")];
        let dead_letter = |name: &str| {
            DefaultPolicy::find(&defaults, name.as_bytes(), versions::ACCOUNTS)?
                .for_group_of(name.as_bytes())?
                .dead_letter
        };
        assert_eq!(dead_letter("jobs:mail"), Some("dead:jobs:mail:*".into()));
        assert_eq!(dead_letter("jobs:sms"), Some("dead".into()));
        assert_eq!(dead_letter("orders"), None);
    }
}
