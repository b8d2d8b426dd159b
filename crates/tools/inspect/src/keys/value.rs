//! One page of a value.

use rivermark_types::{DatabaseIndex, StreamKey, UnixMillis};
use serde::{Deserialize, Serialize};

use super::KeyRow;
use crate::entry::clip;
use crate::parameters::{Parameters, link};
use crate::peek::{Peek, RESPONSE_BYTES_TARGET};
use crate::permissions::{Failure, Visibility};
use crate::row::Gap;
use crate::text::Text;

const LIMIT_DEFAULT: usize = 50;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValueRequest {
    pub key: Text,
    pub db: u8,
    pub offset: usize,
    pub limit: usize,
    /// Clips each field and value to this many bytes.
    pub bytes_max: Option<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValuePage {
    pub gaps: Vec<Gap>,
    #[serde(flatten)]
    pub row: KeyRow,
    /// A string is one, and a stream has none.
    pub members: Vec<Member>,
    pub more: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// In a hash.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub field: Option<Text>,
    pub value: Text,
    /// More than `value` has, if that was clipped.
    pub value_bytes: u64,
    /// In a sorted set. It is a string, because JSON has no infinity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub score: Option<String>,
    /// For a field that expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
}

impl ValueRequest {
    pub const LIMIT_MAX: usize = 10_000;

    pub fn of(key: Text, db: u8) -> Self {
        Self { key, db, offset: 0, limit: LIMIT_DEFAULT, bytes_max: None }
    }

    /// # Errors
    /// A parameter is missing, unknown or has an invalid value.
    pub fn parse(given: &Parameters) -> Result<Self, String> {
        given.only(&["key", "db", "offset", "limit", "bytes-max"])?;
        Ok(Self {
            key: given.text("key").ok_or("missing parameter `key`, as in ?key=lock:report")?,
            db: given.db()?.unwrap_or(0),
            offset: given.number("offset", 0..=u32::MAX as usize)?.unwrap_or(0),
            limit: given.number("limit", 0..=Self::LIMIT_MAX)?.unwrap_or(LIMIT_DEFAULT),
            bytes_max: given.number("bytes-max", 0..=u32::MAX as usize)?,
        })
    }

    /// The route and the query string.
    pub fn path(&self) -> String {
        let parameters = Parameters::default()
            .with("key", &self.key)
            .with("db", self.db.to_string())
            .with("offset", self.offset.to_string())
            .with("limit", self.limit.to_string())
            .with_all("bytes-max", self.bytes_max.map(|max| max.to_string()));
        link("/v1/value", &parameters)
    }
}

impl Peek<'_> {
    pub fn value(&self, request: &ValueRequest) -> Result<ValuePage, Failure> {
        let missing =
            || Failure::Missing(format!("there is no key `{}` in database {}", request.key, request.db));
        let may = |visibility| (self.may)(visibility, request.db, &request.key.0);
        let key = StreamKey::new(DatabaseIndex::new(request.db).ok_or_else(missing)?, request.key.0.clone());
        let view = self.machine.key_view(&key, self.now).ok_or_else(missing)?;
        let contents = Visibility::of_contents(view.key_type());
        if !may(contents) {
            return Err(if may(Visibility::Type) {
                Failure::may_not_run(contents.command())
            } else {
                missing()
            });
        }
        let bytes_max = request.bytes_max.unwrap_or(usize::MAX);
        let is_alive = |deadline: Option<UnixMillis>| deadline.is_none_or(|deadline| deadline > self.now);
        let mut all = view.members_from(request.offset).filter(|member| is_alive(member.deadline));
        let mut members = Vec::new();
        let mut bytes = 0;
        while members.len() < request.limit
            && bytes < RESPONSE_BYTES_TARGET
            && let Some(next) = all.next()
        {
            let member = Member {
                field: next.field.map(|field| clip(&field, bytes_max)),
                value: clip(&next.value, bytes_max),
                value_bytes: next.value.len() as u64,
                score: next.score.map(|score| format!("{score:?}").trim_end_matches(".0").to_owned()),
                ttl_ms: next.deadline.map(|deadline| deadline.since_ms(self.now)),
            };
            bytes += member.value.0.len() + member.field.as_ref().map_or(0, |field| field.0.len());
            members.push(member);
        }
        Ok(ValuePage {
            gaps: Vec::new(),
            row: KeyRow::of(view, self.now, self.may),
            members,
            more: all.next().is_some(),
        })
    }
}
