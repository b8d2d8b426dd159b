//! The responses of `/v1/policy` and `/v1/default-policies`.

use rivermark_commands::policy::{DefaultPolicy, Mismatch};
use serde::{Deserialize, Serialize};

use super::option::Options;
use crate::account::{Account, DeadLetterOrigins};
use crate::entry::Delivery;
use crate::parameters::{Parameters, link};
use crate::row::Gap;
use crate::text::{Id, Text};

/// A stream, or one of its groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyTarget {
    pub stream: Text,
    pub db: u8,
    pub group: Option<Text>,
}

/// The policies of a stream and its groups, and what they have done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyReport {
    pub now: u64,
    pub gaps: Vec<Gap>,
    pub stream: Text,
    pub db: u8,
    pub options: Options,
    pub delayed: u64,
    /// When the next delayed entry is due.
    pub next_due_at: Option<u64>,
    /// Entries that retention removed before every group had acked them.
    pub lost: u64,
    /// Policies do nothing during a restore, and while entries are damaged on every replica.
    pub is_suspended: bool,
    /// The group that was requested, or else the first groups by name.
    pub groups: Vec<GroupPolicyRow>,
    pub groups_left_out: u64,
}

/// The fields are those of XINFO POLICY.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPolicyRow {
    pub group: Text,
    /// `None` if the group has no policy.
    pub options: Option<Options>,
    pub paused_until: Option<u64>,
    pub leased: u64,
    pub waiting: u64,
    pub ready: u64,
    #[serde(default)]
    pub queued: u64,
    /// Whether `maxqueued` stops the group. Entries that wait for its cursor do not count.
    #[serde(default)]
    pub is_queue_full: bool,
    /// Entries that lacked the field of the order, since that was set.
    #[serde(default)]
    pub without_order_field: u64,
    #[serde(default)]
    pub without_filter_field: u64,
    pub mismatch: Option<Mismatch>,
    /// The longest first. Empty unless the request names the group, and the user may see its pending entries.
    #[serde(default)]
    pub longest_queues: Vec<KeyQueue>,
    /// When the next lease or wait ends.
    pub next_due_at: Option<u64>,
    pub redelivered: u64,
    pub dead_lettered: u64,
    /// Dead letters that have not reached their stream yet.
    pub owed: u64,
    /// Entries that were removed while they were pending.
    pub lost: u64,
    /// Entries that were removed before their delivery.
    pub missed: Option<u64>,
    /// `None` until the cluster's upgrade is complete.
    pub account: Option<Account>,
    #[serde(default)]
    pub origins: DeadLetterOrigins,
}

/// The entries with one value in a group's ORDERFIELD that wait for their turn.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyQueue {
    /// `None` if the user may not read entries.
    pub key: Option<Text>,
    pub queued: u64,
    /// The entry that holds them up.
    pub first_id: Id,
    pub first: Delivery,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefaultPolicies {
    pub rows: Vec<DefaultPolicyRow>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefaultPolicyRow {
    pub pattern: Text,
    /// Without the options of groups if these get no policy.
    pub options: Options,
}

impl PolicyTarget {
    pub(super) const PARAMETERS: [&str; 3] = ["stream", "db", "group"];

    /// # Errors
    /// A parameter is missing, unknown or has an invalid value.
    pub fn parse(given: &Parameters) -> Result<Self, String> {
        given.only(&Self::PARAMETERS)?;
        Self::among(given)
    }

    pub(super) fn among(given: &Parameters) -> Result<Self, String> {
        let stream = given.text("stream").ok_or("missing parameter `stream`, as in stream=orders")?;
        Ok(Self { stream, db: given.db()?.unwrap_or(0), group: given.text("group") })
    }

    pub(super) fn among_with_group(given: &Parameters) -> Result<Self, String> {
        let target = Some(Self::among(given)?).filter(|target| target.group.is_some());
        target.ok_or_else(|| "missing parameter `group`, as in group=billing".to_owned())
    }

    pub(super) fn parameters(&self) -> Parameters {
        let stream = Parameters::default().with("stream", &self.stream).with("db", self.db.to_string());
        stream.with_all("group", &self.group)
    }

    /// The route and the query string of its report.
    pub fn path(&self) -> String {
        link("/v1/policy", &self.parameters())
    }
}

impl PolicyReport {
    /// The policy of the group that was requested.
    pub fn group_options(&self) -> Option<&Options> {
        self.groups.first()?.options.as_ref()
    }

    /// The streams that may hold dead letters of the group that was requested, the current DEADLETTER last.
    ///
    /// # Errors
    /// The group has no dead-letter stream.
    pub fn dead_letter_streams(&self) -> Result<Vec<Text>, String> {
        let none = || "the group has no dead-letter stream: set `deadletter` in its policy".to_owned();
        let known =
            self.groups.first().map(|row| row.origins.streams()).filter(|streams| !streams.is_empty());
        // A node of an earlier release reports no origins.
        known.or_else(|| Some(vec![self.group_options()?.dead_letter()?.clone()])).ok_or_else(none)
    }
}

impl DefaultPolicies {
    pub const PATH: &str = "/v1/default-policies";

    /// In the order of their patterns.
    pub fn of(defaults: &[DefaultPolicy]) -> Self {
        let row = |default: &DefaultPolicy| DefaultPolicyRow {
            pattern: Text(default.pattern.clone()),
            options: Options::of_stream(&default.stream)
                .and(&default.group.as_ref().map(Options::of_group).unwrap_or_default()),
        };
        let mut rows: Vec<DefaultPolicyRow> = defaults.iter().map(row).collect();
        rows.sort_by(|one, other| one.pattern.cmp(&other.pattern));
        Self { rows }
    }
}
