//! Keeps one router's slow scripts from holding back those of another for good.
//!
//! Once a batch has had its time, all later scripts are postponed. Their routers send them again at the same moment, so the same one could
//! always come second. The session that has waited longest therefore runs one script although the time is up.

use std::collections::VecDeque;

use rivermark_types::SessionId;
use rivermark_types::limits::NODES_MAX;

/// The sessions that were postponed without having run a script in their batch, oldest first. Only the leader has this.
#[derive(Debug, Default)]
pub struct WaitingSessions(VecDeque<SessionId>);

impl WaitingSessions {
    /// The session that has waited longest, of those in a batch.
    pub(super) fn next(&self, is_in_batch: impl Fn(SessionId) -> bool) -> Option<SessionId> {
        self.0.iter().copied().find(|session| is_in_batch(*session))
    }

    pub(super) fn note_served(&mut self, session: SessionId) {
        self.0.retain(|waiting| *waiting != session);
    }

    pub(super) fn note_postponed(&mut self, session: SessionId) {
        if !self.0.contains(&session) {
            self.0.push_back(session);
        }
        // Those that never return must not pile up.
        if self.0.len() > NODES_MAX {
            self.0.pop_front();
        }
    }
}
