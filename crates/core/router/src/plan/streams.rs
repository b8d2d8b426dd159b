//! Joins the streams that several shards have read.

use rivermark_commands::allowance::{Allowance, delivery_bytes, stream_head_bytes};
use rivermark_commands::command::ReadBudget;
use rivermark_commands::fields::{Entries, EntriesBuilder};
use rivermark_commands::outcome::{Outcome, StreamClaims, StreamEntries, StreamsRead};

/// `positions` has, for each share, the positions of its streams in the request. Entries beyond the budget are
/// cut off. That is safe because only reads that change nothing come here with a budget; XREADGROUP uses
/// `GroupReadSequence` for that.
pub(super) fn join_streams(
    outcomes: Vec<Outcome>,
    positions: &[Vec<u32>],
    budget: &ReadBudget,
) -> Result<Outcome, Outcome> {
    let stream_count = positions.iter().map(Vec::len).sum();
    let mut all = Vec::new();
    let mut resolved = Vec::new();
    for (outcome, positions) in outcomes.into_iter().zip(positions) {
        let share = match outcome {
            Outcome::StreamsClaimed(claims) => claims,
            Outcome::Streams(share) => {
                // XREADGROUP does not resolve ids.
                if !share.resolved.is_empty() {
                    resolved.resize(stream_count, Default::default());
                    scatter(&mut resolved, share.resolved, positions);
                }
                unclaimed(share.streams)
            }
            unexpected => return Err(unexpected),
        };
        for mut claims in share {
            let stream = &mut claims.read;
            let position = usize::try_from(stream.index).ok().and_then(|index| positions.get(index));
            stream.index = position.copied().unwrap_or(stream.index);
            all.push(claims);
        }
    }
    all.sort_by_key(|claims| claims.read.index);
    if *budget != ReadBudget::UNLIMITED {
        truncate_to_budget(&mut all, budget);
    }
    Ok(joined(all, resolved))
}

/// Builds the outcome that a single machine would give.
pub(crate) fn joined(claims: Vec<StreamClaims>, resolved: Vec<rivermark_types::EntryId>) -> Outcome {
    if claims.iter().any(|claims| !claims.deliveries.is_empty()) {
        return Outcome::StreamsClaimed(claims);
    }
    Outcome::Streams(StreamsRead {
        streams: claims.into_iter().map(|claims| claims.read).collect(),
        resolved,
    })
}

/// Converts streams read without CLAIM to the form used with CLAIM.
pub(crate) fn unclaimed(streams: Vec<StreamEntries>) -> Vec<StreamClaims> {
    streams.into_iter().map(|read| StreamClaims { read, deliveries: Vec::new() }).collect()
}

fn truncate_to_budget(all: &mut Vec<StreamClaims>, budget: &ReadBudget) {
    let mut allowance = Allowance::new(budget);
    all.retain_mut(|claims| {
        let stream = &mut claims.read;
        let mut head = stream_head_bytes(&stream.key);
        let fits = |entry: &rivermark_commands::fields::EntryRef<'_>| {
            allowance.take(entry, std::mem::take(&mut head))
        };
        let kept = stream.entries.iter().take_while(fits).count();
        if kept < stream.entries.len() {
            stream.entries = first_of(&stream.entries, kept);
        }
        kept > 0
    });
}

fn first_of(entries: &Entries, count: usize) -> Entries {
    let mut out = EntriesBuilder::default();
    for entry in entries.iter().take(count) {
        match entry.fields {
            None => out.deleted(entry.id),
            Some(fields) => {
                out.begin(entry.id, fields.size_hint().0 as u32);
                for (field, value) in fields {
                    out.pair(field, value);
                }
            }
        }
    }
    out.finish()
}

/// Deducts the entries that a shard delivered from an allowance.
pub(super) fn spend(allowance: &mut Allowance, share: &[StreamClaims]) {
    for claims in share {
        let mut head = stream_head_bytes(&claims.read.key);
        for (position, entry) in claims.read.entries.iter().enumerate() {
            let delivery = claims.deliveries.get(position);
            let claim = delivery.map_or(0, |one| delivery_bytes(one.idle_ms, one.delivery_count));
            allowance.take(&entry, std::mem::take(&mut head) + claim);
        }
    }
}

pub(super) fn scatter<T>(all: &mut [T], share: Vec<T>, positions: &[u32]) {
    for (item, position) in share.into_iter().zip(positions) {
        all[*position as usize] = item;
    }
}
