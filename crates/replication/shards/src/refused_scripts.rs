//! The scripts that this node has refused as a leader, for its log, its metrics and the status.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_script::{Cause, Refusal};
use tokio::time::Instant;

const LOG_TARGET: &str = "rivermark_server::scripts";
/// A client may repeat a refused script all the time.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How long a script counts as refused after its last refusal.
const REMEMBERED_FOR: Duration = Duration::from_secs(10 * 60);
/// A program may send a new script with every call. Further ones are only counted.
const REMEMBERED_MAX: usize = 32;

#[derive(Debug, Default)]
pub struct RefusedScripts {
    totals: Mutex<BTreeMap<Cause, u64>>,
    /// In the order of their first refusals.
    recent: Mutex<Vec<Recent>>,
}

#[derive(Debug)]
struct Recent {
    last: Refusal,
    count: u64,
    last_at: Instant,
    logged_at: Option<Instant>,
}

impl RefusedScripts {
    pub(crate) fn record(&self, refusal: Refusal) {
        *self.totals.lock().entry(refusal.cause).or_default() += 1;
        let now = Instant::now();
        let mut recent = self.recent.lock();
        recent.retain(|known| now < known.last_at + REMEMBERED_FOR);
        let is_same =
            |known: &Recent| (&known.last.script, known.last.cause) == (&refusal.script, refusal.cause);
        if !recent.iter().any(is_same) && recent.len() < REMEMBERED_MAX {
            recent.push(Recent { last: refusal.clone(), count: 0, last_at: now, logged_at: None });
        }
        let Some(known) = recent.iter_mut().find(|known| is_same(known)) else { return };
        known.count += 1;
        known.last_at = now;
        if known.logged_at.is_none_or(|at| now >= at + LOG_INTERVAL) {
            known.logged_at = Some(now);
            let Refusal { script, key, cause } = &refusal;
            tracing::warn!(target: LOG_TARGET, limit = cause.name(), key, times = known.count, "refused the {script}, which wrote nothing");
        }
        known.last = refusal;
    }

    /// Since the node started.
    pub fn total(&self, cause: Cause) -> u64 {
        self.totals.lock().get(&cause).copied().unwrap_or(0)
    }

    /// The last refusal of each script and cause in the last ten minutes, and how many there were.
    pub fn recent(&self) -> Vec<(Refusal, u64)> {
        let recent = self.recent.lock();
        let current = recent.iter().filter(|known| known.last_at.elapsed() < REMEMBERED_FOR);
        current.map(|known| (known.last.clone(), known.count)).collect()
    }

    pub(crate) fn forget_recent(&self) {
        self.recent.lock().clear();
    }
}
