//! Commands that add, remove or renumber the entries of a stream: XADD, XTRIM, XDEL, XSETID.

use rivermark_types::{EntryId, StreamKey, versions};

use super::{IdempotentId, LoadBatch, References};
use crate::codec::{DecodeError, EXTENDED, Reader, WireValue as Wire, take_mark, wire_enum, wire_struct};
use crate::fields::Fields;

/// The id argument of XADD.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NewEntryId {
    /// `*`: the stamp's millisecond, or the successor of the last id if the stamp is not later.
    Auto,
    /// `ms-*`: the next sequence number of that millisecond.
    AutoSequence(u64),
    /// A full id. The grammar rejects `0-0`.
    Exact(EntryId),
    /// `*` with IDMP or IDMPAUTO: as [`Self::Auto`], unless the entry was already added.
    Idempotent(IdempotentId),
    /// As [`Self::Idempotent`], but it is refused if the stream can no longer tell whether the load has added the entry.
    Loaded(Box<(IdempotentId, LoadBatch)>),
}

impl NewEntryId {
    pub fn idempotent_id(&self) -> Option<&IdempotentId> {
        match self {
            Self::Idempotent(pair) => Some(pair),
            Self::Loaded(loaded) => Some(&loaded.0),
            Self::Auto | Self::AutoSequence(_) | Self::Exact(_) => None,
        }
    }

    pub fn load(&self) -> Option<LoadBatch> {
        if let Self::Loaded(loaded) = self { Some(loaded.1) } else { None }
    }

    pub(super) fn version(&self) -> u32 {
        if self.load().is_some() { versions::LOADS } else { versions::FIRST }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trim {
    pub keep: TrimKeep,
    pub precision: TrimPrecision,
    pub references: References,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrimKeep {
    /// MAXLEN: the newest entries, at most this many.
    MaxLength(u64),
    /// MINID: entries with this id or a greater one.
    MinId(EntryId),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrimPrecision {
    /// `=`, or no sign.
    Exact,
    /// `~`: only blocks that can be removed whole.
    Blocks {
        /// LIMIT. `Some(0)` means no limit, `None` the default, about as many entries as 100 full blocks
        /// have.
        limit: Option<u64>,
    },
}

/// What to do if the key is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingKey {
    Create,
    /// The key stays missing, and the command is refused or replies null.
    Keep,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XAdd {
    pub key: StreamKey,
    /// NOMKSTREAM is [`MissingKey::Keep`].
    pub missing_key: MissingKey,
    /// Applied after the entry is added.
    pub trim: Option<Trim>,
    pub id: NewEntryId,
    /// At least one pair.
    pub fields: Fields,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XTrim {
    pub key: StreamKey,
    pub trim: Trim,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XDel {
    pub key: StreamKey,
    /// In the order given, including repeats.
    pub ids: Vec<EntryId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XSetId {
    pub key: StreamKey,
    pub last_id: EntryId,
    pub entries_added: Option<u64>,
    pub max_deleted_id: Option<EntryId>,
}

wire_enum! {
    NewEntryId { 0 => Auto, 1 => AutoSequence(ms), 2 => Exact(id), 3 => Idempotent(pair), 4 => Loaded(loaded) }
    TrimKeep { 0 => MaxLength(length), 1 => MinId(id) }
    TrimPrecision { 0 => Exact, 1 => Blocks { limit } }
    MissingKey { 0 => Create, 1 => Keep }
}

wire_struct! {
    XAdd { key, missing_key, trim, id, fields }
    XTrim { key, trim }
    XDel { key, ids }
    XSetId { key, last_id, entries_added, max_deleted_id }
}

/// Written as in the first release if groups keep their references. Otherwise a mark comes first, which is
/// not a tag of [`TrimKeep`], then how references are treated.
impl Wire for Trim {
    fn encode(&self, out: &mut Vec<u8>) {
        if self.references != References::default() {
            out.push(EXTENDED);
            self.references.encode(out);
        }
        self.keep.encode(out);
        self.precision.encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let references = if take_mark(reader)? { Wire::decode(reader)? } else { References::default() };
        Ok(Self { keep: Wire::decode(reader)?, precision: Wire::decode(reader)?, references })
    }
}
