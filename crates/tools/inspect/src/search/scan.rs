//! One step of a search: examines entries until the response is full or the time is up.

use rivermark_commands::query::Direction;
use rivermark_output::human;
use rivermark_stream::inspect::{EntryView, PendingView, StreamView};
use rivermark_types::{EntryId, GroupName};
use serde::{Deserialize, Serialize};

use crate::entry::Entry;
use crate::peek::{Peek, RESPONSE_BYTES_TARGET, clipped, delivery, response_bytes};
use crate::permissions::{Failure, Visibility};
use crate::request::EntriesRequest;
use crate::row::Gap;
use crate::search::condition::{Matcher, Miss};
use crate::search::excerpt::{EXCERPT_BYTES_MAX, Excerpt};
use crate::search::request::{Order, SearchRequest};
use crate::text::Id;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchResults {
    /// The time on the responding node, for calculating ages.
    pub now: u64,
    pub gaps: Vec<Gap>,
    /// In the order of the search.
    pub entries: Vec<Match>,
    /// How many entries this request examined, and the first and the last of them.
    pub searched: u64,
    pub searched_from: Option<Id>,
    pub searched_to: Option<Id>,
    /// How many entries are left to examine. `None` for the pending entries of a group.
    pub remaining: Option<u64>,
    /// Continues the search. `None` once it is complete.
    pub cursor: Option<Id>,
    #[serde(default)]
    pub skipped: Skipped,
}

/// The examined entries to which the filter could not be applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skipped {
    /// A value is binary in an unknown encoding, is damaged or invalid JSON, or is too large to decode.
    pub undecoded: u64,
    pub incomparable: u64,
    pub without_field: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Match {
    #[serde(flatten)]
    pub entry: Entry,
    /// One for the text and for each condition. They show the match even if `entry` is clipped.
    pub excerpts: Vec<Excerpt>,
}

/// An id, its entry unless that was deleted, and its record if a group is searched.
type Candidate<'a> = (EntryId, Option<EntryView>, Option<PendingView<'a>>);

impl Peek<'_> {
    /// Asks `is_time_up` after each entry, so that every request makes progress.
    pub fn search(
        &self,
        request: &SearchRequest,
        is_time_up: &dyn Fn() -> bool,
    ) -> Result<SearchResults, Failure> {
        let SearchRequest { scope, filter, order, cursor } = request;
        let matcher = filter.compile().map_err(|error| error.to_string())?;
        let is_backward = *order == Order::NewestFirst && scope.group.is_none();
        let range_from = |cursor: Option<Id>| {
            let from = scope.from.unwrap_or_default().0;
            let to = scope.to.map_or(EntryId::MAX, |id| id.0);
            match cursor {
                Some(Id(cursor)) if is_backward => (from, to.min(cursor)),
                Some(Id(cursor)) => (from.max(cursor), to),
                None => (from, to),
            }
        };
        let (from, to) = range_from(*cursor);
        // Even for pending entries: whether one matches reveals its values.
        let results = self.read((&scope.stream, scope.db), Visibility::Entries, |view| {
            let Some(group) = &scope.group else {
                let direction = if is_backward { Direction::Backward } else { Direction::Forward };
                let candidates = view.entries(from, to, direction).map(|entry| (entry.id, Some(entry), None));
                let results = scan(candidates, &matcher, scope, is_time_up);
                let remaining = results.cursor.map_or(0, |cursor| count(view, range_from(Some(cursor))));
                return Ok(SearchResults { remaining: Some(remaining), ..results });
            };
            if !(self.may)(Visibility::Pending, scope.db, &scope.stream.0) {
                return Err(Failure::may_not_run(Visibility::Pending.command()));
            }
            let name = GroupName::new(group.0.clone());
            let group = view.group(&name).ok_or_else(|| Failure::no_group(&scope.stream, group))?;
            let pending = group.pending_between(&from, &to);
            let candidates = pending.map(|pending| {
                (pending.id, group.kept_entry(pending.id).or_else(|| view.entry(pending.id)), Some(pending))
            });
            Ok(scan(candidates, &matcher, scope, is_time_up))
        })?;
        Ok(SearchResults { now: self.now.get(), ..results })
    }
}

fn scan<'a>(
    mut candidates: impl Iterator<Item = Candidate<'a>>,
    matcher: &Matcher,
    scope: &EntriesRequest,
    is_time_up: &dyn Fn() -> bool,
) -> SearchResults {
    let mut results = SearchResults::default();
    let mut bytes = 0;
    for (id, view, pending) in candidates.by_ref() {
        results.searched += 1;
        results.searched_from.get_or_insert(Id(id));
        results.searched_to = Some(Id(id));
        if let Some(view) = view
            && let Ok(excerpts) =
                matcher.locate(view.fields()).inspect_err(|miss| results.skipped.count(*miss))
        {
            let entry = Entry { delivery: pending.as_ref().map(delivery), ..clipped(id, Some(view), scope) };
            bytes += response_bytes(&entry) + excerpts.len() * 3 * EXCERPT_BYTES_MAX;
            results.entries.push(Match { entry, excerpts });
        }
        if results.entries.len() >= scope.limit || bytes >= RESPONSE_BYTES_TARGET || is_time_up() {
            results.cursor = candidates.next().map(|(id, ..)| Id(id));
            break;
        }
    }
    results
}

fn count(view: StreamView<'_>, (from, to): (EntryId, EntryId)) -> u64 {
    from.predecessor()
        .map_or(view.length, |before| view.count_after(before))
        .saturating_sub(view.count_after(to))
}

impl Skipped {
    pub(crate) fn count(&mut self, miss: Miss) {
        match miss {
            Miss::Differs => {}
            Miss::NoField => self.without_field += 1,
            Miss::Incomparable => self.incomparable += 1,
            Miss::Undecoded => self.undecoded += 1,
        }
    }

    pub fn plus(self, more: Self) -> Self {
        Self {
            undecoded: self.undecoded + more.undecoded,
            incomparable: self.incomparable + more.incomparable,
            without_field: self.without_field + more.without_field,
        }
    }

    /// What a person should know about a search of this many entries.
    pub fn warnings(self, searched: u64) -> Vec<String> {
        let entries = |number| {
            format!("{} {}", human::count(number), if number == 1 { "entry has" } else { "entries have" })
        };
        let undecoded = format!(
            "{} a binary value or invalid JSON that may match. Only gzip and zstd up to 16 MiB and MessagePack up to 2 MiB are decoded",
            entries(self.undecoded)
        );
        let incomparable = format!(
            "{} a value that is no number or time, and could not be compared",
            entries(self.incomparable)
        );
        let warnings = [
            (self.undecoded > 0, undecoded),
            (self.incomparable > 0, incomparable),
            (
                self.without_field == searched && searched > 0,
                "no searched entry has that field or JSON path".to_owned(),
            ),
        ];
        warnings.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
    }
}
