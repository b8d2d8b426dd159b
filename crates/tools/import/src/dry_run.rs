//! `--dry-run` reads what an import would read, and writes nothing.

use std::collections::BTreeMap;

use rivermark_output::human;
use rivermark_output::result::{self, json};
use rivermark_types::EntryId;

use crate::arguments::Depth;
use crate::entries::{Pages, total_bytes};
use crate::fault::Result;
use crate::job::Job;
use crate::model::{Key, Stream};
use crate::plan::Conflict;
use crate::progress::Counts;
use crate::report::{Findings, Report, Verdict, print, print_list};
use crate::switch::functions;
use crate::{discover, mirror, queues, read, values};

struct Forecast {
    found: Findings,
    bytes: usize,
    conflict: Option<Conflict>,
}

pub(crate) async fn run(job: &Job<'_>) -> anyhow::Result<Verdict> {
    let inventory = discover::inventory(job).await?;
    job.progress.begin("Reading", Counts { streams: inventory.streams.len() as u64, ..Counts::default() }, 0);
    let mut report = Report::of(&inventory, Depth::Full);
    let mut bytes = 0;
    for (key, forecast) in job.each(&inventory.streams, async |key| forecast(job, key).await).await? {
        let forecast = match forecast {
            Ok(Some(forecast)) => forecast,
            Ok(None) => continue,
            Err(reason) => {
                report.failed.insert(key.clone(), reason);
                continue;
            }
        };
        if let Some(conflict) = forecast.conflict {
            if !(job.arguments.replace && conflict.is_replaceable()) {
                report.left_alone.insert(key.clone(), conflict);
                continue;
            }
            print(&format!("Would replace {key}: {conflict}."));
        }
        bytes += forecast.bytes;
        report.streams.insert(key.clone(), forecast.found);
    }
    let has_switched = report.left_alone.values().any(Conflict::shows_switch);
    let (found, value_bytes) = values::check::forecast(job, &inventory.values, has_switched).await?;
    report.values = found;
    bytes += value_bytes;
    if job.arguments.prune {
        if has_switched {
            print("--prune would be refused, because streams at the target are ahead of the source's.");
        }
        report.values.queues_only_at_target.clear();
        let mut keys = std::mem::take(&mut report.values.only_at_target);
        keys.retain(|key| !inventory.streams.contains(key));
        result::record(json!({ "would_prune": keys.len() }));
        print_list("Would save and delete at the target:", keys.iter().map(Key::to_string));
    }
    queues::report_defaults(job, &mut report).await?;
    functions::compare(job, &mut report).await?;
    let gaps = report.gaps(job.arguments);
    report.print_lists(&gaps);
    let is_complete = gaps.conclude(print).is_ok();
    if let Some(error) = &job.target_error {
        print(&format!("The target could not be checked: {error:#}."));
    }
    print(&format!("Would copy {} ({}). Nothing was written.", report.totals(), human::bytes(bytes as u64)));
    report.warn_of_queues();
    Ok(if is_complete { Verdict::Equal } else { Verdict::Different })
}

async fn forecast(job: &Job<'_>, key: &Key) -> Result<Option<Forecast>> {
    let Some(source) = job.source_stream(key).await? else { return Ok(None) };
    let mut found = Findings::of(&source);
    let mut bytes = 0;
    let mut orphans = pending_counts(job, key, &source).await?;
    let mut pages = Pages::new(job, key, &source, EntryId::MIN..=source.summary.last_id);
    while let Some((mut page, _permit)) = pages.read().await? {
        found.too_large.extend(page.extract_if(.., |entry| entry.may_be_too_large()).map(|entry| entry.id));
        found.entries += page.len() as u64;
        bytes += total_bytes(&page);
        for entry in page {
            orphans.remove(&entry.id);
        }
    }
    found.orphans = orphans.range(..=source.summary.last_id).map(|(_, groups)| groups).sum();
    Box::pin(queues::forecast(job, key, &source.summary, &mut found)).await?;
    let mut conflict = None;
    if job.target_error.is_none()
        && let Some(target) = read::stream(&job.target, key).await?
    {
        conflict = mirror::check_existing_copy(job, key, &source.summary, &target.summary).await?;
    }
    Ok(Some(Forecast { found, bytes, conflict }))
}

/// For each pending entry, how many groups lose it unless it is copied with the stream.
async fn pending_counts(job: &Job<'_>, key: &Key, source: &Stream) -> Result<BTreeMap<EntryId, u64>> {
    let mut counts = BTreeMap::new();
    for (name, group) in source.summary.groups.iter().filter(|(_, group)| group.pending > 0) {
        let _permit = job.reserve_for_group(group.pending).await;
        let are_copied = Box::pin(queues::copies_jobs(job, key, &source.summary, name)).await?;
        let ids = job.source.group_details(key, name, group).await?.pending.into_keys();
        for id in ids.filter(|id| !are_copied || *id < job.arguments.since) {
            *counts.entry(id).or_default() += 1;
        }
    }
    Ok(counts)
}
