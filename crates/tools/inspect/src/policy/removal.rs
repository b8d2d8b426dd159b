//! The request and the response of `/v1/policy/preview`: what a change would remove from a stream.

use rivermark_output::human::count;
use serde::{Deserialize, Serialize};

use super::change::{Creation, PolicyChange};
use super::change::{creating, of_stream};
use super::option::{Options, PolicyOption};
use super::report::PolicyTarget;
use crate::Text;
use crate::text::Id;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RemovalRequest {
    pub target: PolicyTarget,
    /// Only the options that change.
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
    /// The entries among `removed` that some group has yet to read or to acknowledge, or that every group has skipped.
    pub unfinished: u64,
    /// Whether the dry run ended before retention had finished, so that the counts are lower bounds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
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

    /// The commands of the change that may remove entries.
    pub(crate) fn commands(&self, is_group_missing: bool) -> Vec<Vec<Text>> {
        if let Some(Id(last)) = self.trim {
            let bound = match last.successor() {
                Some(first_kept) => ["MINID".to_owned(), first_kept.to_string()],
                None => ["MAXLEN".to_owned(), "0".to_owned()],
            };
            return vec![[[Text::of("XTRIM"), self.target.stream.clone()], bound.map(Text::of)].concat()];
        }
        let mut commands = match self.create {
            Some(how) if is_group_missing => creating(&self.target, how),
            _ => Vec::new(),
        };
        let options = self.options.only(PolicyOption::OF_STREAM);
        if !options.0.is_empty() {
            commands.push(of_stream(&self.target, &options));
        }
        commands
    }
}

impl Removal {
    /// Whether it takes unfinished jobs or most of the stream.
    pub fn needs_consent(&self) -> bool {
        self.is_partial || self.unfinished > 0 || self.removed > self.entries / 2
    }

    /// What follows "removes".
    pub fn show(&self) -> String {
        let unfinished = match self.unfinished {
            0 => String::new(),
            1 => ", including 1 unfinished job".to_owned(),
            jobs => format!(", including {} unfinished jobs", count(jobs)),
        };
        let at_least = if self.is_partial { "at least " } else { "" };
        format!("{at_least}{} of {} entries{unfinished}", count(self.removed), count(self.entries))
    }
}
