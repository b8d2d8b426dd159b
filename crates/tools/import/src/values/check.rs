//! Reads values without writing: the check, and the dry run.

use std::collections::BTreeSet;

use super::contents::Found;
use super::findings::ValueFindings;
use super::plan::{self, Circumstances, Step};
use super::read::Side;
use crate::discover;
use crate::fault::Result;
use crate::job::Job;
use crate::model::{Key, local_ms};
use crate::progress::counted;
use crate::report::{STRANDED, abbreviate, print};

enum Comparison {
    Equal,
    Different(&'static str),
    /// The source has no such key.
    Missing,
    /// The source has another type, or a value that is about to expire.
    Skipped,
}

async fn compare(job: &Job<'_>, key: &Key) -> Result<Comparison> {
    let (source, _permit) = Side::source(job).load(key).await?;
    let source = match source {
        Found::Nothing => return Ok(Comparison::Missing),
        Found::OtherType => return Ok(Comparison::Skipped),
        Found::Value(source) => source,
    };
    Ok(match Side::target(job).load(key).await?.0 {
        Found::Nothing if source.may_have_expired(local_ms()) => Comparison::Skipped,
        Found::Nothing => Comparison::Different("it is missing at the target"),
        Found::OtherType => Comparison::Different("the key holds a different type at the target"),
        Found::Value(target) => source.difference(&target).map_or(Comparison::Equal, Comparison::Different),
    })
}

/// Checks values that are not yet counted as equal. Returns the keys that the source does not have.
pub(super) async fn values(
    job: &Job<'_>,
    keys: &BTreeSet<Key>,
    found: &mut ValueFindings,
) -> anyhow::Result<BTreeSet<Key>> {
    let mut missing = BTreeSet::new();
    job.progress.begin_values("Checking", keys.len());
    for (key, result) in job.each(keys, async |key| compare(job, key).await).await? {
        found.differences.remove(key);
        match result {
            Ok(Comparison::Equal) => found.count += 1,
            Ok(Comparison::Different(what)) => drop(found.differences.insert(key.clone(), what)),
            Ok(Comparison::Missing) => drop(missing.insert(key.clone())),
            Ok(Comparison::Skipped) => drop(found.skipped.insert(key.clone())),
            Err(reason) => drop(found.failed.insert(key.clone(), reason)),
        }
    }
    Ok(missing)
}

/// Checks the `unchecked` ones among the keys that the source has `listed`, and accounts for those that only one side lists.
pub(super) async fn complete(
    job: &Job<'_>,
    (listed, unchecked): (&BTreeSet<Key>, &BTreeSet<Key>),
    found: &mut ValueFindings,
) -> anyhow::Result<()> {
    let missing = values(job, unchecked, found).await?;
    if !missing.is_empty() {
        // The others have expired or were deleted since they were listed.
        let still_listed = job.with_retries(async || discover::values(job).await).await?;
        found
            .failed
            .extend(missing.intersection(&still_listed).map(|key| (key.clone(), STRANDED.to_owned())));
    }
    found.only_at_target = job.with_retries(async || discover::values_of_target(job).await).await?;
    found.only_at_target.retain(|key| !listed.contains(key) && !found.left_alone.contains_key(key));
    if !found.only_at_target.is_empty() {
        found.queues_only_at_target =
            job.with_retries(async || discover::queues_of_target(job).await).await?;
        found.queues_only_at_target.retain(|key| found.only_at_target.contains(key));
    }
    Ok(())
}

/// `--check`. A scan can miss a key that migrates meanwhile, so another one adds to the `known` values.
pub(crate) async fn all(job: &Job<'_>, mut known: BTreeSet<Key>) -> anyhow::Result<ValueFindings> {
    let mut found = ValueFindings::default();
    if job.copies_values() {
        known.append(&mut job.with_retries(async || discover::values(job).await).await?);
        complete(job, (&known, &known), &mut found).await?;
    }
    Ok(found)
}

/// `--dry-run`. Also returns the bytes that would be copied.
pub(crate) async fn forecast(
    job: &Job<'_>,
    keys: &BTreeSet<Key>,
    has_switched: bool,
) -> anyhow::Result<(ValueFindings, usize)> {
    let now = Circumstances { may_replace: job.arguments.replace, has_switched, ..Circumstances::default() };
    let forecast = async |key: &Key| {
        let (source, _permit) = Side::source(job).load(key).await?;
        let Some(source) = source.value() else { return Ok(None) };
        let target = match job.target_error {
            None => Side::target(job).load(key).await?.0,
            Some(_) => Found::Nothing,
        };
        Ok(Some((plan::step(Some(source), &target, None, now), source.bytes)))
    };
    let mut found = ValueFindings::default();
    let mut bytes = 0;
    let mut replaced = BTreeSet::new();
    if job.copies_values() && job.target_error.is_none() {
        complete(job, (keys, &BTreeSet::new()), &mut found).await?;
    }
    job.progress.begin_values("Reading", keys.len());
    for (key, result) in job.each(keys, forecast).await? {
        match result {
            Ok(None) => {}
            Ok(Some((Step::LeaveAlone(conflict), ..))) => {
                drop(found.left_alone.insert(key.clone(), conflict))
            }
            Ok(Some((step, size))) => {
                found.count += 1;
                bytes += size;
                if step == Step::Replace {
                    replaced.insert(key.clone());
                }
            }
            Err(reason) => drop(found.failed.insert(key.clone(), reason)),
        }
    }
    if !replaced.is_empty() {
        let count = counted(replaced.len() as u64, "value");
        print(&format!("Would replace {count}: {}.", abbreviate(&replaced)));
    }
    Ok((found, bytes))
}
