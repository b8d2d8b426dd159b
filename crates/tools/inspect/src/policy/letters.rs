//! The request and the response of `/v1/dead-letters`.

use serde::{Deserialize, Serialize};

use super::report::PolicyTarget;
use crate::entry::Entry;
use crate::parameters::{Parameters, link};
use crate::row::Gap;
use crate::text::{Id, Text};

/// The most letters in one response.
pub const LETTERS_MAX: usize = 10_000;
const LIMIT_DEFAULT: usize = 50;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLettersRequest {
    /// The group that gave the entries up.
    pub source: PolicyTarget,
    /// The id in the dead-letter stream at which to begin.
    pub from: Option<Id>,
    /// The newest first.
    pub reverse: bool,
    pub limit: usize,
    /// Clips each name and value to this many bytes.
    pub bytes_max: Option<usize>,
    /// Clips each entry to this many fields.
    pub fields_max: Option<usize>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetters {
    pub now: u64,
    pub gaps: Vec<Gap>,
    /// The dead-letter stream.
    pub stream: Text,
    /// Its length. Other groups may share it.
    pub stream_entries: u64,
    pub letters: Vec<DeadLetter>,
    /// The `from` of the next page. A page may be short or even empty, because the search for it is bounded.
    pub next: Option<Id>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetter {
    /// Its id in the dead-letter stream.
    pub id: Id,
    /// When the group gave the entry up.
    pub added_at: Option<u64>,
    /// `max-deliver` or `fatal`.
    pub reason: Option<Text>,
    pub deliveries: Option<u64>,
    /// The consumer that had the entry last.
    pub consumer: Option<Text>,
    /// The entry with its original id and its own fields.
    pub entry: Entry,
}

impl DeadLettersRequest {
    /// The oldest letters of a group, whole.
    pub fn of(source: PolicyTarget) -> Self {
        Self { source, from: None, reverse: false, limit: LIMIT_DEFAULT, bytes_max: None, fields_max: None }
    }

    /// # Errors
    /// A parameter is missing, unknown or has an invalid value.
    pub fn parse(given: &Parameters) -> Result<Self, String> {
        given.only(&["stream", "db", "group", "from", "reverse", "limit", "bytes-max", "fields-max"])?;
        let reverse = given.flag("reverse")?;
        Ok(Self {
            source: PolicyTarget::among_with_group(given)?,
            from: given.span("from")?.map(|(first, last)| if reverse { last } else { first }),
            reverse,
            limit: given.number("limit", 0..=LETTERS_MAX)?.unwrap_or(LIMIT_DEFAULT),
            bytes_max: given.number("bytes-max", 0..=u32::MAX as usize)?,
            fields_max: given.number("fields-max", 0..=u32::MAX as usize)?,
        })
    }

    /// The route and the query string.
    pub fn path(&self) -> String {
        let parameters = self
            .source
            .parameters()
            .with_all("from", self.from.map(|id| id.to_string()))
            .with("reverse", self.reverse.to_string())
            .with("limit", self.limit.to_string())
            .with_all("bytes-max", self.bytes_max.map(|max| max.to_string()))
            .with_all("fields-max", self.fields_max.map(|max| max.to_string()));
        link("/v1/dead-letters", &parameters)
    }
}
