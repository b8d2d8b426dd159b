//! Finds and adds the dead letters and redriven jobs that a standby needs before it removes them from another stream.

use std::collections::BTreeSet;

use rivermark_types::EntryId;

use super::ALL;
use super::kept::is_in_row;
use super::standby::commands_to_create_group;
use super::tables::{Row, Table};
use crate::fault::{Fault, Result};
use crate::job::Writer;
use crate::model::{Entry, Group, Key, Name, Policies, Summary};
use crate::read;
use crate::server::Server;

pub(crate) async fn has_redriven_jobs(writer: &Writer<'_>) -> Result<bool> {
    for (name, group) in &read::groups(writer.job.source.cluster(), writer.key).await? {
        if first_redriven(writer, name, group).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn first_redriven(writer: &Writer<'_>, name: &Name, group: &Group) -> Result<Option<EntryId>> {
    let Writer { job, key, .. } = *writer;
    let _permit = job.reserve_for_kept_jobs(group.pending).await;
    let mut next = (group.pending > 0).then_some(EntryId::MIN);
    while let Some(start) = next {
        let rows = Table::Jobs(name).page(Some(job.source.cluster()), key, start).await?.unwrap_or_default();
        job.throttle(rows.iter().map(Entry::bytes).sum()).await;
        if let Some(row) = rows.iter().find(|row| is_redriven(&row.fields)) {
            return Ok(Some(row.id));
        }
        next = rows.last().and_then(|row| row.id.successor());
    }
    Ok(None)
}

fn is_redriven(row: &[Vec<u8>]) -> bool {
    row.iter().step_by(2).any(|field| field == b"redriven")
}

/// Adds the transferred jobs that are not among the stream's entries, and removes nothing.
pub(crate) async fn add_jobs(writer: &Writer<'_>, source: &Summary, target: &Summary) -> Result<()> {
    for (name, group) in &source.groups {
        let Some(first) = first_redriven(writer, name, group).await? else { continue };
        if !target.groups.contains_key(name) {
            writer.apply_now(commands_to_create_group(writer, source, name, EntryId::MIN)).await?;
        }
        let is_missing = |row: &Row| is_redriven(&row.source) && !is_in_row(&row.target);
        Table::Jobs(name).add(writer, first..=source.last_id, is_missing).await?;
    }
    // A stream that cannot take a dead letter at once keeps it as a delayed entry.
    if source.policies.delayed > 0 {
        Table::Delayed.add(writer, ALL, |row| row.target.is_empty()).await?;
    }
    Ok(())
}

/// The streams to which a stream's groups send dead letters, or have sent some.
pub(crate) async fn dead_letter_streams(server: &Server, key: &Key) -> Result<BTreeSet<Key>> {
    let mut names = Vec::new();
    for group in read::groups(server, key).await?.keys() {
        match dead_letter_streams_of_group(server, key, group).await {
            Err(Fault::ConcurrentChange(_)) => {}
            found => names.extend(found?),
        }
    }
    Ok(names.into_iter().map(|name| Key { database: key.database, name }).collect())
}

async fn dead_letter_streams_of_group(server: &Server, key: &Key, group: &Name) -> Result<Vec<Name>> {
    let (now, [reply]) = server.query_all(key, [key.command("XINFO POLICY").arg(&group.0).take()]).await?;
    let mut policies = Policies::default();
    policies.add_group(group, reply, now)?;
    let mut names: Vec<_> = policies.dead_letter_streams().collect();
    let mut next = Some(EntryId::MIN);
    while let Some(start) = next {
        let origins = Table::Origins(group).page(Some(server), key, start).await?.unwrap_or_default();
        next = origins.last().and_then(|row| row.id.successor());
        names.extend(origins.into_iter().filter_map(|row| row.fields.into_iter().next()).map(Name));
    }
    Ok(names)
}
