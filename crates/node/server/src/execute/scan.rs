//! Commands that visit one shard after another: SCAN and RANDOMKEY.
//!
//! Each shard answers from a consistent state of its own, but together the answers do not show all keys at one instant. The
//! SCAN cursor is a position in the order of all keys. That order sorts by slot first, so the cursor stays valid when
//! slots move.

use rivermark_commands::outcome::KeyType;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_cluster::Topology;
use rivermark_commands::query::Scan;
use rivermark_commands::{Outcome, Query};
use rivermark_protocol::Frame;
use rivermark_protocol::commands::parsed::{KeyspaceScan, ScanRequest};
use rivermark_shards::Unavailable;
use rivermark_types::{DatabaseIndex, KeyPosition, SLOT_COUNT, ShardId, Slot, StreamKey};

use crate::cluster::reply::Answer;
use crate::cluster::shards::Shards;

/// How many keys RANDOMKEY reads in one step. It takes the first of its database.
const OMITTED_BITS: u32 = KeyPosition::BITS_OMITTED_IN_CURSOR;
const RANDOM_KEY_SCAN_COUNT: u64 = 100;

pub async fn execute(shards: &Shards, command: KeyspaceScan) -> Answer {
    match command {
        KeyspaceScan::Scan(request) => scan(shards, request).await.unwrap_or_else(Answer::from),
        KeyspaceScan::RandomKey(database) => random(shards, database).await.unwrap_or_else(Answer::from),
    }
}

fn names(keys: impl IntoIterator<Item = StreamKey>) -> Frame {
    Frame::Array(keys.into_iter().map(|key| Frame::Bulk(key.name().clone())).collect())
}

/// Fills a page from the shard of the cursor's slot, and from the shards after it while the page has fewer than
/// COUNT keys. Thus fewer than COUNT keys fit on one page, as with a single Redis.
async fn scan(shards: &Shards, request: ScanRequest) -> Result<Answer, Unavailable> {
    if request.key_type == Some(KeyType::None) {
        return Ok(scan_page(None, Vec::new()));
    }
    let cursor = request.cursor.get();
    let start = if cursor.leading_zeros() >= OMITTED_BITS { cursor << OMITTED_BITS } else { cursor };
    let mut at = KeyPosition::new(start);
    let mut keys = Vec::new();
    loop {
        let Some((outcome, shard_end)) = read_page(shards, &request, at).await? else {
            return Ok(scan_page(None, keys));
        };
        let Outcome::ScanPage(page) = outcome else { return Ok(Answer::Outcome(outcome)) };
        // A shard may own several ranges of slots. Its keys beyond this range come when the cursor reaches theirs.
        let inside = |position: KeyPosition| shard_end.is_none_or(|end| position < end);
        keys.extend(page.keys.into_iter().filter(|key| inside(key.position())));
        match (page.next.filter(|next| inside(*next)), shard_end) {
            (None, Some(end)) if (keys.len() as u64) < request.count => at = end,
            (None, end) => return Ok(scan_page(end, keys)),
            // The cursor must advance.
            (Some(next), _) if next.get() >> OMITTED_BITS == start >> OMITTED_BITS => at = next,
            (next, _) => return Ok(scan_page(next, keys)),
        }
    }
}

/// Asks the shard of [`scan_part`], and returns its outcome with the end of its range.
async fn read_page(
    shards: &Shards,
    request: &ScanRequest,
    at: KeyPosition,
) -> Result<Option<(Outcome, Option<KeyPosition>)>, Unavailable> {
    let attempt = move |topology: Arc<Topology>| async move {
        let Some(((shard, query), end)) = scan_part(&topology, request, at) else { return Ok(None) };
        shards.query_shard(&topology, shard, query).await.map(|outcome| Some((outcome, end)))
    };
    shards.with_replanning(attempt, |result| Some(&result.as_ref().ok()?.as_ref()?.0)).await
}

/// Returns the query for the shard at the cursor, and the end of its range of slots. The end is `None` after the last slot.
fn scan_part(
    topology: &Topology,
    request: &ScanRequest,
    at: KeyPosition,
) -> Option<((ShardId, Query), Option<KeyPosition>)> {
    let first = at.slot();
    let shard = topology.shard_of(first)?;
    let end = (first.get()..SLOT_COUNT)
        .filter_map(Slot::new)
        .find(|slot| topology.shard_of(*slot) != Some(shard))
        .map(KeyPosition::of_slot);
    let scan = Scan {
        database: request.database,
        from: at,
        count: request.count,
        key_type: request.key_type,
        pattern: request.pattern.clone(),
    };
    Some(((shard, Query::Scan(scan)), end))
}

fn scan_page(next: Option<KeyPosition>, mut keys: Vec<StreamKey>) -> Answer {
    let cursor = next.map(|next| next.get() >> OMITTED_BITS);
    // The next page has the others.
    keys.retain(|key| cursor.is_none_or(|cursor| key.position().get() >> OMITTED_BITS < cursor));
    Frame::Array(vec![Frame::text(cursor.unwrap_or(0).to_string()), names(keys)]).into()
}

/// Takes the first key at or after a random position, so that every shard with keys has a chance.
async fn random(shards: &Shards, database: DatabaseIndex) -> Result<Answer, Unavailable> {
    let start = KeyPosition::new(rand::random());
    for from in [start, KeyPosition::START] {
        let mut at = Some(from);
        while let Some(position) = at {
            let request = ScanRequest {
                database,
                cursor: position,
                count: RANDOM_KEY_SCAN_COUNT,
                pattern: None,
                key_type: None,
            };
            let Some((outcome, end)) = read_page(shards, &request, position).await? else { break };
            let Outcome::ScanPage(page) = outcome else { return Ok(Answer::Outcome(outcome)) };
            if let Some(key) = page.keys.first() {
                return Ok(Frame::Bulk(Bytes::clone(key.name())).into());
            }
            at = page.next.filter(|next| end.is_none_or(|end| *next < end)).or(end);
        }
    }
    Ok(Frame::Null.into())
}
