//! SAVE and BGSAVE: when this node last took snapshots on demand, and whether it is taking them now.

use std::time::Duration;

use parking_lot::Mutex;
use rivermark_protocol::ReplyError;
use tokio::time::Instant;

use crate::process::clock::unix_time;

#[derive(Debug)]
pub struct Saves {
    state: Mutex<State>,
}

#[derive(Clone, Debug)]
struct State {
    last_unix_s: u64,
    last_took: Option<Duration>,
    last_failed: bool,
    /// When the current save began.
    since: Option<Instant>,
    /// Set by BGSAVE SCHEDULE: another save follows the current one.
    scheduled: bool,
}

/// The save status that INFO shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SaveStatus {
    /// When the last save succeeded, or when the node started if there was none.
    pub last_unix_s: u64,
    /// `None` before the first save.
    pub last_took: Option<Duration>,
    pub last_failed: bool,
    /// How long the current save has taken so far.
    pub running_for: Option<Duration>,
}

impl Saves {
    pub fn new(started_unix_s: u64) -> Self {
        let state = State {
            last_unix_s: started_unix_s,
            last_took: None,
            last_failed: false,
            since: None,
            scheduled: false,
        };
        Self { state: Mutex::new(state) }
    }

    pub fn status(&self) -> SaveStatus {
        let state = self.state.lock();
        SaveStatus {
            last_unix_s: state.last_unix_s,
            last_took: state.last_took,
            last_failed: state.last_failed,
            running_for: state.since.map(|since| since.elapsed()),
        }
    }

    pub(crate) fn begin(&self) -> Result<(), ReplyError> {
        let mut state = self.state.lock();
        if state.since.is_some() {
            return Err(ReplyError::SaveInProgress);
        }
        state.since = Some(Instant::now());
        Ok(())
    }

    /// Ends the current save. Returns whether another one must follow.
    pub(crate) fn end(&self, failed: bool) -> bool {
        let mut state = self.state.lock();
        state.last_took = state.since.take().map(|since| since.elapsed());
        state.last_failed = failed;
        if !failed {
            state.last_unix_s = unix_time().0;
        }
        std::mem::take(&mut state.scheduled)
    }

    pub(crate) fn schedule(&self) {
        self.state.lock().scheduled = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saves_run_one_at_a_time_and_one_more_can_be_scheduled() {
        let saves = Saves::new(5);
        assert_eq!(saves.status().last_unix_s, 5);
        saves.begin().expect("none is in progress");
        assert_eq!(saves.begin(), Err(ReplyError::SaveInProgress));
        assert!(saves.status().running_for.is_some());
        saves.schedule();
        assert!(saves.end(true), "another was scheduled");
        assert_eq!((saves.status().last_unix_s, saves.status().last_failed), (5, true));
        saves.begin().expect("the other one");
        assert!(!saves.end(false));
        let status = saves.status();
        assert!(status.last_unix_s > 5 && status.last_took.is_some() && !status.last_failed);
    }
}
