//! ACL LOG: the requests that this node denied, newest first. As in Redis, similar denials within a minute share one
//! entry.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

/// Denials that are further apart get separate entries.
const GROUPING_WINDOW_MS: u64 = 60_000;
/// How many of the newest entries are searched for a similar one.
const SEARCHED_ENTRIES: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The user may not run the command.
    Command,
    /// The user may not touch a key.
    Key,
    Auth,
    /// The user may not use a database.
    Database,
    /// The user may not use a channel.
    Channel,
}

impl Reason {
    /// All reasons, in the order of the log's counters.
    pub const ALL: [Self; 5] = [Self::Command, Self::Key, Self::Auth, Self::Database, Self::Channel];

    /// The name in ACL LOG.
    pub fn name(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Key => "key",
            Self::Auth => "auth",
            Self::Database => "database",
            Self::Channel => "channel",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Context {
    /// Outside of a transaction.
    TopLevel,
    /// Between MULTI and EXEC, or in EXEC.
    Multi,
    /// In a script.
    Lua,
}

impl Context {
    /// The name in ACL LOG.
    pub fn name(self) -> &'static str {
        match self {
            Self::TopLevel => "toplevel",
            Self::Multi => "multi",
            Self::Lua => "lua",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    pub reason: Reason,
    pub context: Context,
    /// The command name, the key, or the command that attempted the login.
    pub object: Bytes,
    /// The user who tried.
    pub username: Bytes,
}

#[derive(Clone, Debug)]
pub struct Entry {
    pub attempt: Attempt,
    /// How many similar denials the entry represents.
    pub count: u64,
    /// The connection of the latest denial, as CLIENT LIST shows it.
    pub client: String,
    /// Counts the entries of this node from zero.
    pub id: u64,
    /// The Unix time of the first denial.
    pub created_ms: u64,
    /// The Unix time of the latest denial.
    pub updated_ms: u64,
}

#[derive(Debug, Default)]
pub struct AclLog {
    entries: Mutex<VecDeque<Entry>>,
    next_id: AtomicU64,
    counts: [AtomicU64; Reason::ALL.len()],
}

impl AclLog {
    /// Records a denial, and keeps the newest `entries_max` entries. `client` is the connection as CLIENT LIST shows
    /// it.
    pub fn record(&self, attempt: Attempt, now_ms: u64, client: String, entries_max: usize) {
        self.counts[attempt.reason as usize].fetch_add(1, Ordering::Relaxed);
        let mut entries = self.entries.lock();
        let is_similar = |entry: &Entry| {
            entry.attempt == attempt && now_ms.abs_diff(entry.updated_ms) <= GROUPING_WINDOW_MS
        };
        let found = entries.iter().take(SEARCHED_ENTRIES).position(is_similar);
        let entry = match found.and_then(|at| entries.remove(at)) {
            Some(entry) => Entry { count: entry.count + 1, client, updated_ms: now_ms, ..entry },
            None => Entry {
                attempt,
                count: 1,
                client,
                id: self.next_id.fetch_add(1, Ordering::Relaxed),
                created_ms: now_ms,
                updated_ms: now_ms,
            },
        };
        entries.push_front(entry);
        entries.truncate(entries_max);
    }

    /// Returns the newest entries, at most `count`.
    pub fn newest(&self, count: usize) -> Vec<Entry> {
        self.entries.lock().iter().take(count).cloned().collect()
    }

    /// Deletes all entries. The counts stay.
    pub fn reset(&self) {
        self.entries.lock().clear();
    }

    pub fn count(&self, reason: Reason) -> u64 {
        self.counts[reason as usize].load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt(object: &str) -> Attempt {
        Attempt {
            reason: Reason::Command,
            context: Context::TopLevel,
            object: Bytes::copy_from_slice(object.as_bytes()),
            username: Bytes::from_static(b"bob"),
        }
    }

    fn summary(log: &AclLog) -> Vec<(String, u64)> {
        let text = |entry: &Entry| String::from_utf8_lossy(&entry.attempt.object).into_owned();
        log.newest(usize::MAX).iter().map(|entry| (text(entry), entry.count)).collect()
    }

    #[test]
    fn similar_denials_share_an_entry_and_the_newest_is_first() {
        let log = AclLog::default();
        for (object, now_ms) in [("xadd", 0), ("xlen", 1), ("xadd", 60_000), ("xadd", 120_001)] {
            log.record(attempt(object), now_ms, String::new(), 128);
        }
        let expected = [("xadd", 1), ("xadd", 2), ("xlen", 1)];
        assert_eq!(summary(&log), expected.map(|(object, count)| (object.to_owned(), count)));
        let newest = log.newest(2);
        assert_eq!((newest[0].id, newest[1].id), (2, 0));
        assert_eq!((newest[1].created_ms, newest[1].updated_ms), (0, 60_000));
        assert_eq!(log.count(Reason::Command), 4);
        log.reset();
        assert_eq!((summary(&log).len(), log.count(Reason::Command)), (0, 4));
    }

    #[test]
    fn the_log_is_bounded() {
        let log = AclLog::default();
        for (number, expected) in [(0, 1), (1, 2), (2, 3), (3, 3), (4, 3)] {
            log.record(attempt(&number.to_string()), 0, String::new(), 3);
            assert_eq!(summary(&log).len(), expected);
        }
        assert_eq!(summary(&log)[0].0, "4");
        log.record(attempt("x"), 0, String::new(), 0);
        assert_eq!(summary(&log), []);
    }
}
