//! A large value that was decoded before its RESTORE, so that applying the command takes no longer than comparing its payload.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use rivermark_commands::DeferredDrop;
use rivermark_types::UnixMillis;

use crate::value::Value;

/// The RESTORE may never come, for example because its router has stopped.
const KEPT_MS: u64 = 10_000;

/// A cache, which the clones of a machine share. No outcome depends on it.
#[derive(Clone, Debug, Default)]
pub(crate) struct PreparedValue(Arc<Mutex<Option<Prepared>>>);

#[derive(Debug)]
struct Prepared {
    payload: Bytes,
    value: Value,
    until: UnixMillis,
}

impl PreparedValue {
    pub fn set(&self, payload: Bytes, value: Value, now: UnixMillis) {
        // Freeing the earlier value takes long, and must not hold the lock.
        let earlier = self.lock().replace(Prepared { payload, value, until: now.plus_ms(KEPT_MS) });
        drop(earlier);
    }

    pub fn get(&self, payload: &Bytes) -> Option<Value> {
        self.lock().as_ref().filter(|it| it.payload == *payload).map(|it| it.value.clone())
    }

    pub fn take_expired(&self, now: UnixMillis) -> Option<DeferredDrop> {
        Some(Arc::new(self.lock().take_if(|it| it.until <= now)?))
    }

    fn lock(&self) -> MutexGuard<'_, Option<Prepared>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
