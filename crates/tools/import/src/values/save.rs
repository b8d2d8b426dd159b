//! Saves a value of the target, before it is deleted or replaced there.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use redis::cmd;

use super::contents::{Contents, Kind, Member, QUEUE_KINDS};
use super::read::Side;
use super::write;
use crate::fault::Result;
use crate::job::Job;
use crate::job::saved::Section;
use crate::model::Key;

/// Saves the target's value, as the commands that create it, unless the source has all of it.
pub(crate) async fn save(job: &Job<'_>, key: &Key) -> Result<()> {
    let (source, _permit) = Side::source(job).load(key).await?;
    let (target, _permit) = Side::target(job).load(key).await?;
    write_unless_part_of(job, key, source.value(), target.value()).await
}

/// Like [`save`], for values that are loaded already. It returns when the file is synced.
pub(super) async fn before_replacing(
    job: &Job<'_>,
    key: &Key,
    source: Option<&Contents>,
    target: Option<&Contents>,
) -> Result<()> {
    write_unless_part_of(job, key, source, target).await?;
    // The values whose replies arrive together then share one sync.
    tokio::task::yield_now().await;
    job.saved.sync()
}

async fn write_unless_part_of(
    job: &Job<'_>,
    key: &Key,
    source: Option<&Contents>,
    target: Option<&Contents>,
) -> Result<()> {
    let Some(target) = target.filter(|target| source.is_none_or(|source| !target.is_part_of(source))) else {
        return Ok(());
    };
    // The commands of values in different databases alternate in the file.
    let select = cmd("SELECT").arg(job.databases.at_target(key.database)).get_packed_command();
    let append = |command: redis::Cmd| {
        job.saved.write(Section::Values, &[&select[..], &command.get_packed_command()].concat(), 0)
    };
    append(key.command("DEL"))?;
    let mut pages = Side::target(job).pages(key, target.kind)?;
    while let Some(page) = pages.next().await? {
        if !page.is_empty() {
            append(write::addition(key, target.kind, &page))?;
        }
    }
    if job.arguments.standby && QUEUE_KINDS.contains(&target.kind) {
        Box::pin(save_missing_members(job, key, source, target.kind)).await?;
    }
    job.saved.write(Section::Values, &[], 1)
}

/// Saves the members that the source lacks, whatever their positions or scores. Equal items of a list count as different jobs.
async fn save_missing_members(job: &Job<'_>, key: &Key, source: Option<&Contents>, kind: Kind) -> Result<()> {
    let hasher = RandomState::new();
    let mut at_source: HashMap<u64, u32> = HashMap::new();
    if source.is_some_and(|source| source.kind == kind) {
        let mut pages = Side::source(job).pages(key, kind)?;
        while let Some(page) = pages.next().await? {
            for member in page {
                *at_source.entry(hasher.hash_one(&member.name)).or_default() += 1;
            }
        }
    }
    let at_target = Key { database: job.databases.at_target(key.database), name: key.name.clone() };
    let mut pages = Side::target(job).pages(key, kind)?;
    let mut position = 0;
    while let Some(page) = pages.next().await? {
        for Member { name, detail, .. } in page {
            match at_source.get_mut(&hasher.hash_one(&name)).filter(|count| **count > 0) {
                Some(count) => *count -= 1,
                None => {
                    let mut addition = key.command(if kind == Kind::List { "RPUSH" } else { "ZADD" });
                    if let Some(score) = detail {
                        addition.arg("NX").arg(score);
                    }
                    job.saved.add_member(&at_target, position, addition.arg(name))?;
                }
            }
            position += 1;
        }
    }
    Ok(())
}
