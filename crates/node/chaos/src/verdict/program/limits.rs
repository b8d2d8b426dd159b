//! What the verdict on a program leaves open. Without this, "passed" would promise too much.

use rivermark_oracle::Operation;
use rivermark_oracle::operation::Cursor;

use super::{ProgramRun, consumers, lists, order, results};
use crate::recording::{Origin, Record, Recording};
use crate::verdict::coverage::{Generation, generations};
use crate::verdict::final_state::FinalState;

pub fn not_checked(recording: &Recording, state: &FinalState, run: &ProgramRun<'_>) -> Vec<String> {
    let consumes = recording.of_program().any(|record| record.entries_delivered() > 0);
    let produces = recording.of_program().any(Record::is_acknowledged_write);
    let generations = generations(recording, state, run.observed_ns);
    let awaits_retries = generations.iter().any(|it| has_leases(it, run))
        && !consumers::has_waited_for_policies(recording, run);
    let has_dead_letters = state.accounts.values().any(|account| account.dead_lettered > 0);
    let has_discarded = state.accounts.values().any(|account| account.discarded > 0);
    let is_cut_short = run.ends.is_empty() && !state.accounts.is_empty() && !run.has_settled;
    let limits = [
        (is_cut_short, "open jobs and results, because the run was cut short"),
        (consumes && run.results.is_none(), "whether the jobs were done; --results STREAM:FIELD checks that"),
        (
            consumes && !run.has_kill_points,
            "what a crash of the worker loses; --faults kill-program checks that for each --program",
        ),
        (
            recording
                .order_field
                .as_ref()
                .is_some_and(|field| recording.order_keys.keys().all(|(_, own)| own != field)),
            "the order of jobs, because no delivered entry has the field of --order-field",
        ),
        (
            !recording.order_keys.is_empty() && recording.policies.has_redrives,
            "the order of jobs, because dead letters were redriven",
        ),
        (
            !recording.order_keys.is_empty() && generations.iter().any(order::has_replayed),
            "the order of the jobs that XGROUP SETID offered again",
        ),
        (awaits_retries, "jobs that still wait for a retry; raise --settle"),
        (
            has_dead_letters && run.dead_letters_max.is_none(),
            "the number of dead letters; --max-dead limits it",
        ),
        (
            has_dead_letters && run.results.is_some(),
            "the results of jobs that became dead letters in any group",
        ),
        (has_discarded, "whether the jobs that XDEL, SETID or DELCONSUMER discarded were meant to go"),
        (
            produces && recording.unique_field.is_none(),
            "whether each event was written once; --unique FIELD checks that",
        ),
        (produces, "events that the program dropped without sending them"),
        (
            !consumes && !produces && !recording.value_records.is_empty(),
            "whether the program did the jobs that it keeps in values",
        ),
        (recording.has_messages, "pub/sub messages, which a subscriber misses while it is disconnected"),
        (
            run.stall_ns_max.is_none() && !run.faults.is_empty(),
            "how long the program stalled; --max-stall limits that",
        ),
    ];
    let mut limits: Vec<String> =
        limits.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect();
    if run.results.is_some() && !is_cut_short {
        limits.extend(of_results(&results::compare(recording, &generations, run)));
    }
    limits.extend(of_unread(recording, &generations, run));
    limits.extend(lists::left_by_scripts(recording, state));
    limits
}

fn has_leases(generation: &Generation<'_>, run: &ProgramRun<'_>) -> bool {
    generation.last.iter().flat_map(|last| &last.groups).any(|(name, group)| {
        let end = run.ends.get(&(generation.stream.to_owned(), name.clone()));
        let mut open = group.pending.iter().filter(|pending| Some(&pending.id) <= end);
        generation.automation.redelivers(name) && !open.all(consumers::is_given_up)
    })
}

fn of_results(all: &[results::Comparison<'_>]) -> Vec<String> {
    if all.is_empty() {
        return vec!["the results, because no group finished a job in time".to_owned()];
    }
    let has_results = all.iter().any(|it| !it.found.is_empty());
    let other_stages = all.iter().filter(|it| has_results && it.found.is_empty());
    let mut limits: Vec<_> = other_stages
        .map(|it| format!("the results for {}, because none of its jobs has one", it.stream))
        .collect();
    let is_shared = |one: usize| {
        all[one].has_repeats || all[..one].iter().any(|other| !other.found.is_disjoint(&all[one].found))
    };
    if (0..all.len()).any(is_shared) {
        limits.push(
            "which job a result is for, because several have the same value; entry ids would differ"
                .to_owned(),
        );
    }
    limits
}

/// A mistyped name, or a group that starts at `$`, leaves no open job behind.
fn of_unread(recording: &Recording, generations: &[Generation<'_>], run: &ProgramRun<'_>) -> Vec<String> {
    let mut unread = Vec::new();
    let mut late = Vec::new();
    for Generation { stream, records, .. } in
        generations.iter().filter(|it| Some(&*recording.key_name(it.stream)) != run.results)
    {
        let Some(first) = records.iter().position(|record| record.is_acknowledged_write()) else { continue };
        let is_read = |record: &&Record| {
            record.exchange.origin == Origin::Program
                && (record.entries_delivered() > 0 || record.operation.group().is_some())
        };
        let starts_late = |record: &&Record| {
            matches!(record.operation, Operation::XgroupCreate { cursor: Cursor::Newest, .. })
                && record.reply().is_some()
        };
        if !records.iter().any(is_read) {
            unread.push(*stream);
        }
        if records[first..].iter().any(starts_late) {
            late.push(*stream);
        }
    }
    let describe = |(streams, what, why): (Vec<&str>, _, _)| {
        let others = if streams.len() > 3 { " and others" } else { "" };
        (!streams.is_empty())
            .then(|| format!("{what} of {}{others}, {why}", streams[..streams.len().min(3)].join(", ")))
    };
    let cases = [
        (unread, "the entries", "which no consumer has read"),
        (late, "the first entries", "because a group was created at $ after them"),
    ];
    cases.into_iter().filter_map(describe).collect()
}
