//! The request and the response of `/v1/policy/preview`: what a change would remove from a stream.

use rivermark_output::human::count;
use serde::{Deserialize, Serialize};

use super::change::{Creation, PolicyChange};
use super::option::{Options, PolicyOption};
use super::report::PolicyTarget;
use crate::text::Id;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RemovalRequest {
    pub target: PolicyTarget,
    /// Those that change.
    pub options: Options,
    pub create: Option<Creation>,
    /// Asks about a trim up to this id instead.
    pub trim: Option<Id>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removal {
    /// The length of the stream.
    pub entries: u64,
    pub removed: u64,
    /// Those among `removed` that some group has yet to read or to acknowledge, or that every group has skipped.
    pub unfinished: u64,
}

impl RemovalRequest {
    /// `None` if the change cannot remove anything.
    pub fn of(change: &PolicyChange) -> Option<Self> {
        use PolicyOption::{FullError, RetainAcked, RetainAge, RetainBytes};
        let PolicyChange::Set { target, options, create } = change.clone() else { return None };
        let may_remove =
            [RetainAge, RetainBytes, RetainAcked].into_iter().any(|option| options.is_on(option))
                || options.0.get(&FullError) == Some(&FullError.off())
                || create == Some(Creation::OnlyNew);
        may_remove.then_some(Self { target, options, create, trim: None })
    }
}

impl Removal {
    /// Whether it takes unfinished jobs or most of the stream.
    pub fn needs_consent(&self) -> bool {
        self.unfinished > 0 || self.removed > self.entries / 2
    }

    /// What follows "removes".
    pub fn show(&self) -> String {
        let unfinished = match self.unfinished {
            0 => String::new(),
            1 => ", including 1 unfinished job".to_owned(),
            jobs => format!(", including {} unfinished jobs", count(jobs)),
        };
        format!("{} of {} entries{unfinished}", count(self.removed), count(self.entries))
    }
}
