//! Per-key FIFO locks for the clients of this node.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rivermark_types::StreamKey;
use tokio::sync::OwnedMutexGuard;

#[derive(Default)]
pub struct KeyLocks(Mutex<BTreeMap<StreamKey, Weak<tokio::sync::Mutex<()>>>>);

impl KeyLocks {
    pub fn lock(&self, key: &StreamKey) -> impl Future<Output = OwnedMutexGuard<()>> + use<> {
        let mut locks = self.0.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(key).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(key.detached(), Arc::downgrade(&lock));
        lock.lock_owned()
    }
}
