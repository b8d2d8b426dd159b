//! Carries the edits that lead to one point from the source to the standby.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use rivermark_commands::command::Fragment;
use rivermark_commands::point::{
    KeyRange, KeySummary, Page, PointError, PreviousState, ReadRequest, ReadTask, Selection,
};
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_types::{KeyPosition, ShardId, Slot, StreamKey, StreamUid};

use crate::messages::{Point, PointShard, StageRequest, StagedChange};
use crate::sites::{Done, Failure, Site, Sites, call};

/// Bounds the readings, each of which has a page in flight.
const READINGS_AT_ONCE: usize = 4;
const LISTED_KEYS_MAX: u32 = 16_384;
/// Bounds a step of the regular comparison, which runs between two points.
const CHECKED_KEYS_MAX: u32 = 2048;

pub(crate) struct Transfer<'a, S: Sites> {
    sites: &'a S,
    selection: &'a Selection,
    point: &'a Point,
    epoch: u64,
    /// Whether the copy is incomplete, so that edits take effect at once.
    is_direct: bool,
    /// How many more bytes of edits even a full standby takes.
    pub bytes_beyond_limits: Cell<u64>,
    /// Set before anything is sent to be staged.
    pub has_written: Cell<bool>,
    /// The standby's shards that have staged something.
    pub staged: RefCell<BTreeSet<ShardId>>,
    /// The size of the edits that the standby has staged.
    pub staged_bytes: Cell<u64>,
    /// Set if nobody knows whether the standby has taken a request, or will yet take it.
    pub is_staging_in_doubt: Cell<bool>,
    /// Whether it began with what was staged for an earlier point.
    is_resumed: Cell<bool>,
    failure: RefCell<Option<Failure<S::Error>>>,
    departed: RefCell<BTreeMap<StreamUid, StreamKey>>,
    /// Each with its shard at the source.
    arrived: RefCell<Vec<(ShardId, StreamKey, StreamUid)>>,
}

impl<'a, S: Sites> Transfer<'a, S> {
    pub fn new(
        sites: &'a S,
        selection: &'a Selection,
        point: &'a Point,
        epoch: u64,
        is_direct: bool,
    ) -> Self {
        Self {
            sites,
            selection,
            point,
            epoch,
            is_direct,
            bytes_beyond_limits: Cell::new(0),
            has_written: Cell::new(false),
            staged: RefCell::default(),
            staged_bytes: Cell::new(0),
            is_staging_in_doubt: Cell::new(false),
            is_resumed: Cell::new(false),
            failure: RefCell::new(None),
            departed: RefCell::default(),
            arrived: RefCell::default(),
        }
    }

    /// Takes over what is staged for an earlier point. All shards must then be compared.
    pub async fn resume(&self, earlier: u64) -> Done<S> {
        self.is_resumed.set(true);
        self.stage(StagedChange::Resume(earlier)).await.map(drop)
    }

    /// Stages all edits. The standby has the point `previous`, as far as the source's shards know it.
    pub async fn run(&self, previous: u64) -> Done<S> {
        self.run_all(self.point.shards.iter().map(|shard| self.copy_shard(shard, previous))).await?;
        let arrived = self.arrived.take().into_iter();
        self.run_all(arrived.map(|(shard, key, uid)| self.copy_arrival(shard, key, uid))).await
    }

    /// After a failure, the other readings end at their next page. So no request to stage is left on its way.
    async fn run_all(&self, readings: impl Iterator<Item = impl Future<Output = Done<S>>>) -> Done<S> {
        let mut results = stream::iter(readings).buffer_unordered(READINGS_AT_ONCE);
        while let Some(result) = results.next().await {
            if let Err(failure) = result {
                self.failure.borrow_mut().get_or_insert(failure);
            }
        }
        self.failure.take().map_or(Ok(()), Err)
    }

    /// Compares some keys of a standby that has this point. Returns one that differs, and where the keys go on.
    pub async fn check(&self, from: KeyPosition) -> Done<S, (Option<StreamKey>, Option<KeyPosition>)> {
        let ranges = self
            .point
            .shards
            .iter()
            .flat_map(|it| it.slots.iter().map(|slots| (it.shard, positions_of(*slots))));
        let Some((shard, (_, last))) =
            ranges.into_iter().find(|(_, (first, last))| (*first..=*last).contains(&from))
        else {
            return Ok((None, None));
        };
        let (task, compared) = self.comparison(from, last, CHECKED_KEYS_MAX, false).await?;
        let page = self.page(Site::Source, &mut self.request(Some(shard), task)).await?;
        Ok((page.fragments.into_iter().next().map(|fragment| fragment.key), compared.next()))
    }

    async fn copy_shard(
        &self,
        PointShard { shard, slots, previous: state, .. }: &PointShard,
        previous: u64,
    ) -> Done<S> {
        match state {
            PreviousState::Unchanged => {}
            PreviousState::Changed => {
                self.copy(*shard, ReadTask::Changes { previous, point: self.point.id }).await?
            }
            PreviousState::Missing => {
                for (first, last) in slots.iter().copied().map(positions_of) {
                    let mut next = Some(first);
                    while let Some(from) = next.filter(|from| *from <= last) {
                        // A renamed stream is copied from its visible key, which may differ from the staged one.
                        let defers_arrivals = !self.is_direct && !self.is_resumed.get();
                        let (task, compared) =
                            self.comparison(from, last, LISTED_KEYS_MAX, defers_arrivals).await?;
                        self.copy(*shard, task).await?;
                        next = compared.next();
                    }
                }
            }
        }
        Ok(())
    }

    /// Lists the standby's first keys in a range. Returns the task that compares them, and the last position that it covers.
    async fn comparison(
        &self,
        first: KeyPosition,
        last: KeyPosition,
        count_max: u32,
        defers_arrivals: bool,
    ) -> Done<S, (ReadTask, KeyPosition)> {
        let Page { listed, listed_up_to, .. } =
            if self.is_resumed.get() && !mutants::is_on(Mutant::ResumeWithoutStaged) {
                let task = ReadTask::ListStaged { point: self.point.id, first, last, count_max };
                self.page(Site::Standby, &mut self.request(None, task)).await?
            } else {
                self.list(KeyRange::Between(first, last), count_max).await?
            };
        let last = listed_up_to.unwrap_or(last);
        Ok((
            ReadTask::Compare {
                point: self.point.id,
                keys: KeyRange::Between(first, last),
                listed,
                defers_arrivals,
            },
            last,
        ))
    }

    async fn list(&self, keys: KeyRange, count_max: u32) -> Done<S, Page> {
        self.page(Site::Standby, &mut self.request(None, ReadTask::List { keys, count_max })).await
    }

    /// Copies a stream that is new at its key. If the standby has it under another name, the source sends only what differs from that.
    async fn copy_arrival(&self, shard: ShardId, key: StreamKey, uid: StreamUid) -> Done<S> {
        let former = self.departed.borrow().get(&uid).cloned();
        let listed = self.list(KeyRange::One(former.clone().unwrap_or_else(|| key.clone())), 1).await?.listed;
        if let Some(former) = former
            && !self.stage(StagedChange::Copy(former.clone(), key.clone())).await?
        {
            let mut request = self.request(None, ReadTask::Export(former));
            while request.page == 0 || request.shard.is_some() {
                let fragments = self.page(Site::Standby, &mut request).await?.fragments;
                self.stage_fragments(
                    fragments.into_iter().map(|it| Fragment { key: key.clone(), ..it }).collect(),
                )
                .await?;
            }
        }
        let listed = listed.into_iter().map(|summary| KeySummary { key: key.clone(), ..summary }).collect();
        let keys = KeyRange::One(key);
        self.copy(shard, ReadTask::Compare { point: self.point.id, keys, listed, defers_arrivals: false })
            .await
    }

    async fn copy(&self, shard: ShardId, task: ReadTask) -> Done<S> {
        let mut request = self.request(Some(shard), task);
        while request.shard.is_some() {
            let Page { fragments, departed, arrived, .. } = self.page(Site::Source, &mut request).await?;
            self.departed.borrow_mut().extend(departed.into_iter().map(|(key, uid)| (uid, key.detached())));
            self.arrived
                .borrow_mut()
                .extend(arrived.into_iter().map(|(key, uid)| (shard, key.detached(), uid)));
            self.stage_fragments(fragments).await?;
        }
        Ok(())
    }

    fn request(&self, shard: Option<ShardId>, task: ReadTask) -> ReadRequest {
        ReadRequest {
            reading: rand::random(),
            page: 0,
            shard,
            selection: self.selection.clone(),
            task: Some(task),
        }
    }

    /// Changes the request into that for the next page. After the last page, it has no shard.
    async fn page(&self, site: Site, request: &mut ReadRequest) -> Done<S, Page> {
        let page: Page = loop {
            if self.failure.borrow().is_some() {
                return Err(PointError::PointGone.into());
            }
            match call(self.sites, (site, "READ"), request, &self.selection.patterns).await {
                Err(Failure::Point(PointError::Pending)) => {}
                result => break result?,
            }
        };
        request.page += 1;
        request.shard = page.next;
        request.task = None;
        Ok(page)
    }

    async fn stage_fragments(&self, fragments: Vec<Fragment>) -> Done<S> {
        if fragments.is_empty() {
            return Ok(());
        }
        let bytes = fragments.iter().map(Fragment::bytes).sum::<usize>() as u64;
        self.staged_bytes.update(|staged| staged + bytes);
        let change = if self.is_direct {
            StagedChange::Direct(fragments)
        } else if let Some(left) = self.bytes_beyond_limits.get().checked_sub(bytes) {
            self.bytes_beyond_limits.set(left);
            StagedChange::Shrinking(fragments)
        } else {
            StagedChange::Hidden(fragments)
        };
        self.stage(change).await.map(drop)
    }

    /// Returns whether any shard has staged something.
    async fn stage(&self, change: StagedChange) -> Done<S, bool> {
        self.has_written.set(true);
        let request = StageRequest { epoch: self.epoch, point: self.point.id, change };
        let shards = call(self.sites, (Site::Standby, "STAGE"), &request, &[]).await;
        let shards: Vec<ShardId> = shards.inspect_err(|_| self.is_staging_in_doubt.set(true))?;
        self.staged.borrow_mut().extend(&shards);
        Ok(!shards.is_empty())
    }
}

fn positions_of((first, last): (Slot, Slot)) -> (KeyPosition, KeyPosition) {
    (KeyPosition::of_slot(first), KeyPosition::last_of_slot(last))
}
