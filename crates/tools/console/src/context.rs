//! The request context of a view, and the links between views.
//!
//! All links are relative, so that they work on every node and under the prefix of a proxy.

mod policy_action;

use rivermark_inspect::peek::DetailRequest;
use rivermark_inspect::policy::{DeadLettersRequest, PolicyTarget};
use rivermark_inspect::{
    EntriesRequest, Entry, Failure, Gap, GroupColumn, GroupRow, Id, JobState, ListRequest, Parameters, Text,
    link,
};

pub use self::policy_action::PolicyAction;
use crate::backend::{Backend, User};
use crate::html::{Span, name};

/// How much of an entry a list shows.
const LISTED_BYTES_MAX: usize = 256;
const LISTED_FIELDS_MAX: usize = 16;

pub struct RequestContext<'a> {
    pub backend: &'a dyn Backend,
    pub user: &'a dyn User,
    pub query: &'a Parameters,
    pub now: u64,
    pub is_read_only: bool,
    pub is_unlocked: bool,
}

/// A stream, or one of its groups.
#[derive(Clone)]
pub struct Target {
    pub stream: Text,
    pub db: u8,
    pub group: Option<Text>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Add,
    SendAgain,
    Release,
    Reassign,
    Acknowledge,
    ClaimAll,
    RemoveConsumer,
    Move,
    Trim,
    DeleteStream,
    DeleteGroup,
    DeleteEntries,
    DeleteValue,
    Lead,
    Drain,
    Policy(PolicyAction),
    CloseClient,
}

impl Action {
    pub const ON_PENDING: [Self; 4] = [Self::SendAgain, Self::Release, Self::Reassign, Self::Acknowledge];
    pub const ON_CONSUMER: [Self; 2] = [Self::ClaimAll, Self::RemoveConsumer];

    pub fn find(word: &str) -> Option<Self> {
        let others = [Self::Add, Self::Move, Self::Trim, Self::Lead, Self::Drain, Self::CloseClient];
        let deletions = [Self::DeleteStream, Self::DeleteGroup, Self::DeleteEntries, Self::DeleteValue];
        let others = others.into_iter().chain(deletions).chain(PolicyAction::ALL.map(Self::Policy));
        Self::ON_PENDING
            .into_iter()
            .chain(Self::ON_CONSUMER)
            .chain(others)
            .find(|action| action.word() == word)
    }

    /// The word in links, the label, and the commands that the user must be allowed to run for the preview and the
    /// change.
    fn row(self) -> (&'static str, &'static str, &'static [&'static str]) {
        match self {
            Self::Add => ("add", "Add an entry", &["xadd"]),
            Self::SendAgain => ("send-again", "Send again", &["xadd", "xack", "xpending", "xrange"]),
            Self::Release => ("give-back", "Release", &["xnack", "xpending"]),
            Self::Reassign => ("hand", "Hand to a consumer", &["xclaim", "xpending"]),
            Self::Acknowledge => ("acknowledge", "Acknowledge", &["xack", "xpending"]),
            Self::ClaimAll => {
                ("claim-all", "Claim all", &["xclaim", "xpending", "xinfo|groups", "xinfo|consumers"])
            }
            Self::RemoveConsumer => (
                "remove-consumer",
                "Remove consumer",
                &["xgroup|delconsumer", "xinfo|groups", "xinfo|consumers"],
            ),
            Self::Move => ("move", "Move the group", &["xgroup|setid", "xinfo|stream", "xinfo|groups"]),
            Self::Trim => ("trim", "Trim", &["xtrim", "xinfo|stream", "xinfo|groups"]),
            Self::DeleteStream => {
                ("delete-stream", "Delete the stream", &["del", "xinfo|stream", "xinfo|groups"])
            }
            Self::DeleteGroup => ("delete-group", "Delete the group", &["xgroup|destroy", "xinfo|groups"]),
            Self::DeleteEntries => {
                ("delete-entries", "Delete", &["xdel", "xrange", "xinfo|groups", "xpending"])
            }
            Self::DeleteValue => ("delete-value", "Delete the value", &["del"]),
            Self::Lead => ("lead", "Make leader", &[]),
            Self::Drain => ("drain", "Drain", &[]),
            Self::Policy(action) => action.row(),
            Self::CloseClient => ("close", "Close a connection", &["client|kill", "client|list"]),
        }
    }

    /// Why one of [`Self::ON_PENDING`] does not apply to a pending entry.
    pub fn obstacle(self, entry: &Entry) -> Option<&'static str> {
        if self == Self::Acknowledge {
            return None;
        }
        if self == Self::SendAgain && entry.fields.is_empty() {
            return Some("deleted from the stream, which leaves nothing to send");
        }
        match entry.delivery.as_ref()?.state() {
            JobState::Queued => {
                Some("queued, and will be delivered after the earlier entries of the same key")
            }
            JobState::Leased if self == Self::Reassign && entry.due_at.is_some() => {
                Some("leased under a policy, and must be released first")
            }
            JobState::Waiting | JobState::Ready | JobState::Parked if self == Self::Release => {
                Some("without a consumer already")
            }
            JobState::Leased | JobState::Waiting | JobState::Ready | JobState::Parked => None,
        }
    }

    pub fn word(self) -> &'static str {
        self.row().0
    }

    pub fn label(self) -> &'static str {
        self.row().1
    }

    pub fn href(self, parameters: Parameters) -> String {
        link("change", &parameters.with("do", self.word()))
    }

    pub fn button(self, parameters: Parameters) -> Span {
        Span::Button(self.label().to_owned(), self.href(parameters))
    }
}

impl RequestContext<'_> {
    pub fn stream(&self) -> Result<Target, Failure> {
        let stream = self
            .query
            .text("name")
            .ok_or_else(|| "the URL has no `name` parameter (the stream)".to_owned())?;
        Ok(Target { stream, db: self.query.db()?.unwrap_or(0), group: None })
    }

    pub fn group(&self) -> Result<(Target, Text), Failure> {
        let group = self.query.text("group").ok_or_else(|| "the URL has no `group` parameter".to_owned())?;
        Ok((Target { group: Some(group.clone()), ..self.stream()? }, group))
    }

    pub fn may(&self, command: &str, target: &Target) -> bool {
        self.user.may(command, target.db, &target.stream.0)
    }

    pub fn check(&self, action: Action, target: &Target) -> Result<(), Failure> {
        let lacking = action.row().2.iter().find(|command| !self.may(command, target));
        lacking.map_or(Ok(()), |command| Err(Failure::may_not_run(command)))
    }

    /// The actions that could succeed. None can while the shard has no leader.
    pub fn offered(&self, actions: &[Action], target: &Target, gaps: &[Gap]) -> Vec<Action> {
        let is_possible = !self.is_read_only && gaps.is_empty();
        actions.iter().copied().filter(|action| is_possible && self.check(*action, target).is_ok()).collect()
    }

    /// The name of a stream, as a link if the user may follow it.
    pub fn stream_link(&self, target: &Target) -> Span {
        let label = target.stream_label();
        if self.may("xinfo|stream", target) { Span::Link(label, target.whole().href()) } else { label.into() }
    }
}

impl Target {
    pub fn of(row: &GroupRow) -> Self {
        Self { stream: row.stream.clone(), db: row.db, group: Some(row.group.clone()) }
    }

    /// The stream without the group.
    pub fn whole(&self) -> Self {
        Self { group: None, ..self.clone() }
    }

    pub fn stream_label(&self) -> String {
        if self.db == 0 { name(&self.stream) } else { format!("{} (db {})", name(&self.stream), self.db) }
    }

    pub fn parameters(&self) -> Parameters {
        let db = (self.db != 0).then(|| self.db.to_string());
        Parameters::default().with("name", &self.stream).with_all("db", db).with_all("group", &self.group)
    }

    pub fn href(&self) -> String {
        link(if self.group.is_some() { "group" } else { "stream" }, &self.parameters())
    }

    pub fn link(&self) -> Span {
        Span::Link(self.group.as_ref().map_or_else(|| self.stream_label(), name), self.href())
    }

    pub fn failed_href(&self) -> String {
        format!("{}&failed=true", self.href())
    }

    pub fn entry_href(&self, id: Id) -> String {
        format!("{}&at={id}", self.whole().href())
    }

    pub fn detail(&self, cut: Option<Id>) -> DetailRequest {
        DetailRequest { stream: self.stream.clone(), db: self.db, cut, keep: None }
    }

    pub fn groups(&self) -> ListRequest<GroupColumn> {
        ListRequest {
            stream: Some(self.stream.clone()),
            db: Some(self.db),
            group: self.group.clone(),
            ..ListRequest::default()
        }
    }

    /// The entries of the stream or the pending entries of the group, clipped for a list.
    pub fn entries(&self) -> EntriesRequest {
        EntriesRequest {
            group: self.group.clone(),
            bytes_max: Some(LISTED_BYTES_MAX),
            fields_max: Some(LISTED_FIELDS_MAX),
            ..EntriesRequest::of(self.stream.clone(), self.db)
        }
    }

    pub fn policy(&self) -> PolicyTarget {
        PolicyTarget { stream: self.stream.clone(), db: self.db, group: self.group.clone() }
    }

    /// The oldest dead letters of the group, clipped for a list.
    pub fn letters(&self) -> DeadLettersRequest {
        DeadLettersRequest {
            bytes_max: Some(LISTED_BYTES_MAX),
            fields_max: Some(LISTED_FIELDS_MAX),
            ..DeadLettersRequest::of(self.policy())
        }
    }

    pub fn whole_entry(&self, id: Id) -> EntriesRequest {
        EntriesRequest { ids: vec![id], bytes_max: None, fields_max: None, ..self.entries() }
    }
}
