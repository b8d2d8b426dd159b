//! What a cluster knows of its archive, and which archiver may write it.

use rivermark_types::UnixMillis;

use crate::outcome::Rejection;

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
}

impl ArchiveProgress {
    /// A report from the future counts as old, because it would otherwise hide an archiver that has died.
    pub fn silent_ms(&self, now: UnixMillis) -> u64 {
        now.get().abs_diff(self.reported_at.get())
    }

    pub fn age_ms(&self, now: UnixMillis) -> u64 {
        self.lag_ms.saturating_add(self.silent_ms(now))
    }
}

impl ArchiveChange {
    /// Returns what the cluster knows afterwards.
    pub(crate) fn apply(
        &self,
        known: Option<&ArchiveProgress>,
    ) -> Result<Option<ArchiveProgress>, Rejection> {
        let Self::Report { progress, replaces } = self else { return Ok(None) };
        let mut progress = progress.clone();
        let Some(known) = known else { return Ok(Some(progress)) };
        if known.archiver != progress.archiver && !known.is_stopped && *replaces != Some(known.reported_at) {
            return Err(Rejection::OtherArchiver {
                location: known.location.clone(),
                reported_at: known.reported_at,
            });
        }
        // An archiver that restarts and fails all the time must not make its archive look recent.
        if progress.complete_at.is_none() && progress.location == known.location {
            progress.complete_at = known.complete_at;
            progress.lag_ms = known.age_ms(progress.reported_at);
        }
        Ok(Some(progress))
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
