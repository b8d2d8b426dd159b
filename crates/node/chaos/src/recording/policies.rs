//! The policies that clients have set. With one, the cluster does things that no recorded command explains.
//!
//! A policy counts for the whole run, even if it was removed, refused or set late: a default or a dead letter can bring it back
//! to a stream that was deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rivermark_commands::command::{GroupRef, QueueCommand};
use rivermark_commands::policy::{DefaultPolicy, StreamPolicy};
use rivermark_protocol::commands::parsed::QueueRequest;
use rivermark_types::StreamKey;

use super::names::name;

/// What the policies of a stream may have done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Automation {
    pub removes: bool,
    pub delays: bool,
    /// Whether it is a dead-letter stream.
    pub gets_dead_letters: bool,
    /// The groups with a policy. `None` stands for all of them.
    redelivering: BTreeSet<Option<String>>,
    /// The groups with a dead-letter stream.
    giving_up: BTreeSet<Option<String>>,
    /// The ORDERFIELD of those that have one.
    order_fields: BTreeMap<Option<String>, String>,
}

impl Automation {
    pub fn has_group_policy(&self) -> bool {
        !self.redelivering.is_empty()
    }

    pub fn redelivers(&self, group: &str) -> bool {
        includes(&self.redelivering, group)
    }

    pub fn gives_up(&self, group: &str) -> bool {
        includes(&self.giving_up, group)
    }

    pub fn order_field(&self, group: &str) -> Option<&String> {
        self.order_fields.get(&Some(group.to_owned())).or_else(|| self.order_fields.get(&None))
    }

    fn add_stream_policy(&mut self, policy: &StreamPolicy) {
        self.removes |= policy.retain_age_s > 0 || policy.retain_bytes > 0 || policy.removes_acked;
        self.delays |= policy.delay_field.is_some();
    }
}

fn includes(groups: &BTreeSet<Option<String>>, group: &str) -> bool {
    groups.contains(&None) || groups.contains(&Some(group.to_owned()))
}

#[derive(Clone, Default)]
pub struct Policies {
    streams: BTreeMap<StreamKey, Automation>,
    defaults: Vec<DefaultPolicy>,
    /// The longest ACKWAIT and first BACKOFF that any policy has had.
    longest_ms: (u64, u64),
    /// Every ORDERFIELD.
    pub order_fields: BTreeSet<String>,
    /// Whether a client has sent XGROUP REDRIVE.
    pub has_redrives: bool,
}

impl Policies {
    /// How long a job may wait for its second delivery.
    pub fn redelivery_time(&self) -> Duration {
        Duration::from_millis(self.longest_ms.0.saturating_add(self.longest_ms.1))
    }

    fn record_waits(&mut self, ack_wait_ms: Option<u64>, backoff_ms: Option<&Vec<u64>>) {
        let first = backoff_ms.and_then(|waits| waits.first().copied());
        self.longest_ms =
            (self.longest_ms.0.max(ack_wait_ms.unwrap_or(0)), self.longest_ms.1.max(first.unwrap_or(0)));
    }

    pub fn record_command(&mut self, command: &QueueCommand) {
        match command {
            QueueCommand::SetGroupPolicy { target: GroupRef { key, group }, change } => {
                let group = Some(name(group.as_bytes()));
                self.record_waits(change.ack_wait_ms, change.backoff_ms.as_ref());
                if change.ack_wait_ms.is_some_and(|ms| ms > 0) {
                    self.of(key).redelivering.insert(group.clone());
                }
                self.add_order_field(key, group.clone(), change.selection.order_field.as_deref());
                self.add_dead_letter(key, group, change.dead_letter.as_deref());
            }
            QueueCommand::SetStreamPolicy { idempotence, change } => {
                self.of(&idempotence.key).add_stream_policy(&change.applied_to(&StreamPolicy::default()));
            }
            // Clients cannot send the others.
            QueueCommand::ConnectionClosed { .. }
            | QueueCommand::AddDeadLetter { .. }
            | QueueCommand::TakeDeadLetters { .. }
            | QueueCommand::Requeue { .. }
            | QueueCommand::Redrive { .. }
            | QueueCommand::RequeueJob { .. }
            | QueueCommand::SetDamaged { .. }
            | QueueCommand::SetImporting { .. }
            | QueueCommand::SetIdentity { .. }
            | QueueCommand::ImportRow { .. }
            | QueueCommand::ImportWrite { .. }
            | QueueCommand::Suspend { .. } => {}
        }
    }

    pub fn record_request(&mut self, request: &QueueRequest) {
        self.has_redrives |= matches!(request, QueueRequest::Redrive { .. });
        if let QueueRequest::SetDefault(default) = request
            && !self.defaults.contains(default)
        {
            if let Some(policy) = &default.group {
                self.record_waits(Some(policy.ack_wait_ms), Some(&policy.backoff_ms));
            }
            self.order_fields.extend(
                default.group.iter().flat_map(|policy| policy.selection.order_field.as_deref()).map(name),
            );
            self.defaults.push(default.detached());
        }
    }

    /// What may have happened to each stream, given those that clients have used.
    pub fn resolve<'a>(&self, used: impl Iterator<Item = &'a StreamKey>) -> BTreeMap<StreamKey, Automation> {
        let mut all = self.clone();
        for key in used {
            for default in self.defaults.chunks(1).filter_map(|one| {
                DefaultPolicy::find(one, key.name(), rivermark_types::versions::PROTOCOL_VERSION)
            }) {
                all.of(key).add_stream_policy(&default.stream);
                if let Some(policy) = default.for_group_of(key.name()) {
                    all.of(key).redelivering.insert(None);
                    all.add_order_field(key, None, policy.selection.order_field.as_deref());
                    all.add_dead_letter(key, None, policy.dead_letter.as_deref());
                }
            }
        }
        all.streams
    }

    fn add_order_field(&mut self, key: &StreamKey, group: Option<String>, field: Option<&[u8]>) {
        if let Some(field) = field.filter(|field| !field.is_empty()) {
            self.of(key).order_fields.insert(group, name(field));
            self.order_fields.insert(name(field));
        }
    }

    fn add_dead_letter(&mut self, key: &StreamKey, group: Option<String>, dead_letter: Option<&[u8]>) {
        if let Some(dead_letter) = dead_letter.filter(|dead_letter| !dead_letter.is_empty()) {
            self.of(key).giving_up.insert(group);
            self.of(&StreamKey::new(key.database(), dead_letter.to_vec().into())).gets_dead_letters = true;
        }
    }

    fn of(&mut self, key: &StreamKey) -> &mut Automation {
        self.streams.entry(key.detached()).or_default()
    }
}
