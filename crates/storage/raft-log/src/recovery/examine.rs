//! Finds the shards affected by damage in a log that is in use, as the next recovery would.

use std::sync::Arc;

use super::Replay;
use crate::error::{Corruption, StorageError};
use crate::segment::Segment;

/// Returns the corruption of every shard that lost records in segment `from` or later. `segments` starts with that
/// one and contains each segment's synced bytes. Every shard's state must have been written again after the damage.
pub(crate) fn affected_shards(
    from: u64,
    segments: impl Iterator<Item = Result<(Arc<Segment>, Vec<u8>), StorageError>>,
) -> Result<Vec<Corruption>, StorageError> {
    let mut replay = Replay::new(Some(from));
    for segment in segments {
        let (segment, bytes) = segment?;
        replay.scan(&segment, &bytes);
    }
    replay.end();
    Ok(replay.shards.into_values().filter_map(|shard| shard.index.corruption).collect())
}
