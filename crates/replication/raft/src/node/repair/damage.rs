//! Records of damage to a node's data.

use std::sync::atomic::AtomicU64;

use crate::error::ReplicaError;

/// A replica that is out of service, or about to be replaced.
#[derive(Clone, Debug)]
pub(crate) struct ReplicaDamage {
    /// Describes the damage.
    pub(crate) what: String,
    /// The number of the replica that will take its place; `None` if its data must be kept.
    pub(crate) successor: Option<u64>,
    /// Why it has not been rebuilt yet.
    pub(crate) obstacle: Option<String>,
}

impl ReplicaDamage {
    pub(crate) fn error(&self) -> ReplicaError {
        if self.successor.is_none() {
            return ReplicaError::Inconsistent(self.what.clone());
        }
        ReplicaError::Corrupt(match &self.obstacle {
            Some(obstacle) => format!("{}; cannot be rebuilt yet: {obstacle}", self.what),
            None => self.what.clone(),
        })
    }
}

/// Scrub and rebuild counters since the node started.
#[derive(Debug, Default)]
pub struct ScrubCounters {
    /// Complete passes over all data.
    pub passes: AtomicU64,
    /// Bytes read.
    pub bytes: AtomicU64,
    /// Damaged places in the log.
    pub log_damage: AtomicU64,
    /// Damaged snapshots.
    pub snapshot_damage: AtomicU64,
    /// How often a damaged copy of the node's identity was rewritten.
    pub identity_damage: AtomicU64,
    /// How often the cache was found damaged.
    pub cache_damage: AtomicU64,
    /// Damaged replicas whose data was removed, to be rebuilt from their peers.
    pub rebuilt: AtomicU64,
}
