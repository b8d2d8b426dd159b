//! Drops what [`crate::erasure::remains`] has found. Clients see no difference.

use rivermark_commands::command::Erase;
use rivermark_commands::{BlobResult, Outcome};
use rivermark_types::versions;

use super::Change;
use super::version::raise_version;

pub(super) fn apply(change: &mut Change<'_>, found: &Erase) -> BlobResult<Outcome> {
    raise_version(change, versions::ACCOUNTS)?;
    for (key, id) in &found.blocks {
        if let Some(mut stream) = change.keyspace.get_mut(key) {
            stream.entries.zero_deleted(*id, change.context)?;
        }
    }
    for id in &found.receipts {
        change.cross_shard.receipts.remove(id);
    }
    change.forgotten.extend(&found.sessions);
    Ok(Outcome::Done)
}
