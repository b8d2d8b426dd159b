//! Keyspace statistics for monitoring. They are not part of the replicated state.

/// Counters as in Redis's INFO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Keys that reading commands looked up and found.
    pub hits: u64,
    /// Keys that reading commands looked up and did not find.
    pub misses: u64,
    /// Keys that were removed because their deadline had passed.
    pub expired: u64,
    /// The same for the fields of hashes.
    pub expired_fields: u64,
    /// Deliveries of entries that had been delivered to the group before.
    pub redelivered: u64,
    /// Entries that became dead letters.
    pub dead_lettered: u64,
}

impl Tally {
    pub fn count_lookup(&mut self, found: bool) {
        *(if found { &mut self.hits } else { &mut self.misses }) += 1;
    }
}
