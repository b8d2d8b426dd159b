//! One row for each option of a policy. Flags, parameters, forms, tables and commands follow from it.

use std::collections::BTreeMap;

use rivermark_commands::policy::{GroupPolicy, GroupPolicyChange, Notation, StreamPolicy};
use rivermark_types::limits::{ACK_WAIT_MS_MIN, MAX_QUEUED_DEFAULT, POLICY_MS_MAX, RETAIN_AGE_S_MAX};
use serde::{Deserialize, Serialize};

use super::value::{Kind, Value};
use crate::parameters::Parameters;
use crate::text::Text;

/// In JSON, the name of a duration ends in its unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PolicyOption {
    #[serde(rename = "ackwait_ms")]
    AckWait,
    #[serde(rename = "backoff_ms")]
    Backoff,
    #[serde(rename = "maxdeliver")]
    MaxDeliver,
    #[serde(rename = "deadletter")]
    DeadLetter,
    #[serde(rename = "maxpending")]
    MaxPending,
    Prefetch,
    #[serde(rename = "closewait_ms")]
    CloseWait,
    #[serde(rename = "orderfield")]
    OrderField,
    #[serde(rename = "orderpath")]
    OrderPath,
    #[serde(rename = "maxqueued")]
    MaxQueued,
    Filter,
    #[serde(rename = "filterpath")]
    FilterPath,
    #[serde(rename = "retain_age_s")]
    RetainAge,
    RetainBytes,
    RetainAcked,
    DelayField,
    GapError,
    FullError,
}

/// Some options with their values: a policy, or a change to one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options(pub BTreeMap<PolicyOption, Value>);

impl PolicyOption {
    pub const OF_GROUP: &[Self] = &[
        Self::AckWait,
        Self::Backoff,
        Self::MaxDeliver,
        Self::DeadLetter,
        Self::MaxPending,
        Self::Prefetch,
        Self::CloseWait,
        Self::OrderField,
        Self::OrderPath,
        Self::MaxQueued,
        Self::Filter,
        Self::FilterPath,
    ];
    pub const OF_STREAM: &[Self] = &[
        Self::RetainAge,
        Self::RetainBytes,
        Self::RetainAcked,
        Self::DelayField,
        Self::GapError,
        Self::FullError,
    ];

    /// Setting either of a pair replaces both.
    const ALTERNATIVES: [(Self, Self); 2] =
        [(Self::OrderField, Self::OrderPath), (Self::Filter, Self::FilterPath)];

    pub fn all() -> impl Iterator<Item = Self> {
        Self::OF_GROUP.iter().chain(Self::OF_STREAM).copied()
    }

    fn row(self) -> (&'static str, Kind, &'static str) {
        let millis = |min| Kind::Duration { unit_ms: 1, min, max: POLICY_MS_MAX };
        let seconds = Kind::Duration { unit_ms: 1000, min: 1, max: RETAIN_AGE_S_MAX };
        let flag = |default| Kind::Flag { default };
        match self {
            Self::AckWait => ("ackwait", millis(ACK_WAIT_MS_MIN), "How long a consumer has to ack an entry"),
            Self::Backoff => ("backoff", Kind::Steps, "The wait after each failure; the last step repeats"),
            Self::MaxDeliver => {
                ("maxdeliver", Kind::Count, "Deliveries before an entry becomes a dead letter")
            }
            Self::DeadLetter => ("deadletter", Kind::Name, "The stream that receives dead letters"),
            Self::MaxPending => ("maxpending", Kind::Count, "The most entries leased by the whole group"),
            Self::Prefetch => ("prefetch", Kind::Count, "The most entries leased by one consumer"),
            Self::CloseWait => ("closewait", millis(1), "How soon leases end after a client disconnects"),
            Self::OrderField => {
                ("orderfield", Kind::Name, "Entries with the same value in this field come one at a time")
            }
            Self::OrderPath => {
                ("orderpath", Kind::Path, "Replaces orderfield by a path into JSON, as in body.customer")
            }
            Self::MaxQueued => (
                "maxqueued",
                Kind::Limit { default: MAX_QUEUED_DEFAULT },
                "The most entries that wait for their turn by orderfield",
            ),
            Self::Filter => (
                "filter",
                Kind::Filter(Notation::Field),
                "Delivers only entries that match, as in type=refund,order.*",
            ),
            Self::FilterPath => (
                "filterpath",
                Kind::Filter(Notation::Path),
                "Replaces filter by one on JSON, as in body.type=refund",
            ),
            Self::RetainAge => ("retain-age", seconds, "Deletes older entries, even unfinished ones"),
            Self::RetainBytes => ("retain-bytes", Kind::Size, "Deletes the oldest entries beyond this size"),
            Self::RetainAcked => ("retain-acked", flag(true), "Keeps entries that every group has acked"),
            Self::DelayField => ("delay-field", Kind::Name, "The field with the time when an entry is due"),
            Self::GapError => ("gap-error", flag(false), "XREAD fails if its position was trimmed away"),
            Self::FullError => ("full-error", flag(false), "XADD fails instead of removing unfinished jobs"),
        }
    }

    /// The command's keyword in lower case, which is also the name of the flag and the parameter.
    pub fn name(self) -> &'static str {
        self.row().0
    }

    pub fn meaning(self) -> &'static str {
        self.row().2
    }

    /// What kind of value it takes, for help texts.
    pub fn value_name(self) -> &'static str {
        match self.row().1 {
            Kind::Duration { .. } => "DURATION",
            Kind::Steps => "DURATION,...",
            Kind::Count | Kind::Limit { .. } => "N",
            Kind::Filter(Notation::Field) => "FIELD=VALUE,...",
            Kind::Filter(Notation::Path) => "PATH=VALUE,...",
            Kind::Path => "PATH",
            Kind::Size => "SIZE",
            Kind::Flag { .. } => "yes|no",
            Kind::Name => "NAME",
        }
    }

    /// The value with which it does nothing.
    pub fn off(self) -> Value {
        self.row().1.off()
    }

    /// # Errors
    /// The message says what the option accepts, and does not name it.
    pub fn parse(self, typed: &Text) -> Result<Value, String> {
        self.row().1.parse(typed)
    }

    /// What [`Self::parse`] reads as this value. It is empty for a number or a name that is switched off.
    pub fn typed(self, value: &Value) -> Text {
        self.row().1.typed(value)
    }

    pub fn show(self, value: &Value) -> String {
        let typed = self.typed(value);
        match typed.as_ref() {
            b"" => "off".to_owned(),
            // Earlier releases accepted this name.
            b"off" => "\"off\"".to_owned(),
            _ => typed.to_string(),
        }
    }
}

impl Options {
    /// The result has the options for order and filters only if they are set, because earlier releases reject an option that they do
    /// not know.
    pub fn of_group(policy: &GroupPolicy) -> Self {
        let selection = [
            (
                PolicyOption::OrderField,
                Value::Name(policy.selection.order_in(Notation::Field).cloned().map(Text)),
            ),
            (
                PolicyOption::OrderPath,
                Value::Name(policy.selection.order_in(Notation::Path).cloned().map(Text)),
            ),
            (PolicyOption::MaxQueued, Value::Number(policy.selection.max_queued)),
            (
                PolicyOption::Filter,
                Value::Name(policy.selection.filter_in(Notation::Field).cloned().map(Text)),
            ),
            (
                PolicyOption::FilterPath,
                Value::Name(policy.selection.filter_in(Notation::Path).cloned().map(Text)),
            ),
        ];
        let mut options = Self(BTreeMap::from([
            (PolicyOption::AckWait, Value::Number(policy.ack_wait_ms)),
            (PolicyOption::Backoff, Value::Steps(policy.backoff_ms.clone())),
            (PolicyOption::MaxDeliver, Value::Number(policy.max_deliver)),
            (PolicyOption::DeadLetter, Value::Name(policy.dead_letter.clone().map(Text))),
            (PolicyOption::MaxPending, Value::Number(policy.max_pending)),
            (PolicyOption::Prefetch, Value::Number(policy.prefetch)),
            (PolicyOption::CloseWait, Value::Number(policy.close_wait_ms)),
        ]));
        options.0.extend(selection.into_iter().filter(|(option, value)| *value != option.off()));
        options
    }

    /// Likewise, it has `full-error` only if that is on.
    pub fn of_stream(policy: &StreamPolicy) -> Self {
        let mut options = Self(BTreeMap::from([
            (PolicyOption::RetainAge, Value::Number(policy.retain_age_s)),
            (PolicyOption::RetainBytes, Value::Number(policy.retain_bytes)),
            (PolicyOption::RetainAcked, Value::Flag(!policy.removes_acked)),
            (PolicyOption::DelayField, Value::Name(policy.delay_field.clone().map(Text))),
            (PolicyOption::GapError, Value::Flag(policy.gap_error)),
        ]));
        if policy.full_error {
            options.0.insert(PolicyOption::FullError, Value::Flag(true));
        }
        options
    }

    /// Adds those of these options that are missing, switched off.
    pub fn with_all(&self, options: &[PolicyOption]) -> Self {
        Self(options.iter().map(|option| (*option, option.off())).collect()).and(self)
    }

    /// What a group's first policy has for the options that it does not name.
    pub fn initial() -> Self {
        let first = GroupPolicyChange { ack_wait_ms: Some(ACK_WAIT_MS_MIN), ..GroupPolicyChange::default() };
        let policy = first.applied_to(None).ok().flatten().unwrap_or_default();
        Self::of_group(&GroupPolicy { ack_wait_ms: 0, ..policy }).with_all(PolicyOption::OF_GROUP)
    }

    /// Reads the options that are among the parameters.
    pub(super) fn parse(given: &Parameters) -> Result<Self, String> {
        let read = |option: PolicyOption| {
            let value = option.parse(&given.text(option.name())?);
            Some(value.map(|value| (option, value)).map_err(|error| format!("`{}`: {error}", option.name())))
        };
        PolicyOption::all().filter_map(read).collect::<Result<_, _>>().map(Self)
    }

    pub fn parameters(&self) -> Parameters {
        let add = |all: Parameters, (option, value): (&PolicyOption, _)| {
            all.with(option.name(), option.typed(value))
        };
        self.0.iter().fold(Parameters::default(), add)
    }

    /// An option that is not named is off.
    pub fn get(&self, option: PolicyOption) -> Value {
        self.0.get(&option).cloned().unwrap_or_else(|| option.off())
    }

    pub fn is_on(&self, option: PolicyOption) -> bool {
        self.get(option) != option.off()
    }

    pub fn dead_letter(&self) -> Option<&Text> {
        self.name(PolicyOption::DeadLetter)
    }

    /// The field or the path by which entries are ordered.
    pub fn order(&self) -> Option<&Text> {
        self.name(PolicyOption::OrderField).or(self.name(PolicyOption::OrderPath))
    }

    pub(crate) fn name(&self, option: PolicyOption) -> Option<&Text> {
        match self.0.get(&option)? {
            Value::Name(name) => name.as_ref(),
            _ => None,
        }
    }

    pub fn only(&self, wanted: &[PolicyOption]) -> Self {
        Self(self.0.clone().into_iter().filter(|(option, _)| wanted.contains(option)).collect())
    }

    /// These options after a change.
    pub fn and(mut self, change: &Self) -> Self {
        for (field, path) in PolicyOption::ALTERNATIVES {
            if change.0.contains_key(&field) || change.0.contains_key(&path) {
                for option in [field, path] {
                    self.0.entry(option).and_modify(|value| *value = option.off());
                }
            }
        }
        self.0.extend(change.0.clone());
        self
    }

    /// The options that are on, each as its name and its value.
    pub fn summary(&self) -> Vec<(&'static str, String)> {
        let on = self.0.iter().filter(|(option, _)| self.is_on(**option));
        on.map(|(option, value)| (option.name(), option.show(value))).collect()
    }

    /// As arguments of a command.
    pub(super) fn arguments(&self) -> impl Iterator<Item = Text> {
        let mut options = self.0.clone();
        for (field, path) in PolicyOption::ALTERNATIVES {
            if self.is_on(path) && !self.is_on(field) {
                options.remove(&field);
            } else if !self.is_on(path) && options.contains_key(&field) {
                options.remove(&path);
            }
        }
        options
            .into_iter()
            .flat_map(|(option, value)| [Text::of(option.name().to_uppercase()), value.argument()])
    }
}
