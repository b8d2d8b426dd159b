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

/// Says that an XADD belongs to a *load*: all runs of `rivermark add` with one `--idempotent-id`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoadBatch {
    /// A hash of the id.
    pub load: u64,
    /// A random number for each run.
    pub run: u64,
    /// How many entries the stream has accepted from this run before this batch, as new or as duplicates.
    pub accepted: u64,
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
    LoadBatch { load, run, accepted }
    XCfgSet { key, duration_s, pairs_max }
    XIdmpRecord { key, pair, entry }
}
