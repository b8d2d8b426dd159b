//! Finds out whether the streams that one key holds on the two sides have an entry in common.

use std::collections::VecDeque;

use rivermark_types::EntryId;
use tokio::try_join;

use crate::entries::total_bytes;
use crate::fault::Result;
use crate::job::Job;
use crate::job::saved::Place;
use crate::model::{Entry, Key, Stream};
use crate::paging::{Order, PageRequest, Pager};
use crate::queues::kept::KeptEntries;
use crate::server::Server;
use crate::source::Live;
use crate::{queues, read};

/// An entry passes through these in this order. A search in the same order also finds an entry that moves meanwhile.
const PLACES: [Place; 3] = [Place::Delayed, Place::Stream, Place::Groups];
const PAGE_ENTRIES: usize = 1000;

/// Delayed entries and trimmed jobs count too.
pub(super) async fn have_common_entry(job: &Job<'_>, live: &Live, key: &Key) -> Result<bool> {
    let (Some(new), Some(old)) = try_join!(job.source_stream(key), read::stream(&job.target, key))? else {
        return Ok(false);
    };
    let _entries_permit = job.reserve_entry_bytes(page_bytes(&new) + page_bytes(&old)).await;
    let _jobs_permit = job.reserve_for_group(u64::MAX).await;
    let source = Side { server: &live.server, pager: &live.pager, key, page_bytes: job.page_bytes() };
    let target = Side { server: &job.target, pager: &job.target_pager, ..source };
    for at_target in PLACES {
        let Some(first) = target.page(at_target, EntryId::MIN).await?.first().map(|entry| entry.id) else {
            continue;
        };
        for at_source in PLACES {
            let read_source = async |start| {
                let page = source.page(at_source, start).await?;
                job.throttle(total_bytes(&page)).await;
                Ok(page)
            };
            if intersect(first, read_source, async |start| target.page(at_target, start).await).await? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

fn page_bytes(stream: &Stream) -> usize {
    stream.entry_bytes * PAGE_ENTRIES.min(stream.summary.length as usize)
}

struct Side<'a> {
    server: &'a Server,
    pager: &'a Pager,
    key: &'a Key,
    page_bytes: usize,
}

impl Side<'_> {
    /// The next entries in one place, from an id on. The page is empty only if there are none.
    async fn page(&self, place: Place, start: EntryId) -> Result<Vec<Entry>> {
        let Self { server, pager, key, page_bytes: bytes } = *self;
        let span = start..=EntryId::MAX;
        match place {
            Place::Delayed => queues::delayed_page(server, key, start).await,
            Place::Stream => {
                let request = PageRequest { span, order: Order::OldestFirst, count: PAGE_ENTRIES, bytes };
                Ok(pager.page(server, key, &request).await?.entries)
            }
            Place::Groups => {
                Ok(KeptEntries::of_stream(server, key, span).await?.next_page().await?.unwrap_or_default())
            }
        }
    }
}

/// Whether two sequences of entries, which are read in pages from `start` on, have an equal entry. Each sequence skips the ids that
/// the other lacks, so streams from different times cost one page each.
async fn intersect(
    mut start: EntryId,
    read_left: impl AsyncFn(EntryId) -> Result<Vec<Entry>>,
    read_right: impl AsyncFn(EntryId) -> Result<Vec<Entry>>,
) -> Result<bool> {
    let mut left_page = VecDeque::new();
    let mut right_page = VecDeque::new();
    loop {
        let Some(left) = seek(&mut left_page, start, &read_left).await? else { return Ok(false) };
        let Some(right) = seek(&mut right_page, left.id, &read_right).await? else { return Ok(false) };
        if left == right {
            return Ok(true);
        }
        let Some(next) = left.id.successor() else { return Ok(false) };
        start = next.max(right.id);
    }
}

/// The first entry from `start` on. Reads the next page if this one ends earlier.
async fn seek(
    page: &mut VecDeque<Entry>,
    start: EntryId,
    read: impl AsyncFn(EntryId) -> Result<Vec<Entry>>,
) -> Result<Option<&Entry>> {
    page.drain(..page.partition_point(|entry| entry.id < start));
    if page.is_empty() {
        *page = read(start).await?.into();
    }
    Ok(page.front())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::FutureExt;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn entry(ms: u64, value: u8) -> Entry {
        Entry { id: EntryId::new(ms, 0), fields: vec![b"f".into(), vec![value]] }
    }

    /// Returns the result, and how many pages of three entries were read.
    fn search(left: &[Entry], right: &[Entry]) -> (bool, usize) {
        let pages = Cell::new(0);
        let read = |entries: &[Entry], start| {
            pages.update(|pages| pages + 1);
            Ok(entries.iter().filter(|entry| entry.id >= start).take(3).cloned().collect())
        };
        let search =
            intersect(EntryId::MIN, async |start| read(left, start), async |start| read(right, start));
        (search.now_or_never().expect("no read waits").expect("no read fails"), pages.get())
    }

    #[test]
    fn any_equal_entry_is_found_and_no_page_is_read_twice() {
        let mut random = StdRng::seed_from_u64(1);
        let mut found = 0;
        for _ in 0..1000 {
            let [left, right] = [(); 2].map(|()| {
                let mut entries: Vec<_> = (1..30).map(|ms| entry(ms, random.random_range(0..10))).collect();
                entries.retain(|_| random.random());
                entries
            });
            let (is_found, pages) = search(&left, &right);
            assert_eq!(is_found, left.iter().any(|entry| right.contains(entry)), "{left:?}, {right:?}");
            assert!(pages <= left.len().div_ceil(3) + right.len().div_ceil(3) + 1);
            found += usize::from(is_found);
        }
        assert!((300..700).contains(&found));
    }

    #[test]
    fn streams_from_different_times_are_not_read_to_their_ends() {
        let [old, new] = [1..1000, 1000..2000].map(|ids| ids.map(|ms| entry(ms, 0)).collect::<Vec<_>>());
        assert_eq!([search(&new, &old), search(&old, &new)], [(false, 2), (false, 3)]);
    }
}
