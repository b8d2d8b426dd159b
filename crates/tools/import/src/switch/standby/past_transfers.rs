//! Finds the transfers that may have happened while the follower did not know the source's changes: those between each queue and its
//! dead-letter streams, in both directions.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_types::EntryId;

use super::Standby;
use super::steps::{self, Contents};
use crate::fault::Result;
use crate::model::Key;
use crate::paging::Order;
use crate::queues::transfers::dead_letter_streams;
use crate::source::transfers::Destination;

/// A guess, which limits how many entries of unknown size are read at a time.
const NEWEST_ENTRY_BYTES: usize = 64 * 1024;

impl Standby<'_> {
    pub(super) async fn add_past_transfers(&self, contents: &Contents) -> anyhow::Result<()> {
        let Self { job, live, .. } = *self;
        let new_names = steps::moves(contents);
        let has_copies = contents.values().any(|sides| sides.target.uid().is_some());
        let read = async |key: &Key| {
            let sides = contents[key];
            let mut found = BTreeSet::new();
            // The source may have destroyed a group since it made its dead letters.
            for (server, content) in [(&live.server, sides.source), (&job.target, sides.target)] {
                if content.uid().is_some() {
                    found.append(&mut dead_letter_streams(server, key).await?);
                }
            }
            let renamed: Vec<_> = found.iter().filter_map(|key| new_names.get(key).cloned()).collect();
            found.extend(renamed);
            let is_new =
                has_copies && sides.source.uid().is_some() && sides.source.uid() != sides.target.uid();
            Ok((found, if is_new { self.origin_of_newest_entry(key).await? } else { None }))
        };
        let keys = contents.keys().cloned().collect();
        let mut by_queue = BTreeMap::<Key, BTreeSet<Key>>::new();
        for (key, (found, origin)) in contents.keys().zip(self.read_each(&keys, read).await?) {
            if !found.is_empty() {
                by_queue.entry(key.clone()).or_default().extend(found);
            }
            if let Some(origin) = origin {
                by_queue.entry(origin).or_default().insert(key.clone());
            }
        }
        let mut transfers = Vec::new();
        for (queue, streams) in by_queue {
            for stream in streams {
                transfers.push((queue.clone(), Destination { key: stream.clone(), is_redrive: false }));
                transfers.push((stream, Destination { key: queue.clone(), is_redrive: true }));
            }
        }
        live.transfers().add(transfers);
        Ok(())
    }

    /// Neither a group nor the standby knows a dead-letter stream that was created and then renamed.
    async fn origin_of_newest_entry(&self, key: &Key) -> Result<Option<Key>> {
        let _permit = self.job.reserve_entry_bytes(NEWEST_ENTRY_BYTES).await;
        let newest =
            match self.job.source.end_entry(key, EntryId::MIN..=EntryId::MAX, Order::NewestFirst).await {
                Err(fault) if fault.is_about_stream() => None,
                other => other?,
            };
        Ok(newest
            .and_then(|entry| entry.dead_letter_origin())
            .map(|name| Key { database: key.database, name }))
    }
}
