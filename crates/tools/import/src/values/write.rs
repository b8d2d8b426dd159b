//! Makes a value at the target equal to the source's.
//!
//! A small value is replaced in one transaction. A large one gets the members that it lacks, and only then loses the others. So a
//! pass writes no more than has changed, and one that is interrupted has removed nothing that the source still has. The exception
//! is a list that did not just grow at its end: it is written again.

use redis::Cmd;
use rivermark_types::limits::FIELD_DEADLINE_MS_MAX;

use super::contents::{Contents, Kind, Member, PAGE_BYTES, PAGE_MEMBERS_MAX};
use super::fingerprint::Fingerprint;
use super::read::Side;
use crate::fault::{Fault, Result};
use crate::job::Writer;
use crate::model::{ApproxTime, Key};
use crate::transactions::count_within;

/// Returns the fingerprint of what the target holds now, unless the source changed so that it is unknown.
pub(crate) async fn value(
    writer: &Writer<'_>,
    source: &Contents,
    target: Option<&Contents>,
) -> Result<Option<Fingerprint>> {
    if source.fingerprint.expiring.is_some() && !writer.job.target.may_have_deadlines(Kind::Hash) {
        return Err(Fault::StreamRefused(
            "its fields expire, but the target refuses HPTTL. Finish the target's upgrade, or allow the command, and start again".to_owned(),
        ));
    }
    let Some(members) = &source.members else { return Box::pin(large(writer, source, target)).await };
    // Without it, a collection that another client has just created would be merged with the copy.
    let delete = (source.kind != Kind::String).then(|| writer.key.command("DEL"));
    writer.apply(delete.into_iter().chain(add(writer, source, members)).collect()).await?;
    Ok(Some(source.fingerprint.clone()))
}

/// Whether a large copy can be updated without deleting it first.
pub(crate) fn keeps_members(source: &Contents, target: &Contents) -> bool {
    target.kind == source.kind && (source.kind != Kind::List || target.is_part_of(source))
}

async fn large(
    writer: &Writer<'_>,
    source: &Contents,
    target: Option<&Contents>,
) -> Result<Option<Fingerprint>> {
    let job = writer.job;
    let key = writer.key;
    let kind = source.kind;
    let kept = target.filter(|target| keeps_members(source, target));
    let mut delete = kept.is_none().then(|| key.command("DEL"));
    // The source may have changed since it was compared.
    let mut seen = Contents::new(kind, source.deadline);
    let mut pages = Side::source(job).pages(key, kind)?;
    while let Some(page) = pages.next().await? {
        let is_missing = |member: &&Member| {
            kept.is_none_or(|kept| {
                !kept.has(member.hash)
                    || !ApproxTime::agree(kept.fingerprint.deadline_of(member.hash), member.deadline)
            })
        };
        let missing: Vec<Member> = page.iter().filter(is_missing).cloned().collect();
        for members in chunks(&missing) {
            writer.apply(delete.take().into_iter().chain(add(writer, source, members)).collect()).await?;
        }
        seen.add(page);
    }
    let Some(seen) = seen.complete() else { return Ok(None) };
    let Some(kept) = kept else { return Ok(Some(seen.fingerprint)) };
    if source.deadline.or(kept.deadline).is_some() {
        writer.apply(vec![expiry(writer, source).unwrap_or_else(|| key.command("PERSIST"))]).await?;
    }
    let removal = match kind {
        _ if kept.is_part_of(&seen) => return Ok(Some(seen.fingerprint)),
        Kind::Hash => "HDEL",
        Kind::Set => "SREM",
        Kind::SortedSet => "ZREM",
        Kind::String | Kind::List => return Ok(None),
    };
    remove(writer, removal, kept, &seen).await?;
    Ok(Some(seen.fingerprint))
}

/// Removes the members of `kept` that `source` lacks. They are listed first, because a removal shifts the ranks of later pages.
async fn remove(writer: &Writer<'_>, removal: &str, kept: &Contents, source: &Contents) -> Result<()> {
    let mut pages = Side::target(writer.job).pages(writer.key, kept.kind)?;
    let mut surplus = Vec::new();
    while let Some(page) = pages.next().await? {
        let gone = page.into_iter().filter(|member| kept.has(member.hash) && !source.has(member.hash));
        surplus.extend(gone.map(|member| Member { detail: None, ..member }));
    }
    for members in chunks(&surplus) {
        writer.apply(vec![with_members(writer.key, removal, members)]).await?;
    }
    Ok(())
}

/// The deadline comes with every page, so that a copy that is never completed expires too.
fn add(writer: &Writer<'_>, source: &Contents, members: &[Member]) -> Vec<Cmd> {
    let mut command = addition(writer.key, source.kind, members);
    if source.kind == Kind::String {
        return vec![command.arg(deadline_ms(writer, source.deadline).map(|ms| ("PXAT", ms))).take()];
    }
    let fields = members.iter().filter_map(|member| field_expiry(writer, member));
    [command].into_iter().chain(fields).chain(expiry(writer, source)).collect()
}

fn field_expiry(writer: &Writer<'_>, field: &Member) -> Option<Cmd> {
    // Valkey accepts later deadlines than Redis.
    let ms = deadline_ms(writer, field.deadline)?.min(FIELD_DEADLINE_MS_MAX);
    Some(writer.key.command("HPEXPIREAT").arg((ms, "FIELDS", 1)).arg(&field.name).take())
}

pub(super) fn addition(key: &Key, kind: Kind, members: &[Member]) -> Cmd {
    let words = match kind {
        Kind::String => "SET",
        Kind::Hash => "HSET",
        Kind::Set => "SADD",
        Kind::SortedSet => "ZADD",
        Kind::List => "RPUSH",
    };
    with_members(key, words, members)
}

fn with_members(key: &Key, words: &str, members: &[Member]) -> Cmd {
    let mut command = key.command(words);
    for Member { name, detail, .. } in members {
        match words {
            "ZADD" => command.arg(detail).arg(name),
            _ => command.arg(name).arg(detail),
        };
    }
    command
}

fn expiry(writer: &Writer<'_>, source: &Contents) -> Option<Cmd> {
    Some(writer.key.command("PEXPIREAT").arg(deadline_ms(writer, source.deadline)?).take())
}

/// On the target's clock.
fn deadline_ms(writer: &Writer<'_>, deadline: Option<ApproxTime>) -> Option<i64> {
    Some(deadline?.plus(writer.job.target.ahead_ms()).ms.max(1))
}

/// Runs of members that fit a page. A larger member is alone in its run.
fn chunks(mut members: &[Member]) -> impl Iterator<Item = &[Member]> {
    std::iter::from_fn(move || {
        let sizes = members.iter().take(PAGE_MEMBERS_MAX).map(Member::bytes);
        members.split_off(..count_within(sizes, PAGE_BYTES).max(1))
    })
}
