//! The channels and patterns whose subscribers have changed since another node was last told.

use std::collections::BTreeSet;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// What one message has.
const TAKEN_BYTES_MAX: usize = 256 * 1024;
/// If this much changes while the other node does not catch up, its call ends and begins again.
const ADDED_BYTES_MAX: usize = 64 << 20;
/// What a name counts besides its text.
const OVERHEAD_BYTES: usize = 48;

/// With the index of its topic.
pub(super) type Name = (usize, Bytes);

#[derive(Debug)]
pub(super) struct ChangedNames {
    /// With the size of those that were added since there were none.
    names: Mutex<(BTreeSet<Name>, usize)>,
    added: Notify,
}

impl ChangedNames {
    pub fn new(names: BTreeSet<Name>) -> Self {
        Self { names: Mutex::new((names, 0)), added: Notify::new() }
    }

    pub fn add(&self, name: Name) {
        let (names, added_bytes) = &mut *self.names.lock();
        let bytes = OVERHEAD_BYTES + name.1.len();
        if *added_bytes <= ADDED_BYTES_MAX && names.insert(name) {
            *added_bytes += bytes;
        }
        self.added.notify_one();
    }

    /// Waits for some names. `None` if some were dropped.
    pub async fn take(&self) -> Option<Vec<Name>> {
        loop {
            let taken = self.take_now()?;
            if !taken.is_empty() {
                return Some(taken);
            }
            self.added.notified().await;
        }
    }

    fn take_now(&self) -> Option<Vec<Name>> {
        let (names, added_bytes) = &mut *self.names.lock();
        if *added_bytes > ADDED_BYTES_MAX {
            return None;
        }
        let mut taken = Vec::new();
        let mut bytes = 0;
        while bytes < TAKEN_BYTES_MAX
            && let Some(name) = names.pop_first()
        {
            bytes += OVERHEAD_BYTES + name.1.len();
            taken.push(name);
        }
        if names.is_empty() {
            *added_bytes = 0;
        }
        Some(taken)
    }
}
