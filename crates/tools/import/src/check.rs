//! Compares both sides. It reads everything again, and relies on no state from the copy phase.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use rand::RngExt;
use rivermark_types::EntryId;

use crate::arguments::Depth;
use crate::entries::{Mismatch, Pages};
use crate::fault::Result;
use crate::groups::Groups;
use crate::job::Job;
use crate::model::{ApproxTime, Key, Stream};
use crate::paging::Order;
use crate::progress::Counts;
use crate::report::{Findings, Report};
use crate::{plan, queues, read};

/// A sample has runs of entries from both ends of a stream and from this many random positions.
const SAMPLE_POSITIONS: usize = 10;
const SAMPLE_RUN: usize = 10;

/// Checks these streams and replaces their results in the report.
pub(crate) async fn streams(job: &Job<'_>, keys: &BTreeSet<Key>, report: &mut Report) -> anyhow::Result<()> {
    job.progress.begin("Checking", Counts { streams: keys.len() as u64, ..Counts::default() }, 0);
    let depth = report.depth;
    for (key, found) in job.each(keys, async |key| stream(job, key, depth).await).await? {
        report.streams.remove(key);
        report.failed.remove(key);
        match found {
            Ok(found) => report.streams.extend(found.map(|found| (key.clone(), found))),
            Err(reason) => drop(report.failed.insert(key.clone(), reason)),
        }
    }
    Ok(())
}

/// `None` if the stream no longer exists at the source.
async fn stream(job: &Job<'_>, key: &Key, depth: Depth) -> Result<Option<Findings>> {
    let source = job.source_stream(key).await?;
    let Some(source) = source else { return Ok(None) };
    let mut found = Findings::of(&source);
    let Some(mut target) = read::stream(&job.target, key).await? else {
        return Ok(Some(Findings { difference: Some("it is missing at the target".to_owned()), ..found }));
    };
    target.summary.policies = Box::pin(read::policies(&job.target, key, &target.summary)).await?;
    found.entries = target.summary.length;
    found.max_deleted =
        source.summary.deleted_beyond_last_id().filter(|_| target.summary.deleted_beyond_last_id().is_none());
    found.difference = difference(&source, &target);
    if found.difference.is_none() {
        for group in (Groups { job, key, source: &source.summary, target: &target.summary }).compare().await?
        {
            found.orphans += group.orphans;
            found.difference = found.difference.or(group.difference);
        }
    }
    if found.difference.is_none() {
        entries(job, key, (&source, &target), depth, &mut found).await?;
    }
    Box::pin(queues::compare(job, key, &source.summary, &target.summary.policies, &mut found)).await?;
    Ok(Some(found))
}

async fn entries(
    job: &Job<'_>,
    key: &Key,
    (source, target): (&Stream, &Stream),
    depth: Depth,
    found: &mut Findings,
) -> Result<()> {
    let pages = |first| Pages::new(job, key, source, first..=source.summary.last_id);
    // Redis cannot count the entries since a given time. Without `--since`, unequal lengths must be explained entry by
    // entry.
    let is_cut_by_since = source.summary.oldest.is_some_and(|oldest| oldest < job.arguments.since);
    let is_plausible = is_cut_by_since || source.summary.length == target.summary.length;
    let is_long = target.summary.length > (SAMPLE_POSITIONS * SAMPLE_RUN) as u64;
    let ends = target.summary.oldest.zip(target.summary.newest);
    if let Some((oldest, newest)) = ends.filter(|_| depth == Depth::Sample && is_plausible && is_long) {
        let inner = (0..SAMPLE_POSITIONS).map(|_| (random_id(oldest, newest), Order::OldestFirst));
        let positions = inner.chain([(EntryId::MIN, Order::OldestFirst), (EntryId::MIN, Order::NewestFirst)]);
        let runs =
            positions.map(async |(first, order)| pages(first).starting_with(SAMPLE_RUN).compare(order).await);
        if try_join_all(runs).await?.iter().flatten().all(|run| *run == Mismatch::default()) {
            return Ok(());
        }
    }
    let mut pages = pages(EntryId::MIN);
    while found.difference.is_none()
        && let Some(page) = pages.compare(Order::OldestFirst).await?
    {
        found.too_large.extend(page.too_large);
        let kinds = [
            (page.missing, "is missing at the target"),
            (page.only_at_target, "exists only at the target"),
            (page.unequal, "has different fields or values at the target"),
        ];
        found.difference =
            kinds.iter().find_map(|(ids, what)| Some(format!("entry {} {what}", ids.first()?)));
        found.has_differing_entries = found.difference.is_some();
    }
    Ok(())
}

fn random_id(oldest: EntryId, newest: EntryId) -> EntryId {
    let between = |low: u64, high: u64| rand::rng().random_range(low..=high.max(low));
    let seq = if oldest.ms == newest.ms { between(oldest.seq, newest.seq) } else { 0 };
    EntryId::new(between(oldest.ms, newest.ms), seq)
}

/// The first difference that is visible without reading entries, consumers or pending entries.
fn difference(source: &Stream, target: &Stream) -> Option<String> {
    let wanted = &source.summary;
    let present = &target.summary;
    let both = |what: &str, source, target| {
        Some(format!("{what} is {source} at the source and {target} at the target"))
    };
    if wanted.last_id != present.last_id {
        return both("the last id", wanted.last_id, present.last_id);
    }
    for name in wanted.groups.keys().chain(present.groups.keys()) {
        match (wanted.groups.get(name), present.groups.get(name)) {
            (None, _) => return Some(format!("group {name} exists only at the target")),
            (_, None) => return Some(format!("group {name} is missing at the target")),
            (Some(group), Some(copy)) if group.cursor != copy.cursor => {
                return both(&format!("the last-delivered-id of group {name}"), group.cursor, copy.cursor);
            }
            (Some(group), Some(copy)) if group.entries_read != copy.entries_read => {
                return Some(format!("entries-read of group {name} differs"));
            }
            _ => {}
        }
    }
    let properties = [
        (plan::counters_agree(wanted, present), "entries-added or max-deleted-entry-id differs"),
        (
            wanted.idempotence.zip(present.idempotence).is_none_or(|(a, b)| a == b),
            "the XCFGSET settings differ",
        ),
        (ApproxTime::agree(source.deadline, target.deadline), "the TTL differs"),
    ];
    properties.into_iter().find(|(agrees, _)| !agrees).map(|(_, what)| what.to_owned())
}
