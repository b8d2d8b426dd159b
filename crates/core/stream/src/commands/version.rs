//! Records the cluster's version in a shard.

use rivermark_commands::{BlobResult, Outcome};
use rivermark_types::{BlobId, StreamKey, versions};

use super::Change;
use crate::stream::Stream;

/// Until history begins, the ids of blobs and the boundaries of sections depend on when a replica has last restored a
/// snapshot. So all replicas assign them again at this entry, and agree from then on.
pub(super) fn raise_version(change: &mut Change<'_>, version: u32) -> BlobResult<Outcome> {
    let had_history = change.version.has_history();
    if version >= versions::QUEUES && change.version() < versions::QUEUES {
        change.keyspace.change_where(|stream| !stream.groups.is_empty(), Stream::begin_counting);
    }
    let begins_accounts = version >= versions::ACCOUNTS && change.version() < versions::ACCOUNTS;
    if begins_accounts {
        open_all_accounts(change);
    }
    if version >= versions::REMOVED_KEYS {
        change.keyspace.removed_keys.get_or_insert_default();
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
        change.keyspace.change_where(|_| true, &mut renumber);
        change.cross_shard.change_blobs(|_| true, &mut renumber);
    }
    if begins_accounts {
        // Earlier versions keep no record of copies.
        change.note_shared_blobs();
        change.context.zeroes_deleted.set(true);
    }
    result
}

pub(super) fn open_all_accounts(change: &mut Change<'_>) {
    let without = change.keyspace.iter().filter(|(_, stream)| lacks_accounts(stream));
    for key in without.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
        let mut stream = change.keyspace.get_mut(&key).expect("it was just listed");
        open_accounts(&key, &mut stream);
        // A restore counts the records of the streams that it is loading.
        if !stream.is_suspended() {
            stream.mark_trimmed_jobs();
        }
    }
}

/// For a stream that comes from Redis or an earlier release.
pub(super) fn open_accounts(key: &StreamKey, stream: &mut Stream) {
    if lacks_accounts(stream) {
        stream.open_accounts();
        stream.adopt_dead_letters(key, |group| group.policy.as_ref().is_some_and(|it| it.dead_lettered > 0));
    }
}

fn lacks_accounts(stream: &Stream) -> bool {
    stream.groups.values().any(|group| group.account.is_none())
}
