//! Decides when to take a point, commits it, and compares the copy with the source from time to time.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use rivermark_commands::point::{PointError, Selection};
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_types::limits::POINT_IDLE_MS_MAX;
use rivermark_types::{KeyPosition, StreamKey, UnixMillis};
use tokio::time::{Instant, sleep, sleep_until};

use crate::messages::{CommitRequest, Point, PointRequest};
use crate::role::RoleInfo;
use crate::session::{Registration, Session};
use crate::sites::{Done, Failure, Site, Sites, call};
use crate::transfer::Transfer;

const POINT_INTERVAL: Duration = Duration::from_millis(200);
/// The time between points is at least this many times as long as the source's writes have waited for the last one.
const INTERVAL_IN_PAUSES: u32 = 25;
const POINT_INTERVAL_MAX: Duration = Duration::from_secs(2);
/// An attempt that loses its point has made the source work in vain.
const LOST_POINT_RETRY_MAX: Duration = Duration::from_secs(15);
/// What is staged takes memory and holds up migrations, so it is dropped after so many failures without progress.
const UNFINISHED_FAILURES_MAX: u32 = 8;
const BYTES_BEYOND_LIMITS_MAX: u64 = 16 << 20;
const KEEP_INTERVAL: Duration = Duration::from_millis(POINT_IDLE_MS_MAX / 4);

#[derive(Clone, Debug)]
pub struct Options {
    /// The same for all followers of one standby.
    pub reader: u64,
    pub selection: Selection,
    /// When the first regular comparison begins, and how long after the end of one the next does.
    pub first_check_after: Duration,
    pub check_interval: Duration,
    /// If the source gives up a point of which so much is staged, the next point builds on that. It must then compare all keys.
    pub resumed_bytes_min: u64,
}

/// A point that was committed.
#[derive(Clone, Debug)]
pub struct Copied {
    pub time: UnixMillis,
    /// A key that should have been equal to the source's, and was not. The next point repairs all such keys.
    pub differing: Option<StreamKey>,
    /// Whether a regular comparison has just ended, and found every key equal.
    pub is_verified: bool,
}

/// What the standby has.
#[derive(Clone, Copy, Debug)]
struct CopyState {
    /// Its point, or 0.
    point: u64,
    is_complete: bool,
}

impl CopyState {
    fn was_copied_by_key(self) -> bool {
        self.is_complete && self.point == 0
    }
}

/// What the standby has staged of a point that could not be read to its end.
#[derive(Clone, Copy, Debug)]
struct Unfinished {
    registration: Registration,
    point: u64,
    bytes: u64,
    /// The follower's count of failures when it last grew.
    failures: u32,
}

pub struct Follower {
    options: Options,
    /// What the standby has, as of this registration.
    known: Option<(Registration, CopyState)>,
    /// Set while something may be staged, or on its way, that will never be committed.
    needs_new_id: bool,
    unfinished: Option<Unfinished>,
    /// How many points in a row the source has given up.
    lost_points: u32,
    /// Set if the copy may not equal its point.
    must_compare: bool,
    failures: u32,
    next_point_at: Instant,
    check_at: Instant,
    /// Where the regular comparison goes on.
    check_from: KeyPosition,
    /// The size of the source's data at the last point that was taken.
    source_bytes: u64,
    /// The same at the last point that this follower has committed.
    copied_bytes: Option<u64>,
}

impl Follower {
    pub fn new(options: Options) -> Self {
        let now = Instant::now();
        Self {
            known: None,
            needs_new_id: false,
            unfinished: None,
            lost_points: 0,
            must_compare: false,
            failures: 0,
            next_point_at: now,
            check_at: now + options.first_check_after,
            check_from: KeyPosition::START,
            source_bytes: 0,
            copied_bytes: None,
            options,
        }
    }

    /// Waits until the next point is due, and makes it the standby's copy. It may be called again after any failure.
    ///
    /// # Errors
    /// No point is known to be committed. The standby's last one is intact.
    pub async fn step<S: Sites>(&mut self, sites: &S, session: &Session) -> Done<S, Copied> {
        // Before the wait, so that a migration or the old copy need not wait for what was staged in vain.
        let (registration, state) = self.register(sites, session).await?;
        sleep_until(self.next_point_at).await;
        let began = Instant::now();
        let failure = match self.copy_point(sites, session, registration, state).await {
            Ok(copied) => {
                self.failures = 0;
                self.lost_points = 0;
                return Ok(copied);
            }
            Err(failure) => failure,
        };
        self.failures = self.failures.saturating_add(1);
        self.next_point_at =
            began + (POINT_INTERVAL * self.failures.min(u8::MAX.into())).min(POINT_INTERVAL_MAX);
        if self.unfinished.take_if(|it| self.failures - it.failures > UNFINISHED_FAILURES_MAX).is_some() {
            self.needs_new_id = true;
        }
        match failure {
            Failure::Point(PointError::PointGone) => {
                let wait = POINT_INTERVAL * 2u32.pow(self.lost_points.min(u8::BITS));
                self.lost_points += 1;
                self.next_point_at = Instant::now() + wait.min(LOST_POINT_RETRY_MAX);
            }
            Failure::Point(PointError::Mismatch) => self.must_compare = true,
            Failure::Point(PointError::Full) if state.was_copied_by_key() => {
                // The new id frees what is staged, so that the old copy has its room again.
                self.register(sites, session).await?;
                return Err(Failure::NoRoomForFirstPoint { source_bytes: self.source_bytes });
            }
            Failure::Loss(_) => session.record_loss(sites).await?,
            _ => {}
        }
        Err(failure)
    }

    async fn register<S: Sites>(
        &mut self,
        sites: &S,
        session: &Session,
    ) -> Done<S, (Registration, CopyState)> {
        let registration = session.register(sites, std::mem::take(&mut self.needs_new_id)).await?;
        let state = match self.known.take() {
            Some((known, state)) if known == registration => state,
            _ => {
                let info = RoleInfo::read(sites, Site::Standby).await?;
                CopyState { point: info.point, is_complete: info.complete_at.is_some() }
            }
        };
        Ok(*self.known.insert((registration, state)))
    }

    async fn copy_point<S: Sites>(
        &mut self,
        sites: &S,
        session: &Session,
        registration: Registration,
        state: CopyState,
    ) -> Done<S, Copied> {
        let selection = self.options.selection.clone();
        // A new registration has dropped it.
        self.unfinished.take_if(|unfinished| unfinished.registration != registration);
        let previous = if self.must_compare || self.unfinished.is_some() { 0 } else { state.point };
        let request = PointRequest {
            reader: self.options.reader,
            previous,
            selection: selection.clone(),
            failures: self.failures,
            keep: None,
        };
        let was_restoring = session.has_unfinished_restore();
        let asked_at = Instant::now();
        let point: Point = call(sites, (Site::Source, "POINT"), &request, &selection.patterns).await?;
        let interval = Duration::from_micros(point.paused_us) * INTERVAL_IN_PAUSES;
        self.next_point_at = asked_at + interval.clamp(POINT_INTERVAL, POINT_INTERVAL_MAX);
        self.source_bytes = point.stored_bytes;
        session.verify_point(sites, &point).await?;
        // The restore may have ended between the point and the check.
        let commit_options = commit_options(sites, was_restoring || session.has_unfinished_restore()).await?;

        let transfer = Transfer::new(sites, &selection, &point, registration.epoch, !state.is_complete);
        let earlier = self.unfinished.take();
        if let Some(unfinished) = earlier {
            self.needs_new_id = true;
            transfer.staged_bytes.set(unfinished.bytes);
            // A standby of the previous release does not know the request. The next step then starts over.
            transfer.resume(unfinished.point).await.map_err(|_| PointError::PointGone)?;
        } else {
            transfer.bytes_beyond_limits.set(bytes_beyond_limits(
                state,
                self.copied_bytes,
                point.stored_bytes,
            ));
        }
        let staged = tokio::select! {
            staged = transfer.run(previous) => staged,
            never = keep(sites, PointRequest { keep: Some(point.id), ..request }) => match never {},
        };
        let bytes = transfer.staged_bytes.get();
        if matches!(staged, Err(Failure::Point(PointError::PointGone) | Failure::Site(_)))
            && state.is_complete
            && !transfer.is_staging_in_doubt.get()
            && bytes >= self.options.resumed_bytes_min
        {
            let failures =
                earlier.filter(|earlier| earlier.bytes == bytes).map_or(self.failures, |it| it.failures);
            self.unfinished = Some(Unfinished { registration, point: point.id, bytes, failures });
        }
        self.needs_new_id = self.unfinished.is_none() && (staged.is_ok() || transfer.has_written.get());
        staged?;
        let commit = CommitRequest {
            follower: registration.follower,
            point: point.id,
            time: point.time,
            lag_ms: asked_at.elapsed().as_millis() as u64,
            completion: point.completion.clone(),
            staged: transfer.staged.take().into_iter().collect(),
        };
        call::<S, bool>(sites, (Site::Standby, "COMMIT"), &commit, &commit_options).await?;
        self.needs_new_id = false;
        self.must_compare = false;
        self.copied_bytes = Some(point.stored_bytes);
        self.known = Some((registration, CopyState { point: point.id, is_complete: true }));

        let mut copied = Copied { time: point.time, differing: None, is_verified: false };
        // After a failure, the next point compares the same keys.
        if Instant::now() >= self.check_at
            && let Ok((differing, next)) = transfer.check(self.check_from).await
        {
            copied.is_verified = differing.is_none() && next.is_none();
            self.must_compare = differing.is_some();
            self.check_from = next.filter(|_| differing.is_none()).unwrap_or(KeyPosition::START);
            if self.check_from == KeyPosition::START {
                self.check_at = Instant::now() + self.options.check_interval;
            }
            copied.differing = differing;
        }
        Ok(copied)
    }
}

/// Returns the options of XSTANDBY COMMIT. A standby of the previous release would refuse RESTORING.
async fn commit_options<S: Sites>(sites: &S, has_unfinished_restore: bool) -> Done<S, Vec<Bytes>> {
    if has_unfinished_restore
        && !mutants::is_on(Mutant::HideRestoreOfSource)
        && RoleInfo::read(sites, Site::Standby).await?.has_unfinished_restore.is_some()
    {
        return Ok(vec!["RESTORING".into()]);
    }
    Ok(Vec::new())
}

/// Returns how many bytes of edits even a full standby takes. It must get the deletions that free its memory, so that is as much as the
/// source has shrunk by.
fn bytes_beyond_limits(state: CopyState, copied_bytes: Option<u64>, source_bytes: u64) -> u64 {
    match copied_bytes {
        Some(copied) => copied.saturating_sub(source_bytes).min(BYTES_BEYOND_LIMITS_MAX),
        // A new follower does not know whether the source has shrunk since the standby's point.
        None if state.point != 0 => BYTES_BEYOND_LIMITS_MAX,
        None => 0,
    }
}

/// Keeps the other shards from giving up the point while one takes long to copy.
async fn keep<S: Sites>(sites: &S, request: PointRequest) -> Infallible {
    loop {
        sleep(KEEP_INTERVAL).await;
        // The transfer meets the same fault, if it matters.
        let _ = call::<S, Point>(sites, (Site::Source, "POINT"), &request, &request.selection.patterns).await;
    }
}
