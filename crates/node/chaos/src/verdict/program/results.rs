//! Whether every job that the program has finished has a result. Traffic alone cannot show that the work was done.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_oracle::{Operation, Reply};
use rivermark_types::EntryId;

use super::{Case, Finding, FindingKind, ProgramRun, moment};
use crate::recording::{Origin, Outcome, Recording, name};
use crate::verdict::coverage::Generation;
use crate::verdict::fixes;
use crate::verdict::payloads::Attribution;

pub struct Comparison<'a> {
    pub stream: &'a str,
    /// The values by which jobs have found their results.
    pub found: BTreeSet<String>,
    /// Whether several jobs have found the same one.
    pub has_repeats: bool,
    /// Each with the value that its result would have, if that is not its id.
    missing: Vec<(Option<String>, Case)>,
}

/// One for each stream with finished jobs.
pub fn compare<'a>(
    recording: &Recording,
    generations: &[Generation<'a>],
    run: &ProgramRun<'_>,
) -> Vec<Comparison<'a>> {
    let Some(results_stream) = run.results.map(|stream| name(stream.as_bytes())) else { return Vec::new() };
    let (of_results, of_jobs): (Vec<_>, Vec<_>) =
        generations.iter().partition(|it| recording.key_name(it.stream) == results_stream);
    let digests = of_results.into_iter().flat_map(|it| Attribution::of(it).entries.into_values());
    let results: BTreeSet<&String> =
        digests.filter_map(|digest| recording.job_keys.get(digest)?[0].as_ref()).collect();
    // The results' own field comes first: a job's `id` may have nothing to do with it.
    let key_of = |digest: &str| recording.job_keys.get(digest).into_iter().flatten().flatten().next();
    let is_read = |it: &&Generation<'_>| run.ends.keys().any(|(stream, _)| stream == it.stream);
    let stages: Vec<_> = of_jobs
        .into_iter()
        .filter(is_read)
        .map(|it| (it.stream, Attribution::of(it).entries, finished(it, run)))
        .collect();
    // A job's result is not due while a later stage is working on it.
    let mut unfinished: BTreeMap<&String, u64> = BTreeMap::new();
    for (_, entries, finished) in &stages {
        for (id, key) in entries
            .iter()
            .filter(|(id, _)| !finished.contains_key(id))
            .filter_map(|(id, digest)| Some((id, key_of(digest)?)))
        {
            unfinished.insert(key, id.ms.max(unfinished.get(key).copied().unwrap_or(0)));
        }
    }
    let mut comparisons = Vec::new();
    for (stream, entries, finished) in stages {
        let mut found = BTreeSet::new();
        let mut missing = Vec::new();
        let mut has_repeats = false;
        for (id, at_ns, key) in
            finished.into_iter().filter_map(|(id, at_ns)| Some((id, at_ns, key_of(entries.get(&id)?))))
        {
            if let Some(value) =
                [Some(id.to_string()), key.cloned()].into_iter().flatten().find(|it| results.contains(it))
            {
                has_repeats |= !found.insert(value);
            } else if key.and_then(|key| unfinished.get(key)).is_none_or(|later_ms| *later_ms < id.ms) {
                let shown = key.map(|key| format!(" ({key})")).unwrap_or_default();
                missing.push((
                    key.cloned(),
                    (at_ns, format!("{id}{shown}, last seen {}", moment(at_ns, run.faults))),
                ));
            }
        }
        if found.len() + missing.len() > 0 {
            comparisons.push(Comparison { stream, found, has_repeats, missing });
        }
    }
    comparisons
}

/// A stream none of whose jobs has a result belongs to another stage, unless that is so for all streams. A job that has passed
/// several stages counts against the last one that received it.
pub fn missing(recording: &Recording, generations: &[Generation<'_>], run: &ProgramRun<'_>) -> Vec<Finding> {
    let mut comparisons = compare(recording, generations, run);
    let has_any = comparisons.iter().any(|it| !it.found.is_empty());
    comparisons.retain(|it| !it.found.is_empty() || !has_any);
    let mut cases: Vec<_> = comparisons
        .iter()
        .flat_map(|it| it.missing.iter().map(|(key, case)| (case.0, key, it.stream)))
        .collect();
    cases.sort_unstable();
    let last_stage: BTreeMap<_, _> = cases.into_iter().map(|(_, key, stream)| (key, stream)).collect();
    let finding = |Comparison { stream, missing, .. }: &Comparison<'_>| {
        let own = missing.iter().filter(|(key, _)| key.is_none() || last_stage[key] == *stream);
        let results = name(run.results.unwrap_or_default().as_bytes());
        let summary = |jobs| format!("{jobs} finished in {stream} without a result in {results}");
        let fix = if has_any { fixes::acknowledge_last() } else { fixes::name_results() };
        Finding::new(
            FindingKind::NoResult,
            own.map(|(_, case)| case.clone()).collect(),
            ["job was", "jobs were"],
            summary,
            fix,
        )
    };
    comparisons.iter().filter_map(finding).collect()
}

/// The jobs from before the end of the faults that none of the stream's readers will get again, each with its last delivery.
fn finished(generation: &Generation<'_>, run: &ProgramRun<'_>) -> BTreeMap<EntryId, u64> {
    let mut by_group = BTreeMap::<&str, BTreeMap<EntryId, u64>>::new();
    let mut acknowledged = BTreeSet::new();
    for record in generation.records.iter().filter(|record| record.exchange.origin == Origin::Program) {
        let Some(group) = record.operation.group() else { continue };
        match (&record.operation, &record.outcome) {
            (Operation::Xack { ids, .. }, Outcome::Reply(_) | Outcome::Unknown(_)) => {
                acknowledged.extend(ids.iter().map(|id| (group, *id)));
            }
            (_, Outcome::Reply(Reply::Deliveries { entries } | Reply::Claimed { entries, .. })) => {
                by_group
                    .entry(group)
                    .or_default()
                    .extend(entries.iter().map(|entry| (entry.id, record.exchange.ended_ns)));
            }
            _ => {}
        }
    }
    for (group, jobs) in &mut by_group {
        let end = run.ends.get(&(generation.stream.to_owned(), (*group).to_owned()));
        // An entry that was not acknowledged may be a dead letter.
        let may_give_up = generation.automation.gives_up(group);
        jobs.retain(|id, _| Some(id) <= end && (!may_give_up || acknowledged.contains(&(*group, *id))));
        let pending =
            generation.last.and_then(|last| last.groups.get(*group)).into_iter().flat_map(|it| &it.pending);
        for pending in pending {
            jobs.remove(&pending.id);
        }
    }
    let in_both = |mut all: BTreeMap<_, _>, other: BTreeMap<_, _>| {
        all.retain(|id, _| other.contains_key(id));
        all
    };
    by_group.into_values().reduce(in_both).unwrap_or_default()
}
