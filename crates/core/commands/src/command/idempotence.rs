//! Idempotent producing: the IDMP and IDMPAUTO options of XADD, XCFGSET and XIDMPRECORD.

use bytes::Bytes;
use rivermark_types::{EntryId, StreamKey};

use crate::codec::wire_struct;

/// Identifies an entry, so that adding it again has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdempotentId {
    pub producer: Bytes,
    /// The producer's own id for the entry; with IDMPAUTO a hash of its pairs.
    pub id: Bytes,
}

/// Arguments of XCFGSET. At least one option is given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XCfgSet {
    pub key: StreamKey,
    /// IDMP-DURATION.
    pub duration_s: Option<u32>,
    /// IDMP-MAXSIZE.
    pub pairs_max: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XIdmpRecord {
    pub key: StreamKey,
    /// The id that the producer gave the entry.
    pub pair: IdempotentId,
    /// The entry must exist.
    pub entry: EntryId,
}

wire_struct! {
    IdempotentId { producer, id }
    XCfgSet { key, duration_s, pairs_max }
    XIdmpRecord { key, pair, entry }
}
