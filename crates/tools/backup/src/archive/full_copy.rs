//! Writes the full copy of a chain, a range of keys at a time.

use rivermark_commands::codec::WireValue;
use rivermark_types::{KeyPosition, SLOT_COUNT};

use super::capture::Capture;
use super::format::{FullCopy, Sequence};
use super::output::{Output, Records};
use super::source::Source;

/// A comparison sends one listing to the cluster in one request.
const LISTING_BYTES_TARGET: usize = 512 << 10;

pub(super) struct FullCopyWriter<'a> {
    output: &'a Output,
    sequence: Sequence,
    records: Records<'a>,
    /// The summaries that are in no part yet.
    listing: Vec<u8>,
    /// The first position that is not written.
    pub next: Option<KeyPosition>,
    pub full_copy: FullCopy,
}

impl<'a> FullCopyWriter<'a> {
    pub fn new(output: &'a Output, sequence: Sequence) -> Self {
        let full_copy = FullCopy { reader: rand::random(), ..FullCopy::default() };
        let records = Records::new(output, sequence);
        Self { output, sequence, records, listing: Vec::new(), next: Some(KeyPosition::START), full_copy }
    }

    /// Writes the keys from `next` on. After an error, it has whole ranges of keys.
    pub async fn write(&mut self, capture: &Capture<'_, impl Source>) -> anyhow::Result<()> {
        while let Some(first) = self.next {
            let mut records = self.records.clone();
            let (listed, last) = match capture.add_keys(first, &mut records).await {
                Ok(added) => added,
                Err(error) => {
                    records.discard_after(self.records.parts.len()).await;
                    return Err(error);
                }
            };
            let is_last =
                last.slot().get() == SLOT_COUNT - 1 && last == KeyPosition::last_of_slot(last.slot());
            let mut listing = self.listing.clone();
            listed.iter().for_each(|summary| summary.encode(&mut listing));
            if is_last || listing.len() >= LISTING_BYTES_TARGET {
                let part = self.output.create_part(self.sequence, std::mem::take(&mut listing)).await?;
                self.full_copy.listings.push((last, part));
            }
            self.records = records;
            self.listing = listing;
            self.next = if is_last { None } else { last.next() };
        }
        self.records.flush().await?;
        self.full_copy.parts.clone_from(&self.records.parts);
        Ok(())
    }
}
