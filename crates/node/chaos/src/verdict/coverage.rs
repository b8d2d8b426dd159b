//! Sorts the recording by stream, and decides how much of each stream can be checked.
//!
//! A stream that is deleted and created again is two streams to the oracle, so each generation stands alone.

use std::collections::BTreeMap;

use rivermark_oracle::Operation;
use rivermark_oracle::observation::FinalStream;
use rivermark_oracle::operation::{Precision, TrimBound};

use super::final_state::{FinalState, IdempotenceWindow};
use crate::clock::SECOND_NS;
use crate::recording::{Automation, Effect, Note, Outcome, Record, Recording};

/// A command without a reply may take effect this long after its connection has closed.
const IN_FLIGHT_NS: u64 = 10 * SECOND_NS;

/// What policies do, as notes that hold for the whole run.
static REDELIVERY: Note = throughout(Effect::GroupChange("the timers of group policies"));
static RETENTION: Note = throughout(Effect::Removal(Operation::Xtrim {
    key: String::new(),
    bound: TrimBound::MaxLen(0),
    precision: Precision::Approximate,
}));
static RETENTION_IN_GROUPS: Note = throughout(Effect::GroupChange("retention by XCFGSET"));
static DELAYS: Note = throughout(Effect::EntryChange("delayed entries"));
static LETTERS: Note = throughout(Effect::EntryChange("dead letters"));

const fn throughout(effect: Effect) -> Note {
    Note { sent_ns: 0, applied_by_ns: u64::MAX, effect }
}

/// One generation of a stream.
pub struct Generation<'a> {
    pub stream: &'a str,
    /// How many deletions came before it.
    pub number: usize,
    /// In the order in which they were sent.
    pub records: Vec<&'a Record>,
    pub notes: Vec<&'a Note>,
    pub automation: Automation,
    /// `None` if it was deleted.
    pub last: Option<&'a FinalStream>,
    pub window: Option<IdempotenceWindow>,
    /// Why nothing can be checked.
    pub unchecked: Option<String>,
}

impl Generation<'_> {
    pub fn has_removals(&self) -> bool {
        self.notes.iter().any(|note| matches!(note.effect, Effect::Removal(_)))
    }

    /// Why its groups cannot be checked.
    pub fn groups_unchecked(&self) -> Option<String> {
        self.notes.iter().find_map(|note| match note.effect {
            Effect::GroupChange(command) => Some(unknown_to_oracle(command)),
            _ => None,
        })
    }
}

fn unknown_to_oracle(command: &str) -> String {
    let command = if command.contains(' ') { command.to_owned() } else { command.to_uppercase() };
    format!("the check does not model {command}")
}

/// `observed_ns` is when the final state had been read.
pub fn generations<'a>(
    recording: &'a Recording,
    state: &'a FinalState,
    observed_ns: u64,
) -> Vec<Generation<'a>> {
    let mut by_stream: BTreeMap<&str, Vec<&Record>> = BTreeMap::new();
    for record in &recording.records {
        by_stream.entry(record.operation.key()).or_default().push(record);
    }
    let mut generations = Vec::new();
    let mut policies = recording.policies.resolve(recording.streams.values());
    for (stream, mut records) in by_stream {
        records.sort_by_key(|record| record.exchange.sent_ns);
        let notes: Vec<&Note> = recording.notes(stream).collect();
        let mut deletions: Vec<&Note> =
            notes.iter().copied().filter(|note| note.effect == Effect::Deletion).collect();
        deletions.sort_by_key(|deletion| deletion.sent_ns);
        let number_at = |ns: u64| deletions.partition_point(|deletion| deletion.sent_ns <= ns);
        let automation =
            recording.streams.get(stream).and_then(|key| policies.remove(key)).unwrap_or_default();
        let standing = policy_notes(&automation);
        let unchecked = unchecked(&records, &[&notes[..], &standing].concat(), &deletions, observed_ns);
        let mut own_notes: BTreeMap<usize, Vec<&Note>> = BTreeMap::new();
        for note in &notes {
            own_notes.entry(number_at(note.sent_ns)).or_default().push(note);
        }
        for records in records.chunk_by(|a, b| number_at(a.exchange.sent_ns) == number_at(b.exchange.sent_ns))
        {
            let number = number_at(records[0].exchange.sent_ns);
            let is_last = number == deletions.len();
            generations.push(Generation {
                stream,
                number,
                records: records.to_vec(),
                notes: [standing.clone(), own_notes.remove(&number).unwrap_or_default()].concat(),
                automation: automation.clone(),
                last: state.streams.get(stream).filter(|_| is_last),
                window: state.windows.get(stream).copied().filter(|_| is_last),
                unchecked: unchecked.clone(),
            });
        }
    }
    generations
}

fn policy_notes<'a>(automation: &Automation) -> Vec<&'a Note> {
    let all = [
        (automation.has_group_policy(), &REDELIVERY),
        (automation.removes, &RETENTION),
        (automation.removes, &RETENTION_IN_GROUPS),
        (automation.delays, &DELAYS),
        (automation.gets_dead_letters, &LETTERS),
    ];
    all.into_iter().filter_map(|(applies, note)| applies.then_some(note)).collect()
}

fn unchecked(records: &[&Record], notes: &[&Note], deletions: &[&Note], observed_ns: u64) -> Option<String> {
    let changed = notes.iter().find_map(|note| match note.effect {
        Effect::EntryChange(command) => Some(unknown_to_oracle(command)),
        // A second allows for the difference between the cluster's clock and ours.
        Effect::Expiry(ms)
            if note.sent_ns.saturating_add(ms.saturating_mul(1_000_000)) < observed_ns + SECOND_NS =>
        {
            Some("it may have expired".to_owned())
        }
        _ => None,
    });
    // The latest time at which the first n + 1 deletions can have taken effect.
    let done_by_ns: Vec<u64> = (deletions.iter())
        .scan(0, |latest, deletion| {
            *latest = deletion.applied_by_ns.max(*latest);
            Some(*latest)
        })
        .collect();
    let overlaps_deletion = |sent_ns: u64, by_ns: u64| {
        let begun = deletions.partition_point(|deletion| deletion.sent_ns <= by_ns);
        begun.checked_sub(1).is_some_and(|last| done_by_ns[last] >= sent_ns)
    };
    let overlaps = records.iter().any(|record| {
        let in_flight_ns = if matches!(record.outcome, Outcome::Unknown(_)) { IN_FLIGHT_NS } else { 0 };
        overlaps_deletion(record.exchange.sent_ns, record.exchange.ended_ns + in_flight_ns)
    }) || done_by_ns.last() == Some(&u64::MAX);
    changed.or(overlaps.then(|| "it was deleted while commands on it were in flight".to_owned()))
}
