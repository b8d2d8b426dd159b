//! The request and the response of `/v1/dead-letters`.

use serde::{Deserialize, Serialize};

use super::report::PolicyTarget;
use crate::account::DeadLetterOrigins;
use crate::entry::Entry;
use crate::parameters::{Parameters, link};
use crate::row::Gap;
use crate::text::{Id, Text};

/// The most dead letters in one response.
pub const DEAD_LETTERS_MAX: usize = 10_000;
const LIMIT_DEFAULT: usize = 50;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
    /// Only these, by their ids in the dead-letter stream.
    #[serde(default)]
    pub ids: Vec<Id>,
    /// The node that received the request takes them from the group's report.
    #[serde(default)]
    pub origins: DeadLetterOrigins,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetters {
    pub now: u64,
    pub gaps: Vec<Gap>,
    /// The dead-letter stream that the group has, or had last.
    pub stream: Text,
    /// The dead-letter stream's length. Other groups may share it.
    pub stream_entries: u64,
    /// Former ones that the user may not read.
    #[serde(default)]
    pub streams_left_out: Vec<Text>,
    pub letters: Vec<DeadLetter>,
    /// The `from` of the next page. A page may be short or even empty, because the search for it is bounded.
    pub next: Option<Id>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetter {
    /// The dead letter's id in the dead-letter stream.
    pub id: Id,
    /// That stream. [`DeadLetters::merge`] sets it.
    #[serde(default)]
    pub stream: Text,
    /// When the group gave the entry up.
    pub added_at: Option<u64>,
    /// `max-deliver`, `fatal` or `trimmed`.
    pub reason: Option<Text>,
    /// The REASON of the last XNACK that gave one.
    pub error: Option<Text>,
    pub deliveries: Option<u64>,
    /// The consumer that had the entry last.
    pub consumer: Option<Text>,
    /// The entry with its original id and its own fields.
    pub entry: Entry,
}

impl DeadLetters {
    /// Makes one page of those of several streams. The last one gives it its name.
    pub fn merge(pages: Vec<Self>, request: &DeadLettersRequest) -> Self {
        let order = |one: &Id, other: &Id| if request.reverse { other.cmp(one) } else { one.cmp(other) };
        let mut all =
            Self { next: pages.iter().filter_map(|page| page.next).min_by(order), ..Self::default() };
        for Self { now, gaps, stream, stream_entries, letters, .. } in pages {
            all.letters
                .extend(letters.into_iter().map(|letter| DeadLetter { stream: stream.clone(), ..letter }));
            all.gaps.extend(gaps);
            all.now = now;
            all.stream = stream;
            all.stream_entries = stream_entries;
        }
        all.letters.sort_by(|one, other| order(&one.id, &other.id));
        if !request.ids.is_empty() {
            return all;
        }
        // Two streams may have the same id, and the next page could not begin between them.
        let last = all.letters.iter().take(request.limit).next_back().map(|letter| letter.id);
        let beyond =
            all.letters.iter().skip(request.limit).map(|letter| letter.id).find(|id| Some(*id) != last);
        all.next = all.next.into_iter().chain(beyond).min_by(order);
        all.letters.retain(|letter| all.next.is_none_or(|next| order(&letter.id, &next).is_lt()));
        all
    }
}

impl DeadLettersRequest {
    /// The oldest dead letters of a group, whole.
    pub fn of(source: PolicyTarget) -> Self {
        Self { source, limit: LIMIT_DEFAULT, ..Self::default() }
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
            limit: given.number("limit", 0..=DEAD_LETTERS_MAX)?.unwrap_or(LIMIT_DEFAULT),
            bytes_max: given.number("bytes-max", 0..=u32::MAX as usize)?,
            fields_max: given.number("fields-max", 0..=u32::MAX as usize)?,
            ..Self::default()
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
