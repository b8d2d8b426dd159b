//! Records the cluster's version in a shard.

use rivermark_commands::{BlobResult, Outcome};
use rivermark_types::{BlobId, versions};

use super::Change;
use crate::stream::Stream;

/// Until history begins, the ids of blobs and the boundaries of sections depend on when a replica has last restored a
/// snapshot. So all replicas assign them again at this entry, and agree from then on.
pub(super) fn raise_version(change: &mut Change<'_>, version: u32) -> BlobResult<Outcome> {
    let had_history = change.version.has_history();
    if version >= versions::QUEUES && change.version() < versions::QUEUES {
        change.keyspace.change_where(
            None,
            usize::MAX,
            |stream| !stream.groups.is_empty(),
            Stream::begin_counting,
        );
    }
    change.version.raise(version);
    let mut result = Ok(Outcome::Done);
    if change.version.has_history() && !had_history {
        let context = change.context;
        context.last_id.set(BlobId::default());
        let mut renumber = |stream: &mut Stream| {
            if let Err(missing) = stream.entries.renumber(context) {
                result = Err(missing);
            }
        };
        change.keyspace.change_where(None, usize::MAX, |_| true, &mut renumber);
        change.cross_shard.change_blobs(|_| true, &mut renumber);
    }
    result
}
