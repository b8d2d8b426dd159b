//! Lists keys in bounded steps. All shards continue from one position in the order of keys, so resharding loses none.

use rivermark_types::glob::glob_matches;
use rivermark_types::{DatabaseIndex, KeyPosition, Slot};
use serde::{Deserialize, Serialize};

use super::{KeyRow, Type};
use crate::parameters::{Parameters, link};
use crate::peek::{Peek, RESPONSE_BYTES_TARGET};
use crate::permissions::Visibility;
use crate::row::Gap;
use crate::text::Text;

/// How many keys a shard examines for one request.
const EXAMINED_MAX: usize = 4_000;
const LIMIT_DEFAULT: usize = 50;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeysRequest {
    /// As in SCAN.
    pub pattern: Option<Text>,
    /// `None` stands for all databases.
    pub db: Option<u8>,
    pub kind: Option<Type>,
    pub cursor: u64,
    pub limit: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyListing {
    pub gaps: Vec<Gap>,
    pub rows: Vec<KeyRow>,
    /// `None` after the last key. It is a string, because many parsers round large numbers.
    pub cursor: Option<String>,
}

/// One shard's part of a listing.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ShardKeys {
    /// With their positions.
    rows: Vec<(u64, KeyRow)>,
    next: Option<u64>,
}

impl KeysRequest {
    pub const LIMIT_MAX: usize = EXAMINED_MAX;

    /// # Errors
    /// A parameter is unknown or has an invalid value.
    pub fn parse(given: &Parameters) -> Result<Self, String> {
        given.only(&["match", "db", "type", "cursor", "limit"])?;
        Ok(Self {
            pattern: given.text("match").filter(|pattern| !pattern.0.is_empty()),
            db: given.db()?,
            kind: given.word("type").filter(|word| word != "any").map(Type::try_from).transpose()?,
            cursor: given.number("cursor", 0..=usize::MAX)?.unwrap_or(0) as u64,
            limit: given.number("limit", 1..=Self::LIMIT_MAX)?.unwrap_or(LIMIT_DEFAULT),
        })
    }

    /// The route and the query string.
    pub fn path(&self) -> String {
        let parameters = Parameters::default()
            .with_all("match", &self.pattern)
            .with_all("db", self.db.map(|db| db.to_string()))
            .with_all("type", self.kind.map(Type::name))
            .with("cursor", self.cursor.to_string())
            .with("limit", self.limit.to_string());
        link("/v1/keys", &parameters)
    }

    /// A page ends at the first position that some shard has not reached. Keys with the same position stay on one page.
    pub fn merge(&self, parts: Vec<ShardKeys>, gaps: Vec<Gap>) -> KeyListing {
        let reached = parts.iter().filter_map(|part| part.next).min();
        let mut rows: Vec<_> = parts.into_iter().flat_map(|part| part.rows).collect();
        rows.sort_by_key(|(position, _)| *position);
        let positions = || rows.iter().map(|(position, _)| *position);
        let beyond_limit = positions().nth(self.limit - 1).and_then(|last| positions().find(|it| *it > last));
        let next = reached.into_iter().chain(beyond_limit).min();
        rows.retain(|(position, _)| next.is_none_or(|next| *position < next));
        KeyListing {
            gaps,
            rows: rows.into_iter().map(|(_, row)| row).collect(),
            cursor: next.map(|next| next.to_string()),
        }
    }

    /// The slot of the only name that the pattern matches.
    fn only_slot(&self) -> Option<Slot> {
        let name =
            self.pattern.as_ref().filter(|pattern| !pattern.0.iter().any(|byte| b"*?[\\".contains(byte)))?;
        Some(Slot::of(&name.0))
    }
}

impl Peek<'_> {
    /// `may_scan` takes a database.
    pub fn keys(&self, request: &KeysRequest, may_scan: &dyn Fn(DatabaseIndex) -> bool) -> ShardKeys {
        let only = request.only_slot();
        let mut found = ShardKeys::default();
        let mut examined = 0;
        let mut bytes = 0;
        let mut previous = None;
        self.machine.visit_keys(
            KeyPosition::new(request.cursor).max(only.map_or(KeyPosition::START, KeyPosition::of_slot)),
            |view| {
                let position = view.key.position().get();
                if only.is_some_and(|only| view.key.slot() != only) {
                    return false;
                }
                let is_full = examined >= EXAMINED_MAX
                    || bytes >= RESPONSE_BYTES_TARGET
                    || found.rows.len() >= request.limit;
                if is_full && previous != Some(position) {
                    found.next = Some(position);
                    return false;
                }
                examined += 1;
                bytes += view.key.name().len();
                previous = Some(position);
                let db = view.key.database();
                let is_wanted = request.db.is_none_or(|wanted| wanted == db.get())
                    && request.kind.is_none_or(|wanted| wanted.0 == view.key_type())
                    && request
                        .pattern
                        .as_ref()
                        .is_none_or(|pattern| glob_matches(&pattern.0, view.key.name()));
                if is_wanted
                    && view.exists_at(self.now)
                    && (self.may)(Visibility::Type, db.get(), view.key.name())
                    && may_scan(db)
                {
                    found.rows.push((position, KeyRow::of(view, self.now, self.may)));
                }
                true
            },
        );
        found
    }
}
