//! Cuts a large collection into spans of members, and finds the spans that a copy lacks.
//!
//! A member's hash decides whether a span ends with it. So a change affects the spans around it, and shifts no others.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use rivermark_commands::codec::WireValue;
use rivermark_types::EntryId;

use crate::digest::Digest;
use crate::value::Value;

/// About as many spans as this make up a long stream or a large collection. One that differs is sent whole.
pub(super) const SPANS_MAX: usize = 4096;
/// A span's summary takes about a hundredth of this.
const SPAN_BYTES_MIN: usize = 2048;

/// A span, as [`rivermark_commands::point::KeySummary::spans`] has it.
pub(super) type Listed = (EntryId, u64);

#[derive(Clone, Copy)]
pub(super) struct Span {
    pub members: u64,
    /// The mean number of members for which the collection was cut. The source must cut its own alike.
    pub mean: u64,
    pub fingerprint: u64,
}

impl From<&Listed> for Span {
    fn from(&(EntryId { ms: members, seq: mean }, fingerprint): &Listed) -> Self {
        Self { members, mean, fingerprint }
    }
}

impl From<Span> for Listed {
    fn from(Span { members, mean, fingerprint }: Span) -> Self {
        (EntryId::new(members, mean), fingerprint)
    }
}

/// How a copy of a collection must change.
pub(super) struct Difference {
    /// The position and the length of each span to remove. A position counts after the removals before it.
    pub removed: Vec<(u64, u64)>,
    /// The positions of the members that the copy lacks.
    pub missing: VecDeque<Range<usize>>,
}

/// Returns no spans for a value that is too small for two.
pub(super) fn list_spans(value: &Value) -> Vec<Listed> {
    let count = (value.memory_bytes() / SPAN_BYTES_MIN).min(SPANS_MAX).min(value.length());
    if count < 2 {
        return Vec::new();
    }
    cut(value, (value.length() / count) as u64).map(Listed::from).collect()
}

/// `None` if replacing the copy is less work.
pub(super) fn difference(listed: &[Listed], new: &Value) -> Option<Difference> {
    let old: Vec<Span> = listed.iter().map(Span::from).collect();
    let mean = old.first()?.mean.max(1);
    let mut places: BTreeMap<(u64, u64), Vec<usize>> = BTreeMap::new();
    for (place, span) in old.iter().enumerate() {
        places.entry((span.fingerprint, span.members)).or_default().push(place);
    }
    let mut difference = Difference { removed: Vec::new(), missing: VecDeque::new() };
    let mut kept = 0;
    let mut next_old = 0;
    let mut position = 0;
    for span in cut(new, mean) {
        let end = position + span.members as usize;
        let places = places.get(&(span.fingerprint, span.members)).map_or(&[][..], Vec::as_slice);
        if let Some(&place) = places.get(places.partition_point(|place| *place < next_old)) {
            difference.removed.extend(old[next_old..place].iter().map(|passed| (kept, passed.members)));
            kept += span.members;
            next_old = place + 1;
        } else if let Some(last) = difference.missing.back_mut().filter(|last| last.end == position) {
            last.end = end;
        } else {
            difference.missing.push_back(position..end);
        }
        position = end;
    }
    difference.removed.extend(old[next_old..].iter().map(|passed| (kept, passed.members)));
    let removed = difference.removed.iter().map(|(_, members)| *members).fold(0, u64::saturating_add);
    (kept > 0 && kept >= removed).then_some(difference)
}

fn cut(value: &Value, mean: u64) -> impl Iterator<Item = Span> {
    let mut encoded = Vec::new();
    value.value_type().encode(&mut encoded);
    let mut empty = Digest::default();
    empty.update(&encoded);
    let mut hashes = value.members_from(0).map(move |member| {
        let mut digest = Digest::default();
        digest.update(&member.number.to_le_bytes());
        digest.update(&member.name);
        digest.update(&member.value);
        if let Some(deadline) = member.deadline.get() {
            digest.update(&deadline.get().to_le_bytes());
        }
        digest.value()
    });
    std::iter::from_fn(move || {
        let mut digest = empty.clone();
        let mut members = 0;
        for hash in hashes.by_ref() {
            digest.update(&hash.to_le_bytes());
            members += 1;
            // The bounds are for lists whose items are all equal.
            if (hash.is_multiple_of(mean) && members >= mean / 4) || members >= mean.saturating_mul(8) {
                break;
            }
        }
        (members > 0).then(|| Span { members, mean, fingerprint: digest.value() })
    })
}
