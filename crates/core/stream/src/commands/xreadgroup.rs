//! XREADGROUP, which delivers claimable and new entries to a consumer, or returns the entries that it already
//! has pending.

mod attempt;
mod read;

use rivermark_commands::BlobResult;
use rivermark_commands::allowance::Allowance;
use rivermark_commands::command::{
    Acknowledgement, GroupReadFrom, GroupRef, ReadProgress, Slice, XReadGroup,
};
use rivermark_commands::fields::Entries;
use rivermark_commands::outcome::{Outcome, Rejection, StreamClaims, StreamEntries, StreamsRead};
use rivermark_types::limits::SLICE_ENTRIES;
use rivermark_types::{UnixMillis, versions};

use self::read::{FinishedRead, Read};
use super::Change;
use super::queue::dead_letters::make_dead_letter;
use crate::stream::consumer::Created;

pub(super) fn apply(change: &mut Change<'_>, command: &XReadGroup) -> BlobResult<Outcome> {
    read_streams(change, command, ReadProgress::START, u64::MAX)
}

pub(super) fn apply_slice(
    change: &mut Change<'_>,
    command: &XReadGroup,
    progress: ReadProgress,
) -> BlobResult<Outcome> {
    read_streams(change, command, progress, SLICE_ENTRIES)
}

/// Reads every stream of the command, or none if any of them lacks the group or refuses the read. After `quota` entries, the rest is left
/// to a slice.
fn read_streams(
    change: &mut Change<'_>,
    command: &XReadGroup,
    mut progress: ReadProgress,
    mut quota: u64,
) -> BlobResult<Outcome> {
    for (key, _) in &command.streams {
        let stream = change.keyspace.get(key);
        if progress.began.is_none() {
            change.tally.count_lookup(stream.is_some());
        }
        let Some(group) = stream.and_then(|stream| stream.group(&command.group)) else {
            let rejection = Rejection::NoKeyOrGroupToRead(key.detached(), command.group.detached());
            return Ok(Outcome::Rejected(rejection));
        };
        if let Some(refusal) = group.refusal(command.acknowledgement) {
            return Ok(Outcome::Rejected(refusal));
        }
    }
    let mut allowance = Allowance::resume(&command.budget, progress.kept_bytes);
    let mut claims = Vec::new();
    while let Some((_, from)) = command.streams.get(progress.stream as usize)
        && !allowance.is_over()
    {
        let one = read_stream(change, command, progress, quota, &mut allowance)?;
        quota -= one.read.entries.len() as u64;
        // The allowance only has an estimate of this, which is up to twice as much.
        progress.kept_bytes = progress.kept_bytes.saturating_sub(one.read.entries.packed().len() as u64);
        let next = (quota == 0 && !allowance.is_over())
            .then(|| next_slice(command, progress, &one.read.entries, &allowance, change.stamp));
        // A read of the consumer's pending entries always returns the stream, even without entries.
        if !one.read.entries.is_empty() || matches!(from, GroupReadFrom::Pending(_)) {
            claims.push(one);
        }
        if let Some(next) = next {
            return Ok(Outcome::Unfinished { removed: 0, read: claims, next: Box::new(next) });
        }
        progress = ReadProgress { stream: progress.stream + 1, taken: 0, ..progress };
    }
    if claims.iter().any(|claims| !claims.deliveries.is_empty()) {
        return Ok(Outcome::StreamsClaimed(claims));
    }
    let streams = claims.into_iter().map(|claims| claims.read).collect();
    Ok(Outcome::Streams(StreamsRead { streams, resolved: Vec::new() }))
}

fn read_stream(
    change: &mut Change<'_>,
    command: &XReadGroup,
    progress: ReadProgress,
    quota: u64,
    allowance: &mut Allowance,
) -> BlobResult<StreamClaims> {
    let watchers = change.metadata_watchers();
    let version = change.version();
    let (key, from) = &command.streams[progress.stream as usize];
    let mut stream = change.keyspace.get_mut(key).expect("every key was found above");
    let mut read = Read::new(&mut stream, command, progress, quota, allowance, change.stamp);
    let created = read.created;
    match from {
        GroupReadFrom::New => read.deliver(progress.began, change.context.blobs)?,
        GroupReadFrom::Pending(after) => read.read_pending(*after, change.context.blobs)?,
    }
    let FinishedRead { entries, deliveries, redelivered, exhausted, passed, fields } = read.finish();
    if let Some(fields) = fields
        && version >= versions::FIELD_COUNTS
    {
        stream
            .group_mut(&command.group)
            .expect("every group was found above")
            .keep_counts(fields, passed.queued);
    }
    change.tally.redelivered += redelivered;
    if command.acknowledgement == Acknowledgement::Implicit && !entries.is_empty() || passed.filtered > 0 {
        stream.schedule_sweep(change.stamp);
    }
    // Reading pending entries again is no change. It is one in the first release, and replicas must agree.
    let is_change = *from == GroupReadFrom::New || version < versions::BOUNDS;
    if created == Created::Yes || (is_change && !entries.is_empty()) || passed.total() > 0 {
        stream.count_change(watchers);
    }
    drop(stream);
    for id in exhausted {
        make_dead_letter(change, &GroupRef { key: key.clone(), group: command.group.clone() }, id, None)?;
    }
    Ok(StreamClaims {
        read: StreamEntries { index: progress.stream, key: key.detached(), entries },
        deliveries,
    })
}

/// The slice that continues after `entries`, which were read from the stream that `progress` names.
fn next_slice(
    command: &XReadGroup,
    progress: ReadProgress,
    entries: &Entries,
    allowance: &Allowance,
    now: UnixMillis,
) -> Slice {
    let mut read = XReadGroup { budget: allowance.budget(), ..command.clone() };
    if let (_, GroupReadFrom::Pending(after)) = &mut read.streams[progress.stream as usize] {
        *after = entries.iter().last().map_or(*after, |entry| entry.id);
    }
    let progress = ReadProgress {
        taken: progress.taken.saturating_add(entries.len() as u64),
        began: progress.began.or(Some(now)),
        ..progress
    };
    Slice::Read { read, progress }
}
