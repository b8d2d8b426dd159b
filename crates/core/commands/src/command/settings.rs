//! Settings of a shard.

use rivermark_types::limits::{
    BLOCK_BYTES_DEFAULT, BLOCK_ENTRIES_DEFAULT, IDEMPOTENT_PAIRS_DEFAULT, IDEMPOTENT_S_DEFAULT,
};

use crate::codec::wire_struct;

/// Settings that affect the result of apply and are therefore replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `stream-node-max-entries`: the most entries in a block; 0 means no limit.
    pub block_entries_max: u32,
    /// `stream-node-max-bytes`: the most bytes in a block; 0 means no limit.
    pub block_bytes_max: u32,
    /// `stream-idmp-duration`: how long a stream remembers an idempotent id, unless XCFGSET says otherwise.
    pub idempotent_s: u32,
    /// `stream-idmp-maxsize`: how many idempotent ids a stream remembers per producer, unless XCFGSET says
    /// otherwise.
    pub idempotent_pairs_max: u32,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            block_entries_max: BLOCK_ENTRIES_DEFAULT,
            block_bytes_max: BLOCK_BYTES_DEFAULT,
            idempotent_s: IDEMPOTENT_S_DEFAULT,
            idempotent_pairs_max: IDEMPOTENT_PAIRS_DEFAULT,
        }
    }
}

wire_struct! {
    Settings { block_entries_max, block_bytes_max, idempotent_s, idempotent_pairs_max }
}

/// Moves a shard's time back, together with every deadline in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResetTime {
    /// The epoch that it ends. In any other it changes nothing, so it may be repeated.
    pub epoch: u32,
    pub back_ms: u64,
}

crate::wire_struct! { ResetTime { epoch, back_ms } }
