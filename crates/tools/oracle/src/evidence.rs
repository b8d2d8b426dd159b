//! A history and the final observation, arranged by stream and by group.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_types::EntryId;

use crate::call::{Call, End};
use crate::history::{History, HistoryError};
use crate::observation::{FinalGroup, FinalStream, Observation};
use crate::operation::{Acknowledgement, ClaimForm, Delivery, GroupFrom, Operation, Reply};

/// The validated history, and the observation at its end.
#[derive(Debug)]
pub struct Evidence<'a> {
    calls: Vec<Call>,
    observation: Option<&'a Observation>,
    /// The keys that [`Self::streams`] leaves out.
    pub(crate) hidden: BTreeSet<String>,
}

#[derive(Clone, Debug)]
pub struct StreamEvidence<'a> {
    pub key: &'a str,
    /// All its calls, including those on its groups, in the order in which they began.
    pub calls: Vec<&'a Call>,
    /// The stream's state at the end, if that was observed.
    pub last: Option<&'a FinalStream>,
}

#[derive(Clone, Debug)]
pub struct GroupEvidence<'a> {
    /// The group's stream, with all its calls.
    pub stream: &'a StreamEvidence<'a>,
    pub group: &'a str,
    /// The calls that name the group and were not refused, in the order in which they began.
    pub calls: Vec<&'a Call>,
    /// The group's state at the end, if that was observed.
    pub last: Option<&'a FinalGroup>,
}

/// An id and a payload that appeared together.
#[derive(Clone, Copy, Debug)]
pub struct Sighting<'a> {
    pub id: EntryId,
    pub payload: &'a str,
    /// The call whose reply showed them; none for the final observation.
    pub call: Option<&'a Call>,
}

/// How an entry reached a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryKind {
    /// XREADGROUP with `>`.
    New(Acknowledgement),
    /// XREADGROUP of the consumer's own pending entries.
    History,
    /// XCLAIM or XAUTOCLAIM.
    Claim(ClaimForm),
}

/// An entry delivered to a consumer in a reply.
#[derive(Clone, Copy, Debug)]
pub struct DeliveryRecord<'a> {
    /// The call that got the reply.
    pub call: &'a Call,
    /// The entry's id, and its payload if the reply had it.
    pub delivery: &'a Delivery,
    pub consumer: &'a str,
    pub kind: DeliveryKind,
}

impl<'a> Evidence<'a> {
    /// Pairs each invocation with its end and validates the history.
    ///
    /// # Errors
    /// The errors of [`History::calls`].
    pub fn new(history: &History, observation: Option<&'a Observation>) -> Result<Self, HistoryError> {
        Ok(Self { calls: history.calls()?, observation, hidden: BTreeSet::new() })
    }

    /// In the order in which they began.
    pub fn calls(&self) -> &[Call] {
        &self.calls
    }

    /// The state at the end, if it was observed.
    pub fn observation(&self) -> Option<&'a Observation> {
        self.observation
    }

    /// Every stream that a call or the observation names.
    pub fn streams(&self) -> Vec<StreamEvidence<'_>> {
        let mut streams: BTreeMap<&str, StreamEvidence<'_>> = BTreeMap::new();
        let end = self.observation.map(|observation| &observation.streams);
        for (key, last) in end.into_iter().flatten() {
            streams.insert(key, StreamEvidence { key, calls: Vec::new(), last: Some(last) });
        }
        for call in &self.calls {
            let key = call.operation.key();
            let stream =
                streams.entry(key).or_insert_with(|| StreamEvidence { key, calls: Vec::new(), last: None });
            stream.calls.push(call);
        }
        streams.into_values().filter(|stream| !self.hidden.contains(stream.key)).collect()
    }
}

impl<'a> StreamEvidence<'a> {
    /// The stream's groups, and the names of groups that may have been destroyed. The latter are not among the former,
    /// because a call on them may belong to the group before or after its destruction.
    pub fn groups(&'a self) -> (Vec<GroupEvidence<'a>>, Vec<&'a str>) {
        let mut groups: BTreeMap<&str, Vec<&Call>> = BTreeMap::new();
        for call in self.calls.iter().filter(|call| call.may_have_happened()) {
            if let Some(group) = call.operation.group() {
                groups.entry(group).or_default().push(call);
            }
        }
        for name in self.last.iter().flat_map(|last| last.groups.keys()) {
            groups.entry(name).or_default();
        }
        let mut kept = Vec::new();
        let mut destroyed = Vec::new();
        for (group, calls) in groups {
            if calls.iter().any(|call| matches!(call.operation, Operation::XgroupDestroy { .. })) {
                destroyed.push(group);
                continue;
            }
            let last = self.last.and_then(|last| last.groups.get(group));
            kept.push(GroupEvidence { stream: self, group, calls, last });
        }
        (kept, destroyed)
    }

    /// Every id that appeared with a payload: in replies to XADD, reads and deliveries, and at the end.
    pub fn sightings(&self) -> Vec<Sighting<'a>> {
        let mut seen = Vec::new();
        for call in &self.calls {
            let call: &'a Call = call;
            let mut note = |id, payload| seen.push(Sighting { id, payload, call: Some(call) });
            match (&call.operation, call.reply()) {
                (Operation::Xadd { payload, .. }, Some(Reply::Added { id })) => note(*id, payload.as_str()),
                (_, Some(Reply::Entries { entries })) => {
                    for entry in entries {
                        note(entry.id, &entry.payload);
                    }
                }
                (_, Some(Reply::Deliveries { entries } | Reply::Claimed { entries, .. })) => {
                    for Delivery { id, payload } in entries {
                        if let Some(payload) = payload {
                            note(*id, payload);
                        }
                    }
                }
                _ => {}
            }
        }
        let end = self.last.into_iter().flat_map(|last| &last.entries);
        seen.extend(end.map(|entry| Sighting { id: entry.id, payload: &entry.payload, call: None }));
        seen
    }

    /// The XADD calls with their payloads, including refused ones.
    pub fn adds(&self) -> impl Iterator<Item = (&'a Call, &'a str)> {
        self.calls.iter().filter_map(|call| match &call.operation {
            Operation::Xadd { payload, .. } => Some((*call, payload.as_str())),
            _ => None,
        })
    }
}

impl<'a> GroupEvidence<'a> {
    /// Every entry delivered to a consumer, in the order in which the calls began.
    pub fn delivered(&self) -> Vec<DeliveryRecord<'a>> {
        let mut delivered = Vec::new();
        for call in &self.calls {
            let (consumer, kind) = match &call.operation {
                Operation::Xreadgroup { consumer, from: GroupFrom::New, acknowledgement, .. } => {
                    (consumer, DeliveryKind::New(*acknowledgement))
                }
                Operation::Xreadgroup { consumer, .. } => (consumer, DeliveryKind::History),
                Operation::Xclaim { consumer, form, .. } | Operation::Xautoclaim { consumer, form, .. } => {
                    (consumer, DeliveryKind::Claim(*form))
                }
                _ => continue,
            };
            if let Some(Reply::Deliveries { entries } | Reply::Claimed { entries, .. }) = call.reply() {
                delivered.extend(entries.iter().map(|delivery| DeliveryRecord {
                    call,
                    delivery,
                    consumer,
                    kind,
                }));
            }
        }
        delivered
    }

    /// The calls of XGROUP SETID.
    pub fn setids(&self) -> impl Iterator<Item = &'a Call> {
        self.calls.iter().copied().filter(|call| matches!(call.operation, Operation::XgroupSetid { .. }))
    }

    /// Whether XGROUP SETID may have moved the cursor between the beginning of `first` and the end of
    /// `second`.
    pub fn moved_between(&self, first: &Call, second: &Call) -> bool {
        self.moved_since(first.invoked_ns, second.effective_by_ns())
    }

    /// Whether XGROUP SETID may have moved the cursor between two times.
    pub fn moved_since(&self, from_ns: u64, to_ns: u64) -> bool {
        self.setids().any(|setid| setid.invoked_ns <= to_ns && setid.effective_by_ns() >= from_ns)
    }

    /// The group's name in messages.
    pub fn name(&self) -> String {
        format!("group {:?} of stream {:?}", self.group, self.stream.key)
    }

    /// XACK calls that got a reply, with their ids.
    pub fn acks(&self) -> impl Iterator<Item = (&'a Call, &'a [EntryId])> {
        self.calls.iter().filter_map(|call| match (&call.operation, &call.end) {
            (Operation::Xack { ids, .. }, End::Ok { .. }) => Some((*call, ids.as_slice())),
            _ => None,
        })
    }
}
