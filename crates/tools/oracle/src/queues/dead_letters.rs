//! `one_letter`: an entry is given up when its policy says so, and then becomes exactly one dead letter.

use std::collections::BTreeMap;

use rivermark_types::EntryId;

use super::evidence::{EntryCalls, GroupEvidence};
use super::queue::{FinalGroup, Letter, NackMode};
use crate::violation::{Invariant, Violation};

pub fn check(group: &GroupEvidence<'_>) -> Vec<Violation> {
    let mut found: Vec<_> =
        group.entries.iter().filter_map(|(id, entry)| not_given_up(group, *id, entry)).collect();
    let Some(last) = group.last() else { return found };
    let mut letters: BTreeMap<EntryId, usize> = BTreeMap::new();
    let mut report = |what: String| found.push(group.violation(Invariant::OneLetter, &[], &what));
    for letter in &last.letters {
        *letters.entry(letter.id).or_default() += 1;
        if let Some(what) = defect(group, last, letter) {
            report(format!("the dead letter for {} {what}", letter.id));
        }
    }
    for (id, count) in letters.iter().filter(|(_, count)| **count > 1) {
        report(format!("{id} became {count} dead letters"));
    }
    for (id, entry) in group.entries.iter().filter(|(id, _)| !letters.contains_key(id)) {
        if must_be_dead_letter(group, *id, entry) {
            report(format!("{id} was given up, but has no dead letter"));
        }
    }
    let redriven = group.redrives.iter().map(|call| call.affected());
    let (least, most) = redriven.fold((0, 0), |sums, (least, most)| (sums.0 + least, sums.1 + most));
    let left = last.letters.len() as u64;
    if last.owed > 0 || !(left + least..=left + most).contains(&last.dead_lettered) {
        report(format!(
            "{} entries were given up, but {left} dead letters are left, {least} to {most} were redriven, and {} are in transit",
            last.dead_lettered, last.owed
        ));
    }
    found
}

/// Deliveries beyond MAXDELIVER or after XNACK FATAL, and last attempts that share their reply.
fn not_given_up(group: &GroupEvidence<'_>, id: EntryId, entry: &EntryCalls<'_>) -> Option<Violation> {
    let takes = entry.assignments.iter().filter(|assignment| assignment.source().is_some());
    let first = entry.assignments.first()?;
    let last = takes.max_by_key(|call| call.ended_ns)?;
    if group.redrives.iter().any(|redrive| redrive.fits_between(first, last)) {
        return None;
    }
    let max = group.policy.max_deliver;
    if max > 0 && least_count(entry) > max {
        let what =
            format!("{id} was delivered {} times, although MAXDELIVER is {max}", entry.deliveries.len());
        return Some(group.violation(Invariant::OneLetter, &[last], &what));
    }
    let is_last_attempt = max > 0
        && least_count(entry) == max
        && entry.deliveries.iter().all(|call| call.number == last.number || call.precedes(last));
    if is_last_attempt && last.assigned().count() > 1 {
        return Some(group.violation(
            Invariant::WithinLimits,
            &[last],
            &format!("the last attempt of {id} did not come alone"),
        ));
    }
    let fatal = entry.nacks.iter().find(|nack| nack.is_nack(NackMode::Fatal) && nack.affected_all())?;
    // Without DEADLETTER it rests, until a heartbeat takes it or another XNACK changes its mind.
    let mut others = entry.renewals.iter().chain(&entry.nacks);
    let may_be_woken =
        group.policy.dead_letter.is_none() && others.any(|call| call.fits_between(fatal, last));
    (fatal.precedes(last) && !may_be_woken).then(|| {
        group.violation(
            Invariant::OneLetter,
            &[fatal, last],
            &format!("{id} was delivered after XNACK FATAL"),
        )
    })
}

fn least_count(entry: &EntryCalls<'_>) -> u64 {
    let undone = entry.nacks.iter().filter(|nack| nack.is_nack(NackMode::Silent)).count();
    entry.deliveries.len().saturating_sub(undone) as u64
}

fn must_be_dead_letter(group: &GroupEvidence<'_>, id: EntryId, entry: &EntryCalls<'_>) -> bool {
    let is_fatal = entry.nacks.iter().any(|nack| nack.is_nack(NackMode::Fatal) && nack.affected_all());
    let is_exhausted = entry.acks.is_empty() && (1..=least_count(entry)).contains(&group.policy.max_deliver);
    (is_fatal || is_exhausted)
        && group.policy.dead_letter.is_some()
        && !group.may_lose(id)
        && group
            .redrives
            .iter()
            .all(|redrive| entry.assignments.first().is_some_and(|first| redrive.precedes(first)))
}

fn defect(group: &GroupEvidence<'_>, last: &FinalGroup, letter: &Letter) -> Option<&'static str> {
    let none = EntryCalls::default();
    let entry = group.entries.get(&letter.id).unwrap_or(&none);
    let stream = group.stream;
    // An entry whose XADD and reads all lost their replies is known only from its dead letter.
    let is_original = match stream.ids.get(&*letter.payload) {
        Some(ids) => ids.contains(&letter.id),
        None => stream.adds.contains_key(&*letter.payload),
    };
    let most_count = (entry.assignments.len() + entry.renewals.len() + group.unknown_takes.len()) as u64;
    let has_reason = match &*letter.reason {
        "fatal" => entry.nacks.iter().any(|nack| nack.is_nack(NackMode::Fatal)),
        "max-deliver" => (1..=most_count.min(letter.deliveries)).contains(&group.policy.max_deliver),
        "trimmed" => {
            let mut left = stream.queue.last.iter().flat_map(|last| &last.entries);
            stream.trims_unfinished()
                && (most_count > 0 || group.policy.is_ordered)
                && left.all(|entry| entry.id != letter.id)
        }
        _ => false,
    };
    match () {
        () if !is_original => Some("has the fields of another entry"),
        () if !has_reason => Some("gives a reason that cannot be true"),
        () if entry.acks.iter().any(|ack| ack.affected_all()) => Some("exists although the entry was acked"),
        () => last.pending.contains(&letter.id).then_some("exists although the entry is pending"),
    }
}
