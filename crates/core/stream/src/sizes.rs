//! The accounted size of each structure in bytes, besides its names and contents.
//!
//! They approximate its size in memory. They must be the same on every replica, whatever its build, because they decide
//! which commands are refused for lack of memory, and a transaction may contain MEMORY USAGE.

pub const KEY: usize = 48;
pub const STREAM: usize = 184;
pub const BLOCK: usize = 112;
pub const GROUP: usize = 168;
pub const CONSUMER: usize = 128;
pub const PENDING: usize = 80;
/// In addition, for a pending entry that belongs to a consumer.
pub const OWNED: usize = 16;
/// In addition, for one that is in a key queue.
pub const KEY_QUEUE_MEMBER: usize = 56;
pub const IDEMPOTENCE: usize = 80;
pub const LOAD: usize = 88;
pub const PRODUCER: usize = 80;
pub const IDEMPOTENT_ID: usize = 96;
/// A message in an outbox or an inbox, without its contents.
pub const OUTBOX_MESSAGE: usize = 96;
/// The policy of a group or a stream.
pub const POLICY: usize = 192;
pub const DELAYED: usize = 80;
/// What a group knows about a pending entry besides its record.
pub const JOB: usize = 144;
/// A value without its contents.
pub const VALUE: usize = 56;
/// A collection that is too large to be packed.
pub const COLLECTION: usize = 640;
/// A member of such a collection.
pub const MEMBER: usize = 48;
/// In addition, for a hash whose fields have deadlines, and for each of those fields.
pub const FIELD_DEADLINES: usize = 384;
pub const FIELD_DEADLINE: usize = 48;
/// In place of [`VALUE`] and, in a list, of [`MEMBER`], from `versions::SMALLER_VALUES` on.
pub const SMALLER_VALUE: usize = 32;
pub const LIST_ITEM: usize = 24;

/// How many steps of a batch's timers an entry of this size counts as.
pub fn steps_to_copy(bytes: usize) -> u64 {
    1 + bytes as u64 / 1024
}

/// How many bytes are decoded or copied in a step.
pub(crate) const STEP_BYTES: usize = 256;

pub(crate) fn steps_of_bytes(bytes: usize) -> u64 {
    (bytes / STEP_BYTES) as u64
}

/// Restoring a member of a collection takes about a step, and its record may be very short.
pub(crate) fn steps_of_records(bytes: usize) -> u64 {
    (bytes / 16) as u64
}
