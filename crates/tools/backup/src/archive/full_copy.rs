//! Writes the full copy of a chain, a range of keys at a time. If a point is lost, it goes on with a later one, also within a key.

use std::collections::BTreeMap;

use rivermark_commands::codec::WireValue;
use rivermark_commands::point::{KeyRange, KeySummary, ReadRequest, ReadTask};
use rivermark_stream::delta::PartialKey;
use rivermark_types::{KeyPosition, SLOT_COUNT, StreamKey};

use super::capture::{Capture, request};
use super::format::{FullCopy, Record, Sequence};
use super::output::{Output, Records};
use super::source::Source;

/// A comparison sends one listing to the cluster in one request.
const LISTING_BYTES_TARGET: usize = 512 << 10;

/// Why an attempt has ended.
enum Interruption {
    /// What is written stays valid.
    Source(anyhow::Error),
    Output(anyhow::Error),
}

pub(super) struct FullCopyWriter<'a> {
    output: &'a Output,
    sequence: Sequence,
    records: Records<'a>,
    /// The summaries that are in no part yet.
    listing: Vec<u8>,
    /// The first position whose keys are not complete.
    pub next: Option<KeyPosition>,
    /// What the records have of the keys from there on, from earlier points.
    unfinished: BTreeMap<StreamKey, KeySummary>,
    pub full_copy: FullCopy,
}

impl<'a> FullCopyWriter<'a> {
    pub fn new(output: &'a Output, sequence: Sequence) -> Self {
        Self {
            output,
            sequence,
            records: Records::new(output, sequence),
            listing: Vec::new(),
            next: Some(KeyPosition::START),
            unfinished: BTreeMap::new(),
            full_copy: FullCopy { reader: rand::random(), ..FullCopy::default() },
        }
    }

    /// Writes the keys from `next` on. It may be called again after an error, with a later point.
    pub async fn write(&mut self, capture: &Capture<'_, impl Source>) -> anyhow::Result<()> {
        match self.write_ranges(capture).await {
            Ok(()) => Ok(()),
            Err(Interruption::Source(error)) => Err(error),
            Err(Interruption::Output(error)) => {
                *self = Self::new(self.output, self.sequence);
                Err(error)
            }
        }
    }

    async fn write_ranges(&mut self, capture: &Capture<'_, impl Source>) -> Result<(), Interruption> {
        while let Some(first) = self.next {
            let (shard, listed, last) = capture.list(first).await.map_err(Interruption::Source)?;
            let is_in_range = |key: &StreamKey| key.position() <= last;
            let written: Vec<_> =
                self.unfinished.values().take_while(|it| is_in_range(&it.key)).cloned().collect();
            if !listed.is_empty() || !written.is_empty() {
                let keys = KeyRange::Between(first, last);
                let task = ReadTask::Compare {
                    point: capture.point.id,
                    keys,
                    listed: written,
                    defers_arrivals: false,
                };
                self.write_edits(capture, request(shard, task), &listed).await?;
            }
            self.unfinished.retain(|key, _| !is_in_range(key));
            let is_last =
                last.slot().get() == SLOT_COUNT - 1 && last == KeyPosition::last_of_slot(last.slot());
            listed.iter().for_each(|summary| summary.encode(&mut self.listing));
            if is_last || self.listing.len() >= LISTING_BYTES_TARGET {
                let part = self.output.create_part(self.sequence, std::mem::take(&mut self.listing)).await;
                self.full_copy.listings.push((last, part.map_err(Interruption::Output)?));
            }
            self.next = if is_last { None } else { last.next() };
        }
        self.records.flush().await.map_err(Interruption::Output)?;
        self.full_copy.parts.clone_from(&self.records.parts);
        Ok(())
    }

    /// Writes the pages of a comparison, which lead to the keys in `target`.
    async fn write_edits(
        &mut self,
        capture: &Capture<'_, impl Source>,
        mut request: ReadRequest,
        target: &[KeySummary],
    ) -> Result<(), Interruption> {
        let mut finished = Vec::new();
        let mut current: Option<PartialKey> = None;
        // The records without the step that has not ended.
        let mut before_step = None;
        while request.shard.is_some() {
            let page = match capture.next_page(&mut request).await {
                Ok(page) => page,
                Err(error) => {
                    if let Some(earlier) = before_step {
                        std::mem::replace(&mut self.records, earlier)
                            .discard_after(self.records.parts.len())
                            .await;
                    }
                    self.note_written(&finished, current.as_ref(), target);
                    return Err(Interruption::Source(error));
                }
            };
            for fragment in page.fragments {
                finished.extend(current.take_if(|it| *it.key() != fragment.key).map(|it| it.key().clone()));
                let begin = || PartialKey::new(&fragment.key, self.unfinished.get(&fragment.key));
                current.get_or_insert_with(begin).add(&fragment);
                if fragment.ends_step {
                    before_step = None;
                } else if before_step.is_none() {
                    before_step = Some(self.records.clone());
                }
                self.records.push(&Record::Edits(fragment)).await.map_err(Interruption::Output)?;
            }
        }
        Ok(())
    }

    fn note_written(&mut self, finished: &[StreamKey], current: Option<&PartialKey>, target: &[KeySummary]) {
        let target: BTreeMap<_, _> = target.iter().map(|summary| (&summary.key, summary)).collect();
        for key in finished {
            match target.get(key) {
                Some(&summary) => self.unfinished.insert(key.clone(), summary.clone()),
                None => self.unfinished.remove(key),
            };
        }
        if let Some(summary) = current.and_then(|partial| partial.summary(target.get(partial.key()).copied()))
        {
            self.unfinished.insert(summary.key.clone(), summary);
        }
    }

    /// Grows with the progress of the copy.
    pub fn progress(&self) -> (Option<KeyPosition>, usize) {
        (self.next, self.records.parts.len())
    }
}
