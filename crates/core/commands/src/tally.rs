//! What was done to keys, in numbers for people. They are no part of the replicated state.

/// Counts as in INFO of Redis.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Keys that reading commands looked up and found.
    pub hits: u64,
    /// Keys that reading commands looked up in vain.
    pub misses: u64,
    /// Keys that were removed because their deadline had passed.
    pub expired: u64,
    /// Deliveries of entries that had been delivered to the group before.
    pub redelivered: u64,
}

impl Tally {
    pub fn count_lookup(&mut self, found: bool) {
        *(if found { &mut self.hits } else { &mut self.misses }) += 1;
    }
}
