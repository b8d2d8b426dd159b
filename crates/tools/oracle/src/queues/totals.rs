//! `delivered_at_least_once` under a policy, `losses_counted` and `account_exact`: in the end, every entry is accounted for in every group.

use std::collections::BTreeSet;

use rivermark_types::EntryId;

use super::evidence::GroupEvidence;
use super::queue::{FinalGroup, NackMode, Request};
use crate::violation::{Invariant, Violation};

pub fn check(group: &GroupEvidence<'_>) -> Vec<Violation> {
    let (Some(queue), Some(last)) = (&group.stream.queue.last, group.last()) else { return Vec::new() };
    let mut found = Vec::new();
    let mut report = |what: String| found.push(group.violation(Invariant::DeliveredAtLeastOnce, &[], &what));
    for id in &last.pending {
        let mut nacks = group.entries.get(id).into_iter().flat_map(|entry| &entry.nacks);
        if group.policy.dead_letter.is_some() || !nacks.any(|nack| nack.is_nack(NackMode::Fatal)) {
            report(format!("{id} is pending, and did not come back"));
        }
    }
    let present: BTreeSet<EntryId> = queue.entries.iter().map(|entry| entry.id).collect();
    let kept: BTreeSet<&EntryId> =
        last.letters.iter().map(|letter| &letter.id).chain(&last.pending).collect();
    let letters: BTreeSet<&str> = last.letters.iter().map(|letter| &*letter.payload).collect();
    let is_settled = |id: &EntryId| {
        kept.contains(id)
            || group.entries.get(id).is_some_and(|entry| !entry.acks.is_empty())
            || (group.may_lose(*id) && !present.contains(id))
    };
    // By payload, because at version 8 REDRIVE may add an entry again under a new id.
    for (payload, ids) in &group.stream.ids {
        if !ids.iter().any(is_settled) && !letters.contains(payload) && !group.filters_out(payload) {
            report(format!("{payload:?} with the ids {ids:?} was neither acked nor given up"));
        }
    }
    found.extend(
        miscount(group, last, queue.added).map(|what| group.violation(Invariant::LossesCounted, &[], &what)),
    );
    found.extend(
        wrong_account(group, last, queue.added)
            .map(|what| group.violation(Invariant::AccountExact, &[], &what)),
    );
    found
}

/// Describes what is wrong with a group's account, if anything. Each number is exact unless replies were lost, or a cancellation
/// may have come too late.
fn wrong_account(group: &GroupEvidence<'_>, last: &FinalGroup, added: u64) -> Option<String> {
    let account = last.account?;
    let stream = group.stream;
    let acks = group.calls.iter().filter(|call| matches!(call.request, Request::Ack { .. }));
    let acked =
        acks.map(|ack| ack.affected()).fold((0, 0), |sums, (least, most)| (sums.0 + least, sums.1 + most));
    let offered = added + last.dead_lettered.saturating_sub(last.letters.len() as u64);
    let open = last.pending.len() as u64;
    let lost_max = if !stream.trims_unfinished() {
        0
    } else if group.keeps_trimmed() {
        last.missed
    } else {
        last.missed + last.lost
    };
    let unwanted = |payload: &&&str| group.filters_out(payload);
    let present = stream.queue.last.iter().flat_map(|last| &last.entries);
    let filtered = (
        present.filter(|entry| group.filters_out(&entry.payload)).count() as u64,
        stream.adds.keys().filter(unwanted).count() as u64,
    );
    let bounds = [
        ("offered", account.offered, (offered, offered)),
        ("acknowledged", account.acknowledged, acked),
        ("dead-lettered", account.dead_lettered, (last.dead_lettered, last.dead_lettered)),
        ("discarded", account.discarded, (0, stream.deletes.len() as u64)),
        ("lost", account.lost, (0, lost_max)),
        ("filtered", account.filtered, filtered),
    ];
    if !account.is_balanced() || account.open != open {
        return Some(format!("{account:?} does not balance with {open} open entries"));
    }
    bounds.into_iter().find_map(|(name, number, (least, most))| {
        (!(least..=most).contains(&number))
            .then(|| format!("{name} must be {least} to {most} in {account:?}"))
    })
}

/// Describes what is wrong with a group's counts, if anything. The counts are exact unless replies were lost.
fn miscount(group: &GroupEvidence<'_>, last: &FinalGroup, added: u64) -> Option<String> {
    let FinalGroup { lost, missed, dead_lettered, .. } = *last;
    let stream = group.stream;
    let added = added.saturating_sub(last.account.map_or(0, |account| account.filtered));
    if !stream.trims_unfinished() && lost + missed > stream.deletes.len() as u64 {
        return Some(format!(
            "lost is {lost} and missed is {missed}, but only {} entries were deleted",
            stream.deletes.len()
        ));
    }
    let seen = group.entries.values().filter(|entry| !entry.assignments.is_empty()).count() as u64;
    let mut unseen = 0;
    let mut acked_least = 0;
    let mut acked_most = 0;
    let mut redriven = 0;
    for call in &group.calls {
        let (least, most) = call.affected();
        match call.request {
            Request::Take { count, .. } if call.reply.is_none() => unseen += count as u64,
            Request::Ack { .. } => {
                acked_least += least;
                acked_most += most;
            }
            Request::Redrive { .. } => redriven += most,
            _ => {}
        }
    }
    // A queued entry that is removed ends without a delivery.
    if group.policy.is_ordered {
        unseen += lost + last.letters.iter().filter(|letter| letter.reason == "trimmed").count() as u64;
    }
    if !(missed + seen..=missed + seen + unseen).contains(&added) {
        return Some(format!(
            "missed is {missed}, but {seen} to {} of {added} entries were delivered",
            seen + unseen
        ));
    }
    let others = missed + lost + dead_lettered + last.pending.len() as u64;
    // An entry that is redriven is finished twice.
    (others + acked_most < added || others + acked_least > added + redriven).then(|| {
        format!(
            "lost is {lost}, but of {added} entries {missed} were missed, {acked_least} to {acked_most} acked, {dead_lettered} \
             given up, and {} are pending",
            last.pending.len()
        )
    })
}
