//! Shows where an entry matches a search.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::entry::clip;
use crate::text::Text;

/// An excerpt has this many bytes of the match, and half as many before and after it.
pub(super) const EXCERPT_BYTES_MAX: usize = 256;

/// The part of a value that matches, with its surroundings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Excerpt {
    /// The position of the field in the entry, from 0.
    pub field: usize,
    pub name: Text,
    /// Where `before` begins in the value, and the size of the whole value.
    pub offset: u64,
    pub value_bytes: u64,
    pub before: Text,
    pub matched: Text,
    pub after: Text,
    /// Present if all this refers to the decoded value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encoding: Option<String>,
}

impl Excerpt {
    pub(super) fn of(
        field: usize,
        name: &[u8],
        value: &[u8],
        range: Range<usize>,
        encoding: Option<&str>,
    ) -> Self {
        // Begins at a character rather than within one, so that text stays text.
        let earliest = range.start.saturating_sub(EXCERPT_BYTES_MAX / 2);
        let is_boundary = |at: &usize| *at == 0 || value[*at] & 0b1100_0000 != 0b1000_0000;
        let offset = (earliest..range.start).find(is_boundary).unwrap_or(range.start);
        let matched = clip(&value[range.clone()], EXCERPT_BYTES_MAX);
        Self {
            field,
            name: clip(name, EXCERPT_BYTES_MAX),
            offset: offset as u64,
            value_bytes: value.len() as u64,
            before: Text::of(&value[offset..range.start]),
            after: clip(
                if matched.0.len() == range.len() { &value[range.end..] } else { &[] },
                EXCERPT_BYTES_MAX / 2,
            ),
            matched,
            encoding: encoding.map(str::to_owned),
        }
    }
}
