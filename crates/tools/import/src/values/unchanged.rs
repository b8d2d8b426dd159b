//! Finds the small values that have not changed at the source, with two or three commands for each and many of them in a pipeline.
//!
//! In a pass, nearly all values are like that. Any other, and any that is in doubt, is left to the update of a single value.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use redis::{Cmd, Value};

use super::contents::{Contents, Kind, Member, add_deadlines};
use super::plan::Owned;
use super::read::times_to_live;
use crate::fault::{Fault, Result};
use crate::job::Job;
use crate::model::{ApproxTime, Key, bytes, integer, list, tuple};
use crate::read::DEADLINE_UNCERTAINTY_MS_MAX;
use crate::server::Server;

const KEYS_PER_PIPELINE: usize = 256;
/// While one pipeline is compared, the source answers the others. The replies in flight are bounded by the permits for entries.
const PIPELINES_AT_ONCE: usize = 8;

/// Returns those of the values that the source still has as they were copied.
pub(super) async fn find<'k>(
    job: &Job<'_>,
    source: &Server,
    values: &[(&'k Key, Owned)],
) -> Result<BTreeSet<&'k Key>> {
    let compare = async |batch: &[&(&'k Key, Owned)]| {
        let size = batch.iter().map(|(_, owned)| owned.bytes as usize).sum();
        let _permit = job.reserve_entry_bytes(size).await;
        let requests = batch
            .iter()
            .filter_map(|(key, owned)| Some((*key, [key.command("PTTL"), read_whole(key, owned.shape?)])));
        let (now, replies) = source.query_each(requests.collect()).await?;
        job.throttle(size).await;
        let mut read = Vec::new();
        for ((key, owned), replies) in batch.iter().zip(replies) {
            if let (Some((kind, _)), Some(replies)) = (owned.shape, replies)
                && let Ok(Some((contents, members))) = parse(kind, now, replies)
            {
                read.push(Read { key, owned, contents, members });
            }
        }
        let read = with_field_deadlines(source, read).await?;
        Ok::<_, Fault>(read.into_iter().filter_map(Read::unchanged_key).collect::<Vec<_>>())
    };
    let small: Vec<_> = values.iter().filter(|(_, owned)| owned.shape.is_some()).collect();
    let found: Vec<_> = stream::iter(small.chunks(KEYS_PER_PIPELINE))
        .map(compare)
        .buffered(PIPELINES_AT_ONCE)
        .try_collect()
        .await?;
    Ok(found.into_iter().flatten().collect())
}

/// A value whose members are not yet added to its contents.
struct Read<'k, 'o> {
    key: &'k Key,
    owned: &'o Owned,
    contents: Contents,
    members: Vec<Member>,
}

impl<'k> Read<'k, '_> {
    fn unchanged_key(mut self) -> Option<&'k Key> {
        self.contents.add(self.members);
        self.owned.is_current(&self.contents.complete()?).then_some(self.key)
    }
}

/// Leaves out the hashes and sets whose deadlines are in doubt.
async fn with_field_deadlines<'k, 'o>(source: &Server, read: Vec<Read<'k, 'o>>) -> Result<Vec<Read<'k, 'o>>> {
    let (hashes, mut known): (Vec<_>, Vec<_>) =
        read.into_iter().partition(|it| source.may_have_deadlines(it.contents.kind));
    if hashes.is_empty() {
        return Ok(known);
    }
    let requests = hashes.iter().map(|it| (it.key, [times_to_live(it.key, it.contents.kind, &it.members)]));
    let (now, replies) = source.query_each(requests.collect()).await?;
    for (hash, reply) in hashes.into_iter().zip(replies) {
        if let Some([reply]) = reply
            && let Ok(members) = add_deadlines(hash.members, now, reply)
            && (now.uncertainty_ms <= DEADLINE_UNCERTAINTY_MS_MAX
                || members.iter().all(|it| it.deadline.is_none()))
        {
            known.push(Read { members, ..hash });
        }
    }
    Ok(known)
}

/// Asks for somewhat more than the value had. So one that has grown differs, and the reply stays small however much it has grown.
fn read_whole(key: &Key, (kind, length): (Kind, u32)) -> Cmd {
    let scanned = 2 * length + 16;
    match kind {
        Kind::String => key.command("GETRANGE").arg((0, length)).take(),
        Kind::Hash => key.command("HSCAN").arg((0, "COUNT", scanned)).take(),
        Kind::Set => key.command("SSCAN").arg((0, "COUNT", scanned)).take(),
        Kind::SortedSet => key.command("ZRANGE").arg((0, length, "WITHSCORES")).take(),
        Kind::List => key.command("LRANGE").arg((0, length)).take(),
    }
}

/// `None` unless the replies show the whole value and its deadline.
fn parse(
    kind: Kind,
    now: ApproxTime,
    [time_to_live, reply]: [Value; 2],
) -> Result<Option<(Contents, Vec<Member>)>> {
    let deadline = match integer(time_to_live)? {
        -1 => None,
        ms @ 0.. if now.uncertainty_ms <= DEADLINE_UNCERTAINTY_MS_MAX => Some(now.plus(ms)),
        _ => return Ok(None),
    };
    let items = match kind {
        Kind::String => vec![reply],
        Kind::SortedSet | Kind::List => list(reply)?,
        Kind::Hash | Kind::Set => {
            let [cursor, items] = tuple(reply)?;
            if bytes(cursor)? != b"0" {
                return Ok(None);
            }
            list(items)?
        }
    };
    Ok(Some((Contents::new(kind, deadline), Member::parse_all(kind, items, 0)?)))
}
