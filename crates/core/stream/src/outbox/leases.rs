//! Leases that block moves of the keys of a cross-shard request.
//!
//! The shards of such a request execute their parts at different times. A stream that moved in between would escape a
//! deletion, or be counted twice. A lease expires because its holder may die, but it is removed only when a move needs
//! one of its keys. So a holder that still finds it at the end knows that no move has happened, however long the
//! request took.

use std::collections::BTreeMap;
use std::sync::Arc;

use rivermark_commands::command::Scope;
use rivermark_types::limits::{MOVE_LEASE_MS, RECEIPT_MS_MAX};
use rivermark_types::{DatabaseIndex, StreamKey, UnixMillis};

#[derive(Clone, Debug, Default)]
pub(crate) struct Leases(pub BTreeMap<u64, Lease>);

#[derive(Clone, Debug)]
pub(crate) struct Lease {
    pub scope: Arc<Scope>,
    pub since: UnixMillis,
}

impl Lease {
    fn is_in_force(&self, now: UnixMillis) -> bool {
        now.since_ms(self.since) < MOVE_LEASE_MS
    }
}

impl Leases {
    /// Grants or renews a lease.
    pub fn grant(&mut self, id: u64, scope: &Scope, now: UnixMillis) {
        let scope = match scope {
            Scope::Keys(keys) => Scope::Keys(keys.iter().map(StreamKey::detached).collect()),
            other => other.clone(),
        };
        self.0.insert(id, Lease { scope: Arc::new(scope), since: now });
    }

    /// Renews the leases that cover a whole database.
    pub fn renew_for(&mut self, database: DatabaseIndex, now: UnixMillis) {
        let covers = |scope: &Scope| *scope == Scope::All || *scope == Scope::Database(database);
        for lease in self.0.values_mut().filter(|lease| covers(&lease.scope)) {
            lease.since = now;
        }
    }

    pub fn is_any_in_force(&self, now: UnixMillis) -> bool {
        self.0.values().any(|lease| lease.is_in_force(now))
    }

    /// False if the lease had ended.
    pub fn release(&mut self, id: u64) -> bool {
        self.0.remove(&id).is_some()
    }

    /// Whether a move may use a key. If so, the expired leases on that key end.
    pub fn admit_move(&mut self, key: &StreamKey, now: UnixMillis) -> bool {
        let is_protected = self.0.values().any(|lease| lease.is_in_force(now) && lease.scope.contains(key));
        if !is_protected {
            self.0.retain(|_, lease| !lease.scope.contains(key));
        }
        !is_protected
    }

    pub fn forget_abandoned(&mut self, now: UnixMillis) {
        self.0.retain(|_, lease| now.since_ms(lease.since) < RECEIPT_MS_MAX);
    }
}
