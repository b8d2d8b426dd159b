//! What the program's consumers left undone.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_oracle::operation::Acknowledgement;
use rivermark_oracle::{Operation, Reply};
use rivermark_types::EntryId;

use super::{Finding, FindingKind, ProgramRun, moment};
use crate::recording::{Origin, Record, Recording};
use crate::verdict::coverage::Generation;
use crate::verdict::{cures, recovery};

pub fn never_acknowledged(
    recording: &Recording,
    generation: &Generation<'_>,
    run: &ProgramRun<'_>,
) -> Vec<Finding> {
    let stream = generation.stream;
    let mut first_deliveries: BTreeMap<(&str, EntryId), (u64, bool)> = BTreeMap::new();
    let mut groups = BTreeSet::new();
    for record in generation.records.iter().filter(|record| record.exchange.origin == Origin::Program) {
        let Operation::Xreadgroup { group, .. } = &record.operation else { continue };
        groups.insert(group);
        if let Some(Reply::Deliveries { entries }) = record.reply() {
            let delivery = (record.exchange.ended_ns, record.exchange.was_received);
            entries
                .iter()
                .for_each(|entry| _ = first_deliveries.entry((group, entry.id)).or_insert(delivery));
        }
    }
    let of_group = |group: &String| {
        let cursor = run.cursors.get(&(stream.to_owned(), group.clone()))?;
        let stuck =
            generation.last?.groups.get(group)?.pending.iter().filter(|pending| pending.id <= *cursor);
        let cases = stuck.map(|pending| {
            let (at_ns, how) = match first_deliveries.get(&(group, pending.id)) {
                Some((at_ns, true)) => (*at_ns, format!("received it {}", moment(*at_ns, run.faults))),
                Some((at_ns, false)) => {
                    (*at_ns, format!("did not get the reply {}", moment(*at_ns, run.faults)))
                }
                None => (0, "did not get the reply".to_owned()),
            };
            (at_ns, format!("{} is pending for {}, which {how}", pending.id, pending.consumer))
        });
        let claims = recording.claim_idle_ms.contains_key(&(stream.to_owned(), group.clone()));
        let cure = if claims {
            cures::repair_claim_loop()
        } else {
            cures::add_claim_loop(&recording.key_name(stream), group)
        };
        let summary =
            |entries| format!("{entries} delivered to group {group} of {stream} and never acknowledged");
        Finding::new(
            FindingKind::NeverAcknowledged,
            cases.collect(),
            ["entry was", "entries were"],
            summary,
            cure,
        )
    };
    groups.into_iter().filter_map(of_group).collect()
}

/// Entries that a reader has passed without getting them, and that no claim can bring back.
pub fn never_received(generation: &Generation<'_>, run: &ProgramRun<'_>) -> Vec<Finding> {
    // By group; `None` for reads without one.
    let mut readers: BTreeMap<Option<&str>, Reader> = BTreeMap::new();
    for record in generation.records.iter().filter(|record| record.exchange.origin == Origin::Program) {
        readers.entry(record.operation.group()).or_default().add(record);
    }
    let Some(last) = generation.last.filter(|_| generation.unchecked.is_none()) else { return Vec::new() };
    let stream = generation.stream;
    let finding = |(group, reader): (Option<&str>, Reader)| {
        let mut missed = reader.lost;
        let who = group.map_or_else(|| "XREAD".to_owned(), |group| format!("group {group}"));
        let passed = match group {
            None => *reader.received.last()?,
            Some(group) => {
                let cursor = *run.cursors.get(&(stream.to_owned(), group.to_owned()))?;
                let first = missed.keys().chain(&reader.received).min().copied()?;
                for entry in last.entries.iter().filter(|entry| entry.id > first) {
                    missed.entry(entry.id).or_default();
                }
                last.groups.get(group)?.pending.iter().for_each(|pending| _ = missed.remove(&pending.id));
                cursor
            }
        };
        let missed = missed.range(..=passed).filter(|(id, _)| !reader.received.contains(id));
        let cases = missed.map(|(id, lost_ns)| match lost_ns {
            Some(at_ns) => (*at_ns, format!("{id}, whose reply was lost {}", moment(*at_ns, run.faults))),
            None => (reader.moved_ns, format!("{id}, which was in no reply")),
        });
        let cure = match reader.cause {
            _ if group.is_none() => cures::resume_from_last_id(),
            Cause::NoAck => cures::acknowledge(),
            Cause::Moved => cures::keep_position(),
            Cause::Dropped => cures::keep_pending_entries(),
        };
        let summary = |entries| format!("{entries} never received by {who} of {stream}");
        Finding::new(
            FindingKind::NeverReceived,
            cases.collect(),
            ["entry was", "entries were"],
            summary,
            cure,
        )
    };
    readers.into_iter().filter_map(finding).collect()
}

/// Why a group would miss an entry; the likeliest cause comes last.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    /// It left the pending entries without an acknowledgement.
    #[default]
    Dropped,
    Moved,
    NoAck,
}

/// What one group, or all readers without a group, got from a stream.
#[derive(Default)]
struct Reader {
    /// Or acknowledged.
    received: BTreeSet<EntryId>,
    /// When the first reply with each entry was lost.
    lost: BTreeMap<EntryId, Option<u64>>,
    cause: Cause,
    /// When the group's position was last set.
    moved_ns: u64,
}

impl Reader {
    fn add(&mut self, record: &Record) {
        let has_read = !self.received.is_empty() || !self.lost.is_empty();
        match &record.operation {
            Operation::Xack { ids, .. } => self.received.extend(ids),
            Operation::XgroupSetid { .. } | Operation::XgroupDestroy { .. } if has_read => {
                (self.cause, self.moved_ns) = (self.cause.max(Cause::Moved), record.exchange.ended_ns);
            }
            Operation::Xreadgroup { acknowledgement: Acknowledgement::None, .. } => self.cause = Cause::NoAck,
            _ => {}
        }
        if record.exchange.was_received {
            self.received.extend(returned_ids(record));
        } else if matches!(record.operation, Operation::Xread { .. } | Operation::Xreadgroup { .. }) {
            returned_ids(record)
                .for_each(|id| _ = self.lost.entry(id).or_insert(Some(record.exchange.ended_ns)));
        }
    }
}

fn returned_ids(record: &Record) -> impl Iterator<Item = EntryId> {
    let (entries, deliveries) = match record.reply() {
        Some(Reply::Entries { entries }) => (&entries[..], &[][..]),
        Some(Reply::Deliveries { entries } | Reply::Claimed { entries, .. }) => (&[][..], &entries[..]),
        _ => (&[][..], &[][..]),
    };
    entries.iter().map(|entry| entry.id).chain(deliveries.iter().map(|delivery| delivery.id))
}

pub fn missing(recording: &Recording, run: &ProgramRun<'_>) -> Option<Finding> {
    let first_fault_ns = run.faults.first().filter(|_| run.has_settled)?.injected_ns;
    let mut cases = Vec::new();
    for ((stream, group), consumers) in recovery::missing_consumers(recording, first_fault_ns, run.healed_ns)
    {
        for (consumer, last_ns) in consumers {
            let who = group.map_or_else(
                || "a blocking XREAD".to_owned(),
                |group| format!("{consumer} in group {group}"),
            );
            cases.push((
                last_ns,
                format!("{who} last read new entries of {stream} {}", moment(last_ns, run.faults)),
            ));
        }
    }
    let summary = |consumers| format!("{consumers} never came back");
    Finding::new(
        FindingKind::ConsumerNeverCameBack,
        cases,
        ["consumer", "consumers"],
        summary,
        cures::resume_reading(),
    )
}
