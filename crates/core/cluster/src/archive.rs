//! What a cluster knows of its archive, and which archiver may write it.

mod inventory;

use rivermark_types::{UnixMillis, versions};

pub use self::inventory::{Chain, ChainState, Inventory, LostPoints, Shrinkage};
use crate::outcome::Rejection;

/// An archiver reports every two seconds, so one that is silent for longer is gone.
pub const SILENT_MS_MAX: u64 = 15_000;

/// What the archiver has reported last. It changes too often to be part of the topology.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveProgress {
    /// Each process chooses its own at random.
    pub archiver: u64,
    /// Set in the last report of an archiver that was told to stop.
    pub is_stopped: bool,
    pub location: String,
    pub interval_ms: u64,
    pub reported_at: UnixMillis,
    /// The archive has all writes that were acknowledged at this time. `None` until it has a point.
    pub complete_at: Option<UnixMillis>,
    /// How long before the report that was, or else the first report.
    pub lag_ms: u64,
    /// What keeps the archiver from storing points. Empty if nothing does.
    pub problem: String,
    /// What needs a person, although points are stored.
    pub warning: String,
    /// Needs `versions::ARCHIVE_INVENTORY`.
    pub state: ArchiveState,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveState {
    /// A report without one leaves the last one in place.
    pub inventory: Option<Inventory>,
    /// How long before the report the archiver has compared the files of its last chain with a listing.
    pub unchecked_ms: u64,
    /// These two stay until an operator acknowledges them.
    pub lost: Option<LostPoints>,
    pub aged_out: Option<LostPoints>,
    /// Why the last archiver did not start. Empty if it did.
    pub start_problem: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchiveChange {
    Report {
        progress: ArchiveProgress,
        /// The time of another archiver's last report. If that one has been silent since, this one takes over. So a takeover does not
        /// depend on any two clocks agreeing.
        replaces: Option<UnixMillis>,
    },
    Forget,
    /// An archiver has given up before it could register.
    FailStart {
        location: String,
        problem: String,
        now: UnixMillis,
    },
    AcknowledgeLoss,
    /// Says whether the cluster's data comes from one that was archived.
    Expect {
        is_expected: bool,
    },
}

impl ArchiveProgress {
    /// A report from the future counts as old, because it would otherwise hide an archiver that has died.
    pub fn silent_ms(&self, now: UnixMillis) -> u64 {
        now.get().abs_diff(self.reported_at.get())
    }

    pub fn age_ms(&self, now: UnixMillis) -> u64 {
        self.lag_ms.saturating_add(self.silent_ms(now))
    }

    fn updated(self, mut report: Self, replaces: Option<UnixMillis>) -> Result<Self, Rejection> {
        if self.archiver != report.archiver && !self.is_stopped && replaces != Some(self.reported_at) {
            return Err(Rejection::OtherArchiver { location: self.location, reported_at: self.reported_at });
        }
        if report.location != self.location {
            return Ok(report);
        }
        // An archiver that restarts and fails all the time must not make its archive look recent.
        if report.complete_at.is_none() {
            report.complete_at = self.complete_at;
            report.lag_ms = self.age_ms(report.reported_at);
        }
        let noticed_at = report.reported_at;
        let state = &mut report.state;
        state.lost = self.state.lost;
        state.aged_out = self.state.aged_out;
        match (&state.inventory, self.state.inventory, self.complete_at) {
            (None, earlier, _) => state.inventory = earlier,
            (Some(inventory), Some(earlier), _) => {
                let shrinkage = inventory.shrinkage_since(&earlier, noticed_at);
                state.lost = shrinkage.lost.or(state.lost);
                state.aged_out = shrinkage.aged_out.or(state.aged_out);
            }
            // An archiver of the previous release has reported only the time of its last point.
            (Some(inventory), None, Some(since))
                if inventory.restorable_from().is_none_or(|from| from > since) =>
            {
                state.lost = Some(LostPoints { noticed_at, since, is_total: true });
            }
            (Some(_), None, _) => {}
        }
        Ok(report)
    }
}

impl ArchiveChange {
    pub fn version(&self) -> u32 {
        match self {
            Self::Report { progress, .. } if progress.state == ArchiveState::default() => versions::POINTS,
            Self::Forget => versions::POINTS,
            _ => versions::ARCHIVE_INVENTORY,
        }
    }

    /// Whether the cluster should have an archive afterwards. `None` if that stays as it is.
    pub(crate) fn expectation(&self) -> Option<bool> {
        match self {
            Self::Report { .. } => Some(true),
            Self::Forget => Some(false),
            Self::Expect { is_expected } => Some(*is_expected),
            Self::FailStart { .. } | Self::AcknowledgeLoss => None,
        }
    }

    /// Returns what the cluster knows afterwards.
    pub(crate) fn apply(
        &self,
        known: Option<&ArchiveProgress>,
    ) -> Result<Option<ArchiveProgress>, Rejection> {
        Ok(match (self, known.cloned()) {
            (Self::Report { progress, .. }, None) => Some(progress.clone()),
            (Self::Report { progress, replaces }, Some(known)) => {
                Some(known.updated(progress.clone(), *replaces)?)
            }
            (Self::FailStart { location, problem, now }, known) => {
                let first = || ArchiveProgress {
                    is_stopped: true,
                    location: location.clone(),
                    reported_at: *now,
                    ..ArchiveProgress::default()
                };
                let mut progress = known.unwrap_or_else(first);
                // The next report of an archiver that runs would only remove it again.
                if progress.is_stopped || progress.silent_ms(*now) > SILENT_MS_MAX {
                    progress.state.start_problem.clone_from(problem);
                }
                Some(progress)
            }
            (Self::AcknowledgeLoss, Some(mut known)) => {
                known.state.lost = None;
                known.state.aged_out = None;
                Some(known)
            }
            (Self::Expect { .. }, known) => known,
            (Self::Forget | Self::AcknowledgeLoss, _) => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(archiver: u64, reported_at: u64) -> ArchiveProgress {
        ArchiveProgress {
            archiver,
            location: "a".into(),
            reported_at: UnixMillis::new(reported_at),
            ..Default::default()
        }
    }

    fn report(
        known: &ArchiveProgress,
        progress: ArchiveProgress,
        replaces: Option<u64>,
    ) -> Option<ArchiveProgress> {
        ArchiveChange::Report { progress, replaces: replaces.map(UnixMillis::new) }
            .apply(Some(known))
            .ok()
            .flatten()
    }

    #[test]
    fn another_archiver_takes_over_only_from_one_that_is_stopped_or_silent() {
        let first = progress(1, 100);
        assert!(report(&first, progress(1, 200), None).is_some());
        assert!(report(&first, progress(2, 1 << 40), None).is_none());
        assert!(report(&first, progress(2, 200), Some(99)).is_none());
        assert!(report(&first, progress(2, 200), Some(100)).is_some());
        assert!(report(&ArchiveProgress { is_stopped: true, ..first }, progress(2, 200), None).is_some());
    }

    #[test]
    fn a_loss_outlasts_a_restart_until_it_is_acknowledged() {
        let listing = |archiver, points| {
            let chain =
                Chain { number: 1, began_at: UnixMillis::new(7), points, bytes: 0, state: ChainState::Open };
            let inventory = Some(Inventory::new(vec![chain], true));
            ArchiveProgress {
                state: ArchiveState { inventory, ..Default::default() },
                ..progress(archiver, 100)
            }
        };
        let registered = report(&listing(1, 3), progress(2, 100), Some(100)).unwrap();
        let shrunk = report(&registered, listing(2, 2), None).unwrap();
        let restarted = report(&shrunk, listing(3, 9), Some(100)).unwrap();
        assert_eq!(restarted.state.lost.map(|lost| lost.since.get()), Some(7));
        assert_eq!(ArchiveChange::AcknowledgeLoss.apply(Some(&restarted)), Ok(Some(listing(3, 9))));
    }

    #[test]
    fn a_failed_start_counts_unless_an_archiver_runs() {
        let is_recorded = |known: Option<ArchiveProgress>, now| {
            let change = ArchiveChange::FailStart {
                location: "b".into(),
                problem: "denied".into(),
                now: UnixMillis::new(now),
            };
            change.apply(known.as_ref()).unwrap().unwrap().state.start_problem == "denied"
        };
        assert!(is_recorded(None, 0));
        assert!(!is_recorded(Some(progress(1, 0)), SILENT_MS_MAX));
        assert!(is_recorded(Some(progress(1, 0)), SILENT_MS_MAX + 1));
        assert!(is_recorded(Some(ArchiveProgress { is_stopped: true, ..progress(1, 0) }), 0));
    }

    #[test]
    fn the_age_grows_through_a_restart_until_a_point_is_stored() {
        let complete_at = Some(UnixMillis::new(90));
        let first = ArchiveProgress { complete_at, lag_ms: 10, ..progress(1, 100) };
        let second = report(&first, progress(2, 500), Some(100)).unwrap();
        assert_eq!((second.complete_at, second.age_ms(UnixMillis::new(600))), (complete_at, 510));
        let elsewhere =
            report(&second, ArchiveProgress { location: "b".into(), ..progress(2, 700) }, None).unwrap();
        assert_eq!((elsewhere.complete_at, elsewhere.lag_ms), (None, 0));
        assert_eq!(elsewhere.age_ms(UnixMillis::new(200)), 500);
    }
}
