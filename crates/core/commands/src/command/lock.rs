//! What the lock scripts of client libraries do. A lock is a string that holds its owner's token.

use bytes::Bytes;
use rivermark_types::StreamKey;

use crate::codec::{wire_enum, wire_struct};

/// The outcome is the number of keys that it has acquired, extended or released.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lock {
    /// At least one.
    pub keys: Vec<StreamKey>,
    pub token: Bytes,
    pub action: LockAction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockAction {
    /// Sets all keys for so many milliseconds, or none if any exists.
    Acquire(i64),
    /// Changes the deadlines of all keys, or of none if any lacks the token.
    Extend(Extension),
    /// Deletes the keys that hold the token.
    Release,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extension {
    pub ms: i64,
    /// Whether the time is added to what is left, instead of replacing it.
    pub adds: bool,
    /// Whether it fails for a key without a deadline.
    pub needs_deadline: bool,
    /// Whether a resulting time of zero or less leaves the key as it is, instead of deleting it.
    pub ignores_past: bool,
}

wire_enum! {
    LockAction { 0 => Acquire(ms), 1 => Extend(extension), 2 => Release }
}

wire_struct! {
    Lock { keys, token, action }
    Extension { ms, adds, needs_deadline, ignores_past }
}
