//! Decides which XADD wrote which entry.
//!
//! The oracle tells entries apart by a token that no two XADDs share, while programs write equal entries and retry. So
//! each XADD gets a token afterwards. An entry takes that of the XADD whose reply had its id. Otherwise it takes that of the
//! earliest XADD with equal fields and an unknown outcome, which is the choice least likely to contradict anything. If
//! there is none left, the entry gets a token that the oracle reports.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use rivermark_oracle::operation::Idempotence;
use rivermark_oracle::{Operation, Reply};
use rivermark_types::EntryId;

use super::coverage::Generation;
use crate::recording::{Outcome, Record};

/// An XADD, with its index among the records of its generation.
#[derive(Clone, Copy)]
pub struct Attempt<'a> {
    pub index: usize,
    pub record: &'a Record,
    pub digest: &'a str,
    pub idempotence: Option<&'a Idempotence>,
    /// The id in the reply.
    pub id: Option<EntryId>,
}

impl Attempt<'_> {
    pub fn is_unknown(&self) -> bool {
        matches!(self.record.outcome, Outcome::Unknown(_))
    }
}

pub struct Attribution<'a> {
    /// In the order in which they were sent.
    pub attempts: Vec<Attempt<'a>>,
    /// Every entry that is known to have existed, with its digest.
    pub entries: BTreeMap<EntryId, &'a str>,
    /// For each entry, the first attempt that returned its id, or else the one that is taken to have written it.
    pub writers: BTreeMap<EntryId, Attempt<'a>>,
    /// The attempts under each idempotent id.
    pub retries: BTreeMap<&'a Idempotence, Vec<Attempt<'a>>>,
    unknown_attempts: HashMap<&'a str, usize>,
}

impl<'a> Attribution<'a> {
    pub fn of(generation: &Generation<'a>) -> Self {
        let attempts = attempts(generation);
        let mut writers = BTreeMap::new();
        let mut retries = BTreeMap::<_, Vec<_>>::new();
        let mut unknown: HashMap<&str, VecDeque<Attempt<'_>>> = HashMap::new();
        for attempt in &attempts {
            if let Some(id) = attempt.id {
                writers.entry(id).or_insert(*attempt);
            } else if attempt.is_unknown() {
                unknown.entry(attempt.digest).or_default().push_back(*attempt);
            }
            if let Some(idempotence) = attempt.idempotence {
                retries.entry(idempotence).or_default().push(*attempt);
            }
        }
        let unknown_attempts = unknown.iter().map(|(digest, attempts)| (*digest, attempts.len())).collect();
        let mut entries: BTreeMap<EntryId, &str> =
            writers.iter().map(|(id, writer)| (*id, writer.digest)).collect();
        entries.extend(entries_read(generation));
        for (id, digest) in &entries {
            if !writers.contains_key(id) {
                writers.extend(
                    unknown.get_mut(digest).and_then(VecDeque::pop_front).map(|writer| (*id, writer)),
                );
            }
        }
        Self { attempts, entries, writers, retries, unknown_attempts }
    }

    /// The token of an entry that a read has returned with this digest.
    pub fn entry_token(&self, id: EntryId, digest: &str) -> String {
        // A retry under IDMP gets the id of the first attempt, whatever its own fields are.
        let was_sent = |writer: &&Attempt<'_>| {
            writer.digest == digest || self.retries_of(writer).iter().any(|retry| retry.digest == digest)
        };
        self.writers.get(&id).filter(was_sent).map_or_else(|| digest.to_owned(), own_token)
    }

    pub fn attempt_token(&self, attempt: &Attempt<'_>) -> String {
        // The attempts under one idempotent id that got the same reply are one XADD.
        let first = attempt.id.and_then(|id| self.writers.get(&id));
        let is_same =
            |first: &&Attempt<'_>| first.idempotence.is_some() && first.idempotence == attempt.idempotence;
        own_token(first.filter(is_same).unwrap_or(attempt))
    }

    /// An earlier attempt under the same idempotent id, which may have written the entry whose id this one got.
    pub fn possible_original(&self, attempt: &Attempt<'_>) -> Option<&Attempt<'a>> {
        let is_first_reply = self.writers.get(&attempt.id?)?.index == attempt.index;
        self.retries_of(attempt).iter().find(|retry| retry.is_unknown()).filter(|_| is_first_reply)
    }

    /// Whether an entry has this attempt's token exactly if the attempt was applied.
    pub fn is_unambiguous(&self, attempt: &Attempt<'_>) -> bool {
        attempt.id.is_some()
            || (attempt.idempotence.is_none() && self.unknown_attempts.get(attempt.digest) == Some(&1))
    }

    pub fn retries_of(&self, attempt: &Attempt<'_>) -> &[Attempt<'a>] {
        attempt.idempotence.and_then(|key| self.retries.get(key)).map(Vec::as_slice).unwrap_or_default()
    }

    /// The digests that attempts under different idempotent ids, or without one, have in common.
    pub fn shared_digests(&self) -> BTreeSet<&'a str> {
        let mut first = HashMap::new();
        let mut shared = BTreeSet::new();
        for attempt in &self.attempts {
            if *first.entry(attempt.digest).or_insert(attempt.idempotence) != attempt.idempotence {
                shared.insert(attempt.digest);
            }
        }
        shared
    }
}

fn own_token(attempt: &Attempt<'_>) -> String {
    format!("#{}", attempt.index)
}

fn attempts<'a>(generation: &Generation<'a>) -> Vec<Attempt<'a>> {
    let attempt = |(index, record): (usize, &&'a Record)| {
        let Operation::Xadd { payload, idempotence, .. } = &record.operation else { return None };
        let id = if let Some(Reply::Added { id }) = record.reply() { Some(*id) } else { None };
        Some(Attempt { index, record, digest: payload, idempotence: idempotence.as_ref(), id })
    };
    generation.records.iter().enumerate().filter_map(attempt).collect()
}

fn entries_read<'a>(generation: &Generation<'a>) -> Vec<(EntryId, &'a str)> {
    let mut found = Vec::new();
    for record in &generation.records {
        match record.reply() {
            Some(Reply::Entries { entries }) => {
                found.extend(entries.iter().map(|entry| (entry.id, &*entry.payload)))
            }
            Some(Reply::Deliveries { entries } | Reply::Claimed { entries, .. }) => {
                found.extend(entries.iter().filter_map(|entry| Some((entry.id, entry.payload.as_deref()?))));
            }
            _ => {}
        }
    }
    let last = generation.last.iter().flat_map(|last| &last.entries);
    found.extend(last.map(|entry| (entry.id, &*entry.payload)));
    found
}
