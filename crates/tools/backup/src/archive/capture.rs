//! Reads the keys of a point, or its changes, from the cluster into records.

use std::cell::Cell;

use anyhow::Context;
use rivermark_commands::point::{
    KeyRange, KeySummary, Page, PreviousState, ReadRequest, ReadTask, Selection,
};
use rivermark_standby::messages::Point;
use rivermark_types::{KeyPosition, ShardId, Slot, StreamKey};
use tokio::time::{Instant, sleep_until};

use super::format::{FullCopy, Record, Sequence};
use super::index::read_part;
use super::output::{Output, Records};
use super::source::Source;
use crate::live::time_to_read;

const LISTED_KEYS_MAX: u32 = 16_384;

pub(super) struct Capture<'a, S> {
    source: &'a S,
    output: &'a Output,
    pub point: &'a Point,
    mib_per_second: u32,
    next_read_at: Cell<Instant>,
}

impl<'a, S: Source> Capture<'a, S> {
    /// A rate of 0 is no limit.
    pub fn new(source: &'a S, output: &'a Output, point: &'a Point, mib_per_second: u32) -> Self {
        Self { source, output, point, mib_per_second, next_read_at: Cell::new(Instant::now()) }
    }

    /// Lists some keys from a position on. Returns their shard, their summaries, and the last position that they cover.
    pub async fn list(&self, first: KeyPosition) -> anyhow::Result<(ShardId, Vec<KeySummary>, KeyPosition)> {
        let mut ranges =
            self.point.shards.iter().flat_map(|it| it.slots.iter().map(|slots| (it.shard, *slots)));
        let (shard, (_, last)) = ranges
            .find(|(_, (from, to))| (*from..=*to).contains(&first.slot()))
            .context("a point lacks a slot")?;
        let last = KeyPosition::last_of_slot(last);
        let keys = KeyRange::Between(first, last);
        let list = ReadTask::ListPoint { point: self.point.id, keys, count_max: LISTED_KEYS_MAX };
        let page = self.source.read(&request(shard, list)).await?;
        Ok((shard, page.listed, page.listed_up_to.unwrap_or(last)))
    }

    /// Adds the edits since the point `parent`. A shard that no longer has that point is compared with the full copy of the chain, and its
    /// slots are returned.
    pub async fn add_changes(
        &self,
        parent: u64,
        (chain, full_copy): (u32, &FullCopy),
        out: &mut Records<'_>,
    ) -> anyhow::Result<Vec<(Slot, Slot)>> {
        let mut missing = Vec::new();
        for shard in &self.point.shards {
            match shard.previous {
                PreviousState::Unchanged => {}
                PreviousState::Missing => {
                    missing.extend(shard.slots.iter().map(|slots| (shard.shard, *slots)))
                }
                PreviousState::Changed => {
                    // A restore handles each slot apart, so it cannot take a renamed stream from its former key.
                    for key in self
                        .add_edits(
                            shard.shard,
                            ReadTask::Changes { previous: parent, point: self.point.id },
                            out,
                        )
                        .await?
                    {
                        self.compare(shard.shard, KeyRange::One(key), Vec::new(), out).await?;
                    }
                }
            }
        }
        let mut next = KeyPosition::START;
        for &(end, part) in &full_copy.listings {
            let start = std::mem::replace(&mut next, end.next().unwrap_or(end));
            let overlaps = missing.iter().map(|(shard, (first, last))| {
                (*shard, KeyPosition::of_slot(*first).max(start), KeyPosition::last_of_slot(*last).min(end))
            });
            let overlaps: Vec<_> = overlaps.filter(|(_, first, last)| first <= last).collect();
            if overlaps.is_empty() {
                continue;
            }
            let all: Vec<KeySummary> =
                self.output.with_store(move |store| read_part(store, Sequence::base_of(chain), part)).await?;
            for (shard, first, last) in overlaps {
                let listed =
                    all.iter().filter(|it| (first..=last).contains(&it.key.position())).cloned().collect();
                self.compare(shard, KeyRange::Between(first, last), listed, out).await?;
            }
        }
        Ok(missing.into_iter().map(|(_, slots)| slots).collect())
    }

    async fn compare(
        &self,
        shard: ShardId,
        keys: KeyRange,
        listed: Vec<KeySummary>,
        out: &mut Records<'_>,
    ) -> anyhow::Result<()> {
        let task = ReadTask::Compare { point: self.point.id, keys, listed, defers_arrivals: false };
        self.add_edits(shard, task, out).await.map(drop)
    }

    /// Returns the streams that are new at their keys, and that the source has only named.
    async fn add_edits(
        &self,
        shard: ShardId,
        task: ReadTask,
        out: &mut Records<'_>,
    ) -> anyhow::Result<Vec<StreamKey>> {
        let mut request = request(shard, task);
        let mut arrived = Vec::new();
        while request.shard.is_some() {
            let page = self.next_page(&mut request).await?;
            arrived.extend(page.arrived.into_iter().map(|(key, _)| key.detached()));
            for fragment in page.fragments {
                out.push(&Record::Edits(fragment)).await?;
            }
        }
        Ok(arrived)
    }

    /// Changes the request into that for the next page. After the last page, it has no shard.
    pub async fn next_page(&self, request: &mut ReadRequest) -> anyhow::Result<Page> {
        // Even a timer that is due would wait for the runtime's next tick.
        if Instant::now() < self.next_read_at.get() {
            sleep_until(self.next_read_at.get()).await;
        }
        let began = Instant::now();
        let page = self.source.read(request).await?;
        request.page += 1;
        request.shard = page.next;
        request.task = None;
        let bytes = page.fragments.iter().map(|fragment| fragment.bytes() as u64).sum();
        self.next_read_at.set(began + time_to_read(bytes, self.mib_per_second));
        Ok(page)
    }
}

pub(super) fn request(shard: ShardId, task: ReadTask) -> ReadRequest {
    ReadRequest {
        reading: rand::random(),
        page: 0,
        shard: Some(shard),
        selection: Selection::default(),
        task: Some(task),
    }
}
