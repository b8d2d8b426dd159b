//! The entries of `/v1/entries`.

use rivermark_commands::policy::JobState;
use serde::{Deserialize, Serialize};

use crate::decode::{Decoded, SEARCHED_BYTES_MAX, decode};
use crate::row::Gap;
use crate::text::{Id, Text};

/// How much of one entry a node decodes for display. A list has many entries, and shows little of each.
const LISTED_DECODED_BYTES_MAX: usize = 256 << 10;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entries {
    /// The time on the responding node, for calculating ages.
    pub now: u64,
    pub gaps: Vec<Gap>,
    /// Whether more entries match, but were left out because of the limit or the response size.
    pub more: bool,
    pub entries: Vec<Entry>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub id: Id,
    pub added_at: Option<u64>,
    /// Names and values in their order; a name may occur twice. Empty for a pending entry that was deleted, or that
    /// the user may not read.
    pub fields: Vec<(Text, Text)>,
    /// The whole size of each value in `fields`, which is larger than the value if that was clipped.
    pub value_bytes: Vec<u64>,
    pub fields_left_out: u64,
    /// Present if the request names a group.
    pub delivery: Option<Delivery>,
    /// When a delayed entry is due, or the lease or the wait of a pending one ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub due_at: Option<u64>,
    /// The values in gzip, zstd or MessagePack as people can read them. Only a request that clips values gets these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub decoded: Vec<DecodedValue>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecodedValue {
    /// The position in [`Entry::fields`].
    pub field: usize,
    pub encoding: String,
    pub value: Text,
    pub is_clipped: bool,
}

impl Entry {
    /// With `bytes_max`, names and values are clipped, and encoded values are decoded as well.
    pub fn of<'a>(
        id: Id,
        mut fields: impl Iterator<Item = (&'a [u8], &'a [u8])>,
        bytes_max: Option<usize>,
        fields_max: Option<usize>,
    ) -> Self {
        let mut entry = Self { id, added_at: id.time(), ..Self::default() };
        let clip_at = bytes_max.unwrap_or(usize::MAX);
        let mut budget = LISTED_DECODED_BYTES_MAX;
        for (field, (name, value)) in fields.by_ref().take(fields_max.unwrap_or(usize::MAX)).enumerate() {
            entry.fields.push((clip(name, clip_at), clip(value, clip_at)));
            entry.value_bytes.push(value.len() as u64);
            entry.decoded.extend(bytes_max.and_then(|max| DecodedValue::of(field, value, max, &mut budget)));
        }
        entry.fields_left_out = fields.count() as u64;
        entry
    }

    /// Decodes the values of an entry that was not clipped.
    pub fn decode_whole(&mut self) {
        let mut budget = SEARCHED_BYTES_MAX;
        let decode = |(field, (_, value)): (usize, &(Text, Text))| {
            DecodedValue::of(field, &value.0, usize::MAX, &mut budget)
        };
        self.decoded = self.fields.iter().enumerate().filter_map(decode).collect();
    }

    pub fn decoded(&self, field: usize) -> Option<&DecodedValue> {
        self.decoded.binary_search_by_key(&field, |decoded| decoded.field).ok().map(|at| &self.decoded[at])
    }
}

impl DecodedValue {
    fn of(field: usize, stored: &[u8], bytes_max: usize, budget: &mut usize) -> Option<Self> {
        let Decoded { encoding, bytes, is_complete } = (*budget > 0).then(|| decode(stored, *budget))??;
        let value = clip(&bytes, bytes_max.min(bytes.len() - usize::from(!is_complete)));
        *budget = budget.saturating_sub(bytes.len());
        Some(Self { field, encoding: encoding.to_owned(), is_clipped: value.0.len() < bytes.len(), value })
    }
}

/// Cuts before a character rather than through it, so that text stays text.
pub(crate) fn clip(bytes: &[u8], bytes_max: usize) -> Text {
    if bytes.len() <= bytes_max {
        return Text::of(bytes);
    }
    let unfinished = str::from_utf8(&bytes[..bytes_max]).err().filter(|error| error.error_len().is_none());
    Text::of(&bytes[..unfinished.map_or(bytes_max, |error| error.valid_up_to())])
}

/// The delivery state of a pending entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// `None` if the entry was given back.
    pub consumer: Option<Text>,
    /// `None` if the entry was given back.
    pub delivered_at: Option<u64>,
    /// `None` if the entry was given up with XNACK FATAL.
    pub deliveries: Option<u64>,
    /// The entry waits for an earlier entry with the same value in the group's ORDERFIELD.
    #[serde(default)]
    pub is_queued: bool,
    /// `None` from a node of an earlier release.
    pub state: Option<JobState>,
}

impl Delivery {
    pub fn state(&self) -> JobState {
        self.state.unwrap_or(if self.consumer.is_some() {
            JobState::Leased
        } else if self.is_queued {
            JobState::Queued
        } else {
            JobState::Ready
        })
    }
}
