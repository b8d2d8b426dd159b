//! The deltas and listings that followers read from this node, a page at a time. Pages are computed on other threads.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use rivermark_commands::point::{KeyRange, Page, PointError, Selection};
use rivermark_raft::{PinnedBlobs, Replica, offload};
use rivermark_stream::Machine;
use rivermark_stream::delta::{self, Delta};
use rivermark_types::ShardId;
use tokio::time::{Instant, timeout};

/// The fingerprint of a very large key takes longer than a query may. The follower then asks again.
const PAGE_WAIT_MAX: Duration = Duration::from_millis(400);
/// A reading that has ended keeps its last page, because a query may be repeated.
const ENDED_MAX: usize = 16;

/// A page, and whether it is the last.
type PageResult = Result<(Page, bool), PointError>;
type PageFuture = BoxFuture<'static, PageResult>;

/// A clone of a machine.
pub(super) struct Image {
    pub machine: Machine,
    /// Keeps the history files that the clone refers to.
    pub blobs: PinnedBlobs,
    pub replica: Weak<Replica>,
    load_epoch: Option<u64>,
}

impl Image {
    pub fn of(replica: &Arc<Replica>) -> Arc<Self> {
        let (machine, blobs) = replica.with_pinned(Machine::clone);
        Arc::new(Self { machine, blobs, replica: Arc::downgrade(replica), load_epoch: replica.load_epoch() })
    }

    /// Whether the changes since an earlier image can be found from what the two share.
    pub fn continues(&self, earlier: &Self) -> bool {
        self.replica.ptr_eq(&earlier.replica)
            && self.load_epoch == earlier.load_epoch
            && self.machine.slot_epoch() == earlier.machine.slot_epoch()
    }
}

/// Computes the pages of a reading, one with each call.
pub(super) struct Work(Box<dyn FnMut() -> PageResult + Send>);

impl Work {
    pub fn changes(old: Arc<Image>, new: Arc<Image>, selection: Selection) -> Self {
        let mut delta = None;
        Self(Box::new(move || {
            delta
                .get_or_insert_with(|| Delta::since(&old.machine, &new.machine, selection.clone()))
                .next_page(&new.blobs)
        }))
    }

    pub fn delta(mut delta: Delta, image: Arc<Image>) -> Self {
        Self(Box::new(move || delta.next_page(&image.blobs)))
    }

    pub fn listing(image: Arc<Image>, keys: KeyRange, selection: Selection, count_max: usize) -> Self {
        Self(Box::new(move || {
            Ok((delta::list(&image.machine, &keys, &selection, count_max, &image.blobs)?, true))
        }))
    }
}

#[derive(Default)]
pub(super) struct Readings(BTreeMap<u64, Reading>);

pub(super) struct Reading {
    /// The shard and the id of the point that it reads, if it reads one.
    point: Option<(ShardId, u64)>,
    /// `None` after the last page.
    work: Arc<Mutex<Option<Work>>>,
    number: u64,
    page: Shared<BoxFuture<'static, PageResult>>,
    used_at: Instant,
}

impl Reading {
    fn has_ended(&self) -> bool {
        self.page.peek().is_some_and(|page| !matches!(page, Ok((_, false))))
    }
}

impl Readings {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, id: u64) -> bool {
        self.0.contains_key(&id)
    }

    pub fn begin(&mut self, id: u64, point: Option<(ShardId, u64)>, work: Work) {
        let mut ended: Vec<_> =
            self.0.iter().filter(|(_, it)| it.has_ended()).map(|(id, it)| (it.used_at, *id)).collect();
        ended.sort_unstable();
        for (_, oldest) in ended.iter().rev().skip(ENDED_MAX) {
            self.0.remove(oldest);
        }
        let work = Arc::new(Mutex::new(Some(work)));
        self.0
            .insert(id, Reading { point, page: next_page(&work), work, number: 0, used_at: Instant::now() });
    }

    /// The reading's point and its page. `None` unless that is the last one that was asked for, or the one after it.
    pub fn page(&mut self, id: u64, number: u64) -> Option<(Option<(ShardId, u64)>, PageFuture)> {
        let reading = self.0.get_mut(&id)?;
        if number == reading.number + 1 && reading.page.peek().is_some() {
            (reading.number, reading.page) = (number, next_page(&reading.work));
        }
        reading.used_at = Instant::now();
        let page =
            timeout(PAGE_WAIT_MAX, reading.page.clone()).map(|page| page.unwrap_or(Err(PointError::Pending)));
        (number == reading.number).then(|| (reading.point, page.boxed()))
    }

    /// Removes the readings of some points.
    pub fn end(&mut self, is_gone: impl Fn(&(ShardId, u64)) -> bool) -> Vec<Reading> {
        self.0.extract_if(.., |_, it| it.point.as_ref().is_some_and(&is_gone)).map(|(_, it)| it).collect()
    }

    pub fn end_idle(&mut self, idle_max: Duration) {
        self.0.retain(|_, reading| reading.used_at.elapsed() <= idle_max);
    }
}

fn next_page(work: &Arc<Mutex<Option<Work>>>) -> Shared<BoxFuture<'static, PageResult>> {
    let work = Arc::clone(work);
    let compute = move || {
        let mut work = work.lock();
        let page = (work.as_mut().ok_or(PointError::PointGone)?.0)();
        if !matches!(page, Ok((_, false))) {
            *work = None;
        }
        page
    };
    offload(compute).map(|page| page.unwrap_or(Err(PointError::PointGone))).boxed().shared()
}
