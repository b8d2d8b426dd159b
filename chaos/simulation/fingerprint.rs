//! A hash of everything that a simulation did: if two runs differ anywhere, their fingerprints differ.

use std::hash::{DefaultHasher, Hasher};

use parking_lot::Mutex;

static STATE: Mutex<Option<DefaultHasher>> = Mutex::new(None);

/// Adds bytes that a program sent, or anything else that must be the same in every run.
pub fn note(bytes: &[u8]) {
    let mut state = STATE.lock();
    let hasher = state.get_or_insert_default();
    hasher.write_usize(bytes.len());
    hasher.write(bytes);
}

pub fn value() -> u64 {
    STATE.lock().get_or_insert_default().finish()
}
