//! What is recorded of a queue.

use std::collections::BTreeMap;
use std::fmt;

use rivermark_types::EntryId;
use serde::Serialize;

use crate::account::Account;
use crate::id_text;
use crate::operation::{ClaimForm, Delivery, Entry, Reply, Wait};
use crate::violation::{Invariant, Violation};

/// A stream whose policies are set before the first call and never change, except for PAUSE.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Queue {
    pub key: String,
    pub retention: Retention,
    /// How many values its entries have in the field that groups order and filter by. See [`Self::key_of`].
    pub keys: u64,
    /// All its groups, by name. They begin at 0.
    pub groups: BTreeMap<String, Policy>,
    /// In the order in which they were sent, without those that were refused.
    pub calls: Vec<Call>,
    /// Some of the leader changes of its shard, in order.
    pub failovers: Vec<Failover>,
    /// `None` if the run did not get that far.
    pub last: Option<FinalQueue>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Retention {
    #[default]
    Forever,
    AgeSeconds(u64),
    Bytes(u64),
    /// RETAIN-ACKED 0.
    UntilAcked,
}

/// The options of XGROUP SETPOLICY. Zero switches one off.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Policy {
    pub ack_wait_ms: u64,
    /// At least one step.
    pub backoff_ms: Vec<u64>,
    pub max_deliver: u64,
    /// A stream that only this group writes to.
    pub dead_letter: Option<String>,
    pub max_pending: u64,
    pub prefetch: u64,
    pub close_wait_ms: u64,
    /// ORDERFIELD.
    pub is_ordered: bool,
    pub max_queued: u64,
    /// The keys that FILTER matches.
    pub filter: Vec<u64>,
}

/// The shard got a new leader between these times.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Failover {
    pub after_ns: u64,
    pub by_ns: u64,
}

#[derive(Clone, Debug, Serialize)]
pub struct Call {
    /// Unique in the queue, and ascending.
    pub number: usize,
    /// A consumer uses one connection at a time, and a new one after a call without a reply.
    pub connection: u64,
    pub invoked_ns: u64,
    /// `u64::MAX` without a reply: the call may take effect at any later time, or never.
    pub ended_ns: u64,
    /// Empty for commands that name no group, as is `consumer`.
    pub group: String,
    pub consumer: String,
    pub request: Request,
    pub reply: Option<Reply>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "command", rename_all = "snake_case")]
pub enum Request {
    /// An XADD with `*` to another stream of the shard. Its id is a reading of the shard's clock.
    ReadClock,
    /// Only a retry with IDMP repeats a payload.
    Add {
        payload: String,
        due_ms: Option<u64>,
        is_idempotent: bool,
    },
    Delete {
        #[serde(with = "id_text")]
        id: EntryId,
    },
    /// XREVRANGE of the newest entries.
    Range {
        count: usize,
    },
    /// A command whose entries count as delivered.
    Take {
        source: Source,
        count: usize,
    },
    /// XCLAIM with a min-idle-time of 0: the heartbeat.
    Renew {
        #[serde(with = "id_text::list")]
        ids: Vec<EntryId>,
        form: ClaimForm,
    },
    Ack {
        #[serde(with = "id_text::list")]
        ids: Vec<EntryId>,
    },
    Nack {
        #[serde(with = "id_text::list")]
        ids: Vec<EntryId>,
        mode: NackMode,
    },
    DeleteConsumer,
    Pause {
        ms: u64,
    },
    Redrive {
        count: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// XREADGROUP with `>`.
    Next(Wait),
    /// XREADGROUP from 0.
    History,
    /// XAUTOCLAIM with a min-idle-time above 0.
    Claim,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum NackMode {
    Silent,
    Fail,
    Fatal,
}

/// The state after the faults, once readers have waited for every lease, retry and delayed entry, and have acked what they got.
#[derive(Clone, Debug, Default, Serialize)]
pub struct FinalQueue {
    pub entries: Vec<Entry>,
    /// The entries-added of XINFO STREAM.
    pub added: u64,
    pub groups: BTreeMap<String, FinalGroup>,
}

/// The numbers are those of XINFO POLICY.
#[derive(Clone, Debug, Default, Serialize)]
pub struct FinalGroup {
    #[serde(with = "id_text::list")]
    pub pending: Vec<EntryId>,
    pub letters: Vec<Letter>,
    pub dead_lettered: u64,
    pub owed: u64,
    pub lost: u64,
    pub missed: u64,
    pub account: Option<Account>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Letter {
    /// The id of the original entry.
    #[serde(with = "id_text")]
    pub id: EntryId,
    pub payload: String,
    pub reason: String,
    pub deliveries: u64,
}

impl Queue {
    /// The key follows from the number at the end of the payload. Runs of two entries share a key, and some entries have none.
    pub fn key_of(&self, payload: &str) -> Option<u64> {
        let number: u64 = payload.rsplit('-').next()?.parse().ok()?;
        Some(number.saturating_sub(1) / 2 % (self.keys + 1)).filter(|key| *key < self.keys)
    }

    pub(super) fn violation(&self, invariant: Invariant, calls: &[&Call], what: &str) -> Violation {
        let named: String = calls.iter().map(|call| format!("; {call}")).collect();
        let events = calls.iter().map(|call| call.number).collect();
        Violation { invariant, message: format!("queue {:?}: {what}{named}", self.key), events }
    }
}

impl Call {
    pub(super) fn precedes(&self, other: &Self) -> bool {
        self.ended_ns < other.invoked_ns
    }

    /// Whether it is a third call, which can have taken effect after the first and before the last.
    pub(super) fn fits_between(&self, first: &Self, last: &Self) -> bool {
        ![first.number, last.number].contains(&self.number) && !self.precedes(first) && !last.precedes(self)
    }

    pub(super) fn deliveries(&self) -> &[Delivery] {
        match &self.reply {
            Some(Reply::Deliveries { entries }) => entries,
            _ => &[],
        }
    }

    /// The entries that it has leased to its consumer. A history read also lists deleted ones, without their fields.
    pub(super) fn assigned(&self) -> impl Iterator<Item = EntryId> {
        let is_renewal = matches!(self.request, Request::Renew { .. });
        self.deliveries()
            .iter()
            .filter(move |entry| is_renewal || entry.payload.is_some())
            .map(|entry| entry.id)
    }

    /// The least and the greatest number of entries that an XACK, XNACK or REDRIVE has affected.
    pub(super) fn affected(&self) -> (u64, u64) {
        match (&self.reply, &self.request) {
            (Some(Reply::Count { count }), _) => (*count, *count),
            (None, Request::Ack { ids } | Request::Nack { ids, .. }) => (0, ids.len() as u64),
            (None, Request::Redrive { count }) => (0, *count),
            _ => (0, 0),
        }
    }

    /// Whether an XACK or XNACK is known to have affected every entry that it names.
    pub(super) fn affected_all(&self) -> bool {
        matches!(&self.request, Request::Ack { ids } | Request::Nack { ids, .. } if self.affected().0 == ids.len() as u64)
    }

    pub(super) fn source(&self) -> Option<Source> {
        if let Request::Take { source, .. } = self.request { Some(source) } else { None }
    }

    /// Whether it gets only new and ready entries.
    pub(super) fn takes_free_entries(&self) -> bool {
        matches!(self.source(), Some(Source::Next(_) | Source::Claim))
    }

    pub(super) fn is_nack(&self, wanted: NackMode) -> bool {
        matches!(self.request, Request::Nack { mode, .. } if mode == wanted)
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let request = serde_json::to_string(&self.request).unwrap_or_default();
        write!(
            f,
            "call {} at {} ms, {} {} {request}",
            self.number,
            self.invoked_ns / 1_000_000,
            self.group,
            self.consumer
        )
    }
}
