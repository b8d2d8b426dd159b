//! Reads the entries of which a stream's groups have their own copies, because they were trimmed or redriven.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use rivermark_inspect::entry_in_job_row;
use rivermark_types::EntryId;

use super::tables::Table;
use crate::fault::{Fault, Result};
use crate::model::{Entry, Group, Key, Name};
use crate::paging::Span;
use crate::read;
use crate::server::Server;

/// Each takes a page of memory, and one permit covers them all.
const GROUPS_AT_ONCE: usize = 16;

pub(crate) struct KeptEntries<'a> {
    server: &'a Server,
    key: &'a Key,
    groups: Vec<Name>,
    /// How many pending entries these groups have, which bounds the size of a page.
    pub pending: u64,
    /// The part of the span that has not been read yet.
    rest: Option<Span>,
}

impl<'a> KeptEntries<'a> {
    /// Reads the list of groups itself, because an earlier list may lack a group that has kept an entry since.
    pub async fn of_stream(server: &'a Server, key: &'a Key, span: Span) -> Result<Self> {
        Ok(Self::of_groups(server, key, &read::groups(server, key).await?, span))
    }

    pub fn of_groups<'g>(
        server: &'a Server,
        key: &'a Key,
        groups: impl IntoIterator<Item = (&'g Name, &'g Group)>,
        span: Span,
    ) -> Self {
        let mut kept = Self { server, key, groups: Vec::new(), pending: 0, rest: Some(span) };
        for (name, group) in groups.into_iter().filter(|(_, group)| group.pending > 0) {
            kept.groups.push(name.clone());
            kept.pending += group.pending;
        }
        kept
    }

    /// Returns the next entries in the order of their ids. A page is never empty.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Entry>>> {
        while let Some((start, end)) = self.rest.take().filter(|span| !span.is_empty()).map(Span::into_inner)
        {
            let mut kept = BTreeMap::<EntryId, Entry>::new();
            let mut reached = end;
            for names in self.groups.chunks(GROUPS_AT_ONCE) {
                let pages =
                    names.iter().map(|name| Table::Jobs(name).page(Some(self.server), self.key, start));
                for rows in try_join_all(pages).await?.into_iter().flatten() {
                    reached = rows.last().map_or(reached, |last| reached.min(last.id));
                    for row in &rows {
                        kept.extend(entry_in(row)?.map(|entry| (entry.id, entry)));
                    }
                }
                kept.retain(|id, _| *id <= reached);
            }
            self.rest = reached.successor().map(|next| next..=end);
            if !kept.is_empty() {
                return Ok(Some(kept.into_values().collect()));
            }
        }
        Ok(None)
    }
}

/// Whether the row of a job has the group's own copy of its entry.
pub(crate) fn is_in_row(fields: &[Vec<u8>]) -> bool {
    fields.get(1).and_then(|job| entry_in_job_row(job)).flatten().is_some()
}

fn entry_in(row: &Entry) -> Result<Option<Entry>> {
    let copy = row
        .fields
        .get(1)
        .and_then(|job| entry_in_job_row(job))
        .ok_or(Fault::Malformed("the row of a job"))?;
    let Some(copy) = copy else { return Ok(None) };
    let fields = copy.iter().flat_map(|(name, value)| [name.to_vec(), value.to_vec()]).collect();
    Ok(Some(Entry { id: row.id, fields }))
}
