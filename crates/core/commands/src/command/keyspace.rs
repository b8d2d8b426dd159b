//! Commands that concern whole keys: the EXPIRE family, RENAME, COPY, RESTORE.

use bytes::Bytes;
use rivermark_types::{StreamKey, UnixMillis};

use crate::codec::{wire_enum, wire_struct};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deadline {
    /// This many milliseconds after the stamp; may be negative.
    InMs(i64),
    /// At this Unix millisecond; may be in the past.
    AtUnixMs(i64),
}

impl Deadline {
    /// In Unix milliseconds.
    pub fn resolve(self, stamp: UnixMillis) -> i64 {
        match self {
            Self::InMs(ms) => i64::try_from(stamp.get()).unwrap_or(i64::MAX).saturating_add(ms),
            Self::AtUnixMs(ms) => ms,
        }
    }

    /// A time before 1970 becomes 0, which has passed as well.
    pub fn time(self, stamp: UnixMillis) -> UnixMillis {
        UnixMillis::new(u64::try_from(self.resolve(stamp)).unwrap_or(0))
    }
}

impl ExpireCondition {
    /// Whether `current` may be replaced by this Unix millisecond.
    pub fn holds(self, current: Option<UnixMillis>, at: i64) -> bool {
        let current = current.map(|current| i64::try_from(current.get()).unwrap_or(i64::MAX));
        match self {
            Self::Always => true,
            Self::IfNone => current.is_none(),
            Self::IfSome => current.is_some(),
            Self::IfLater => current.is_some_and(|current| at > current),
            Self::IfEarlier => current.is_none_or(|current| at < current),
        }
    }
}

/// The NX, XX, GT and LT options of the EXPIRE family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpireCondition {
    /// No option.
    Always,
    /// NX: only if there is no deadline.
    IfNone,
    /// XX: only if there is one.
    IfSome,
    /// GT: only if the new deadline is later. No deadline counts as infinitely late.
    IfLater,
    /// LT: only if the new deadline is earlier. No deadline counts as infinitely late.
    IfEarlier,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expire {
    pub key: StreamKey,
    /// The grammar has checked that it does not overflow.
    pub deadline: Deadline,
    /// XX with GT or LT is [`ExpireCondition::IfLater`] or [`ExpireCondition::IfEarlier`] with
    /// `existing_only`.
    pub condition: ExpireCondition,
    pub existing_only: ExistingOnly,
}

/// Whether XX accompanies GT or LT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExistingOnly {
    No,
    Yes,
}

/// What to do if the target key already exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfExists {
    /// The existing key is replaced.
    Replace,
    /// The existing key stays, and the command does nothing.
    Keep,
}

/// Arguments of RENAME ([`IfExists::Replace`], which replies `+OK`) and RENAMENX ([`IfExists::Keep`], which
/// replies 1 or 0).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rename {
    pub from: StreamKey,
    /// Must be on the same shard.
    pub to: StreamKey,
    pub if_exists: IfExists,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyKey {
    pub from: StreamKey,
    /// Must be another key on the same shard.
    pub to: StreamKey,
    /// REPLACE is [`IfExists::Replace`].
    pub if_exists: IfExists,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restore {
    pub key: StreamKey,
    /// A time to live of 0 is parsed as `None`.
    pub deadline: Option<Deadline>,
    /// The bytes that DUMP returned.
    pub payload: Bytes,
    /// REPLACE is [`IfExists::Replace`].
    pub if_exists: IfExists,
}

wire_enum! {
    Deadline { 0 => InMs(ms), 1 => AtUnixMs(ms) }
    ExpireCondition { 0 => Always, 1 => IfNone, 2 => IfSome, 3 => IfLater, 4 => IfEarlier }
    ExistingOnly { 0 => No, 1 => Yes }
    IfExists { 0 => Replace, 1 => Keep }
}

wire_struct! {
    Expire { key, deadline, condition, existing_only }
    Rename { from, to, if_exists }
    CopyKey { from, to, if_exists }
    Restore { key, deadline, payload, if_exists }
}
