//! What the program wrote twice, or not at all.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_types::EntryId;

use super::{EXAMPLES_MAX, Finding, FindingKind, ProgramRun, moment};
use crate::recording::{Origin, Recording};
use crate::verdict::coverage::Generation;
use crate::verdict::payloads::{Attempt, Attribution};
use crate::verdict::{fixes, recovery};

pub fn written_twice(
    recording: &Recording,
    generation: &Generation<'_>,
    attribution: &Attribution<'_>,
) -> Option<Finding> {
    let field = recording.unique_field.as_deref();
    let stream = generation.stream;
    // By the value of the unique field, or else by the digest.
    let mut copies: BTreeMap<Result<&String, &str>, Vec<(EntryId, &Attempt<'_>)>> = BTreeMap::new();
    let is_own = |writer: &Attempt<'_>| writer.record.exchange.origin == Origin::Program;
    for (id, writer) in attribution.writers.iter().filter(|(_, writer)| is_own(writer)) {
        let event = recording.unique_values.get(writer.digest).ok_or(writer.digest);
        copies.entry(event).or_default().push((*id, writer));
    }
    // Without that field, equal entries may be intended, unless the program was told of at most one of them.
    let is_retry = |copies: &[(EntryId, &Attempt<'_>)]| {
        let replied = copies.iter().filter(|(_, writer)| writer.record.received().is_some()).count();
        let keys: BTreeSet<_> = copies.iter().map(|(_, writer)| writer.idempotence).collect();
        replied <= 1 && keys.len() == 1
    };
    let mut twice: Vec<_> =
        copies.into_iter().filter(|(event, all)| all.len() > 1 && (event.is_ok() || is_retry(all))).collect();
    twice.sort_by_key(|(_, copies)| copies[0].0);
    let key = recording.key_name(stream);
    let fix = match [0, 1].map(|index| twice.first().and_then(|(_, copies)| copies[index].1.idempotence)) {
        [Some(first), Some(second)] if first == second => fixes::widen_window(&key),
        [Some(_), Some(_)] => fixes::keep_idempotent_id(),
        _ => fixes::add_idempotence(
            &key,
            field.filter(|_| twice.first().is_some_and(|(event, _)| event.is_ok())),
        ),
    };
    let cases = twice.iter().map(|(event, copies)| {
        let ids: Vec<String> = copies.iter().take(EXAMPLES_MAX).map(|(id, _)| id.to_string()).collect();
        let event = field
            .zip(event.ok())
            .map_or_else(|| "equal fields".to_owned(), |(field, event)| format!("{field} {event}"));
        (copies[1].1.record.exchange.sent_ns, format!("{event} in the entries {}", ids.join(", ")))
    });
    let summary = |events| format!("{events} written twice to {stream}");
    Finding::new(FindingKind::WrittenTwice, cases.collect(), ["event was", "events were"], summary, fix)
}

/// Only with `--unique`, because a retry may have other fields, such as a timestamp.
pub fn never_written(
    recording: &Recording,
    generation: &Generation<'_>,
    attribution: &Attribution<'_>,
    run: &ProgramRun<'_>,
) -> Option<Finding> {
    let field = recording
        .unique_field
        .as_deref()
        .filter(|_| generation.unchecked.is_none() && run.exits.iter().all(|exit| exit.status.success()))?;
    let event = |digest: &str| recording.unique_values.get(digest);
    let mut handled: BTreeSet<&String> =
        attribution.entries.values().filter_map(|digest| event(digest)).collect();
    // The entry of an attempt without a reply may have been removed before anybody read it.
    let is_complete = generation.last.is_some() && !generation.has_removals();
    let (failed, open): (Vec<&Attempt<'_>>, Vec<_>) = attribution.attempts.iter().partition(|attempt| {
        attempt.id.is_none()
            && attempt.record.exchange.ended_ns < run.healed_ns
            && (is_complete || !attempt.is_unknown())
    });
    handled.extend(open.iter().filter_map(|attempt| event(attempt.digest)));
    let mut cases = Vec::new();
    for attempt in failed.iter().filter(|attempt| attempt.record.has_failed()) {
        let Some(event) = event(attempt.digest) else { continue };
        let at_ns = attempt.record.exchange.ended_ns;
        if handled.insert(event) {
            cases.push((at_ns, format!("{field} {event}, which failed {}", moment(at_ns, run.faults))));
        }
    }
    let summary =
        |events| format!("{events} lost, because a failed write to {} was not retried", generation.stream);
    Finding::new(FindingKind::NeverWritten, cases, ["event was", "events were"], summary, fixes::retry())
}

/// Events that the stream took for retries of other events. Only with `--unique`, like [`never_written`].
pub fn reused_ids(
    recording: &Recording,
    generation: &Generation<'_>,
    attribution: &Attribution<'_>,
) -> Option<Finding> {
    let field = recording.unique_field.as_deref().filter(|_| generation.unchecked.is_none())?;
    let event = |digest: &str| recording.unique_values.get(digest);
    let mut handled: BTreeSet<&String> =
        attribution.entries.values().filter_map(|digest| event(digest)).collect();
    let mut cases = Vec::new();
    for attempt in &attribution.attempts {
        let Some(key) = attempt.idempotence else { continue };
        let Some(own) = event(attempt.digest) else { continue };
        let stored = attempt.id.and_then(|id| attribution.entries.get(&id));
        let Some(other) = stored.and_then(|digest| event(digest)) else { continue };
        if handled.insert(own) {
            let text = format!("{field} {own} and {field} {other} were both sent as {}", key.number);
            cases.push((attempt.record.exchange.ended_ns, text));
        }
    }
    let summary = |events| format!("{events} lost, because {} took the write for a retry", generation.stream);
    Finding::new(
        FindingKind::IdempotentIdReused,
        cases,
        ["event was", "events were"],
        summary,
        fixes::use_distinct_ids(),
    )
}

pub fn missing(recording: &Recording, run: &ProgramRun<'_>) -> Option<Finding> {
    let missing = run.has_settled.then(|| recovery::missing_producers(recording, run.healed_ns))?;
    let cases = missing.into_iter().map(|(stream, at_ns)| {
        (at_ns, format!("the last write to {stream} failed {}", moment(at_ns, run.faults)))
    });
    let summary = |producers| format!("{producers} never came back");
    Finding::new(
        FindingKind::ProducerNeverCameBack,
        cases.collect(),
        ["producer", "producers"],
        summary,
        fixes::reconnect(),
    )
}
