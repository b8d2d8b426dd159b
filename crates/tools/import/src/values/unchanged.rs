//! Finds the small values that have not changed at the source, with two commands for each and many of them in a pipeline.
//!
//! In a pass, nearly all values are like that. Any other, and any that is in doubt, is left to the update of a single value.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use redis::{Cmd, Value};

use super::contents::{Contents, Kind, Member};
use super::plan::Owned;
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
    let compare = async |batch: &[(&'k Key, Owned)]| {
        let size = batch.iter().map(|(_, owned)| owned.bytes as usize).sum();
        let _permit = job.reserve_entry_bytes(size).await;
        let requests = batch
            .iter()
            .filter_map(|(key, owned)| Some((*key, [key.command("PTTL"), read_whole(key, owned.shape?)])));
        let (now, replies) = source.query_each(requests.collect()).await?;
        job.throttle(size).await;
        let is_unchanged = |((key, owned), replies): (&(&'k Key, Owned), Option<[Value; 2]>)| {
            let contents = parse(owned.shape?.0, now, replies?).ok()??;
            owned.is_current(&contents).then_some(*key)
        };
        Ok::<_, Fault>(batch.iter().zip(replies).filter_map(is_unchanged).collect::<Vec<_>>())
    };
    let small: Vec<_> = values.iter().copied().filter(|(_, owned)| owned.shape.is_some()).collect();
    let found: Vec<_> = stream::iter(small.chunks(KEYS_PER_PIPELINE))
        .map(compare)
        .buffered(PIPELINES_AT_ONCE)
        .try_collect()
        .await?;
    Ok(found.into_iter().flatten().collect())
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
fn parse(kind: Kind, now: ApproxTime, [time_to_live, reply]: [Value; 2]) -> Result<Option<Contents>> {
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
    let mut contents = Contents::new(kind, deadline);
    contents.add(Member::parse_all(kind, items, 0)?);
    Ok(contents.complete())
}
