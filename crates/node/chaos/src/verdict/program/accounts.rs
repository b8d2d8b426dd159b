//! What the cluster's own accounts say about the program's jobs.

use rivermark_commands::outcome::Account;
use rivermark_output::human::count;

use super::{EXAMPLES_MAX, Finding, FindingKind};
use crate::recording::Recording;
use crate::verdict::coverage::Generation;
use crate::verdict::final_state::FinalState;
use crate::verdict::fixes;

const NOTES_MAX: usize = 20;

/// There is no finding if others have `reported` as many entries of the stream by their ids.
pub fn lost(
    recording: &Recording,
    generation: &Generation<'_>,
    state: &FinalState,
    reported: u64,
) -> Option<Finding> {
    let stream = generation.stream;
    let accounts = generation
        .last?
        .groups
        .keys()
        .filter_map(|group| state.accounts.get_key_value(&(stream.to_owned(), group.clone())));
    let losing: Vec<_> = accounts.filter(|(_, account)| account.lost > 0).collect();
    let by_retention = state.lost.get(stream).copied().unwrap_or(0);
    let lost = by_retention.max(losing.iter().map(|(_, account)| account.lost).sum());
    let retention = (by_retention > 0).then(|| format!("retention removed {}", count(by_retention)));
    (lost > reported).then(|| Finding {
        kind: FindingKind::Lost,
        count: lost as usize,
        summary: format!(
            "{} removed from {stream} unfinished",
            count(lost) + if lost == 1 { " job was" } else { " jobs were" }
        ),
        examples: retention.into_iter().chain(losing.into_iter().map(describe)).take(EXAMPLES_MAX).collect(),
        fix: fixes::keep_jobs(&recording.key_name(stream)),
        times_ns: Vec::new(),
    })
}

pub fn dead_letters(state: &FinalState, max: Option<u64>) -> impl Iterator<Item = Finding> {
    state.accounts.iter().filter_map(move |account @ ((stream, group), it)| {
        let reason = match max.filter(|max| it.dead_lettered > *max) {
            Some(max) => format!("more than --max-dead {max}"),
            None if it.dead_lettered > 0 && it.acknowledged == 0 => "and acknowledged none".to_owned(),
            None => return None,
        };
        Some(Finding {
            kind: FindingKind::DeadLettered,
            count: it.dead_lettered as usize,
            summary: format!(
                "Group {group} of {stream} gave up {} of its jobs, {reason}",
                count(it.dead_lettered)
            ),
            examples: vec![describe(account)],
            fix: fixes::avoid_dead_letters(),
            times_ns: Vec::new(),
        })
    })
}

/// The accounts in which a job has ended without an acknowledgement.
pub fn account_notes(state: &FinalState) -> impl Iterator<Item = String> {
    let notable = state.accounts.iter().filter(|(_, it)| [it.dead_lettered, it.discarded, it.lost] != [0; 3]);
    notable.take(NOTES_MAX).map(|account| format!("The account of {}.", describe(account)))
}

fn describe(((stream, group), it): (&(String, String), &Account)) -> String {
    let parts = [
        (it.acknowledged, "acknowledged"),
        (it.open, "open"),
        (it.dead_lettered, "dead-lettered"),
        (it.discarded, "discarded"),
        (it.lost, "lost"),
    ];
    let parts = parts.into_iter().chain((it.filtered > 0).then_some((it.filtered, "filtered")));
    let parts: Vec<_> = parts.map(|(number, name)| format!("{} {name}", count(number))).collect();
    format!("group {group} of {stream}: {} offered = {}", count(it.offered), parts.join(" + "))
}
