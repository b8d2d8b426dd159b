//! The deltas and listings that followers read from this node, a page at a time. Pages are computed on other threads.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use rivermark_commands::point::{KeyRange, Page, PointError, Selection};
use rivermark_raft::{HeldClone, Holder, PinnedBlobs, Replica, offload};
use rivermark_stream::Machine;
use rivermark_stream::delta::{self, Delta};
use rivermark_types::{KeyPosition, ShardId};
use tokio::time::{Instant, timeout};

/// The fingerprint of a very large key takes longer than a query may. The follower then asks again.
const PAGE_WAIT_MAX: Duration = Duration::from_millis(400);
/// A reading that has ended keeps its last page, because a query may be repeated.
const ENDED_MAX: usize = 16;

/// A page, and whether it is the last.
type PageResult = Result<(Page, bool), PointError>;
type PageFuture = BoxFuture<'static, PageResult>;

/// A clone of a machine, which is in the node's register of clones.
pub struct Image {
    pub machine: Machine,
    /// Keeps the history files that the clone refers to.
    pub blobs: PinnedBlobs,
    pub held: HeldClone,
    replica: Weak<Replica>,
    load_epoch: Option<u64>,
}

impl Image {
    pub fn of(replica: &Arc<Replica>, holder: Holder) -> Arc<Self> {
        let (machine, blobs, held) = replica.hold_clone(holder);
        Arc::new(Self {
            machine,
            blobs,
            held,
            replica: Arc::downgrade(replica),
            load_epoch: replica.load_epoch(),
        })
    }

    /// Whether the node has revoked it, or no longer has its replica.
    pub(super) fn is_gone(&self) -> bool {
        self.held.is_revoked() || self.replica.strong_count() == 0
    }

    /// Whether the changes since an earlier image can be found from what the two share.
    pub(super) fn continues(&self, earlier: &Self) -> bool {
        self.replica.ptr_eq(&earlier.replica)
            && self.load_epoch == earlier.load_epoch
            && self.machine.slot_epoch() == earlier.machine.slot_epoch()
    }
}

type NextPage = Box<dyn FnMut() -> PageResult + Send>;

pub(super) struct Work {
    /// Computes the pages of a reading, one with each call.
    next_page: NextPage,
    /// Those that `next_page` keeps.
    images: Vec<Weak<Image>>,
}

impl Work {
    pub fn changes(old: Arc<Image>, new: Arc<Image>, selection: Selection) -> Self {
        let images = vec![Arc::downgrade(&old), Arc::downgrade(&new)];
        let mut delta = None;
        let next_page = Box::new(move || {
            delta
                .get_or_insert_with(|| Delta::since(&old.machine, &new.machine, selection.clone()))
                .next_page(&new.blobs)
        });
        Self { next_page, images }
    }

    pub fn delta(mut delta: Delta, image: Arc<Image>) -> Self {
        Self::on(image, move |image| delta.next_page(&image.blobs))
    }

    pub fn listing(image: Arc<Image>, keys: KeyRange, selection: Selection, count_max: usize) -> Self {
        Self::on(image, move |image| {
            Ok((delta::list(&image.machine, &keys, &selection, count_max, &image.blobs)?, true))
        })
    }

    pub fn staged_listing(
        image: Arc<Image>,
        point: u64,
        range: (KeyPosition, KeyPosition),
        selection: Selection,
        count_max: usize,
    ) -> Self {
        Self::on(image, move |image| {
            Ok((delta::list_staged(&image.machine, point, range, &selection, count_max, &image.blobs)?, true))
        })
    }

    fn on(image: Arc<Image>, mut next_page: impl FnMut(&Image) -> PageResult + Send + 'static) -> Self {
        Self { images: vec![Arc::downgrade(&image)], next_page: Box::new(move || next_page(&image)) }
    }
}

#[derive(Default)]
pub(super) struct Readings(BTreeMap<u64, Reading>);

pub(super) struct Reading {
    /// The shard and the id of the point that it reads, if it reads one.
    point: Option<(ShardId, u64)>,
    /// `None` after the last page.
    work: Arc<Mutex<Option<NextPage>>>,
    images: Vec<Weak<Image>>,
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
        let images = work.images;
        let work = Arc::new(Mutex::new(Some(work.next_page)));
        self.0.insert(
            id,
            Reading { point, page: next_page(&work), work, images, number: 0, used_at: Instant::now() },
        );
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

    /// Removes the readings of some points, and those that keep an image which is gone.
    pub fn end(&mut self, is_gone: impl Fn(&(ShardId, u64)) -> bool) -> Vec<Reading> {
        let must_end = |reading: &Reading| {
            reading.point.as_ref().is_some_and(&is_gone)
                || reading.images.iter().filter_map(Weak::upgrade).any(|image| image.is_gone())
        };
        self.0.extract_if(.., |_, reading| must_end(reading)).map(|(_, it)| it).collect()
    }

    pub fn end_idle(&mut self, idle_max: Duration) {
        self.0.retain(|_, reading| reading.used_at.elapsed() <= idle_max);
    }
}

fn next_page(work: &Arc<Mutex<Option<NextPage>>>) -> Shared<BoxFuture<'static, PageResult>> {
    let work = Arc::clone(work);
    let compute = move || {
        let mut work = work.lock();
        let page = work.as_mut().ok_or(PointError::PointGone)?();
        if !matches!(page, Ok((_, false))) {
            *work = None;
        }
        page
    };
    offload(compute).map(|page| page.unwrap_or(Err(PointError::PointGone))).boxed().shared()
}
