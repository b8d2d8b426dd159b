//! The requests of the JSON routes, and their encoding as URLs.

use rivermark_commands::policy::JobState;
use serde::{Deserialize, Serialize};

use crate::backlog::BacklogState;
use crate::parameters::{Parameters, choose, link};
use crate::text::{Id, Text};

/// How far into a list a request may reach: its offset plus its limit.
const ROWS_MAX: usize = 100_000;
const ENTRIES_MAX: usize = 10_000;
const LIMIT_DEFAULT: usize = 50;

/// A column to sort by. Names, databases and shards ascend; numbers and states descend.
pub trait Column: Copy + Default + PartialEq + 'static {
    const ROUTE: &str;
    const ALL: &[Self];

    fn name(self) -> &'static str;

    /// # Errors
    /// There is no such column. The error lists those that exist.
    fn parse(word: &str) -> Result<Self, String> {
        choose("column", word, Self::ALL, Self::name)
    }
}

macro_rules! columns {
    ($type:ident at $route:literal: $($(#[$default:meta])? $variant:ident $name:literal),+) => {
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        pub enum $type {
            $($(#[$default])? $variant),+
        }

        impl Column for $type {
            const ROUTE: &str = $route;
            const ALL: &[Self] = &[$(Self::$variant),+];

            fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name),+
                }
            }
        }
    };
}

columns!(StreamColumn at "/v1/streams":
    Stream "stream", Db "db", Shard "shard", Entries "entries", Bytes "bytes", #[default] Rate "rate",
    LastAdded "last-added", Groups "groups", State "state", Backlog "backlog", Delayed "delayed", Lost "lost");
columns!(GroupColumn at "/v1/groups":
    Stream "stream", Group "group", #[default] State "state", Undelivered "undelivered", Pending "pending",
    Backlog "backlog", Failed "failed", Lost "lost", LastLost "last-lost",
    Wait "wait", Consumers "consumers", DoneIn "done-in", DeadLettered "dead-lettered");

/// A request for streams or groups. Equal rows are ordered by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListRequest<C> {
    /// A pattern as in SCAN. A group matches by its own name or that of its stream.
    pub pattern: Option<Text>,
    /// Only this stream, which must exist. Its statistics are read for this request instead of coming from the last
    /// scan.
    pub stream: Option<Text>,
    /// Only groups of this name.
    pub group: Option<Text>,
    /// `None` stands for all databases, or with `stream` for database 0.
    pub db: Option<u8>,
    /// Only groups in these states, or streams whose worst group is; empty: all.
    pub states: Vec<BacklogState>,
    pub sort: C,
    pub reverse: bool,
    pub offset: usize,
    pub limit: usize,
}

impl<C: Column> Default for ListRequest<C> {
    fn default() -> Self {
        Self {
            pattern: None,
            stream: None,
            group: None,
            db: None,
            states: Vec::new(),
            sort: C::default(),
            reverse: false,
            offset: 0,
            limit: LIMIT_DEFAULT,
        }
    }
}

impl<C: Column> ListRequest<C> {
    /// # Errors
    /// A parameter is unknown or has an invalid value.
    pub fn parse(given: &Parameters) -> Result<Self, String> {
        given.only(&["match", "stream", "group", "db", "state", "sort", "reverse", "offset", "limit"])?;
        let state = |word: &Text| choose("state", &word.to_string(), &BacklogState::ALL, BacklogState::name);
        let limit = given.number("limit", 0..=ROWS_MAX)?.unwrap_or(LIMIT_DEFAULT);
        Ok(Self {
            pattern: given.text("match").filter(|pattern| !pattern.0.is_empty()),
            stream: given.text("stream"),
            group: given.text("group"),
            db: given.db()?,
            states: given.all("state").map(state).collect::<Result<_, _>>()?,
            sort: given.word("sort").map(|word| C::parse(&word)).transpose()?.unwrap_or_default(),
            reverse: given.flag("reverse")?,
            offset: given.number("offset", 0..=ROWS_MAX - limit)?.unwrap_or(0),
            limit,
        })
    }

    /// The route and the query string.
    pub fn path(&self) -> String {
        let parameters = Parameters::default()
            .with_all("match", &self.pattern)
            .with_all("stream", &self.stream)
            .with_all("group", &self.group)
            .with_all("db", self.db.map(|db| db.to_string()))
            .with_all("state", self.states.iter().map(|state| state.name()))
            .with("sort", self.sort.name())
            .with("reverse", self.reverse.to_string())
            .with("offset", self.offset.to_string())
            .with("limit", self.limit.to_string());
        link(C::ROUTE, &parameters)
    }
}

/// A request for entries. It changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntriesRequest {
    pub stream: Text,
    pub db: u8,
    /// The lowest id. With it the oldest entries come first, and without it the newest.
    pub from: Option<Id>,
    /// The greatest id.
    pub to: Option<Id>,
    /// Only these entries, in this order, instead of a range.
    pub ids: Vec<Id>,
    /// Only the pending entries of this group. Without `from`, `to` or `failed`, the longest idle come first.
    pub group: Option<Text>,
    /// Only the failed ones among the pending entries, oldest first.
    pub failed: bool,
    /// Only the pending entries in this state, oldest first.
    pub state: Option<JobState>,
    /// The entries that are not due yet, the earliest first.
    #[serde(default)]
    pub delayed: bool,
    pub limit: usize,
    /// Clips each name and value to this many bytes.
    pub bytes_max: Option<usize>,
    /// Clips each entry to this many fields.
    pub fields_max: Option<usize>,
}

impl EntriesRequest {
    /// The newest entries of a stream, whole.
    pub fn of(stream: Text, db: u8) -> Self {
        Self {
            stream,
            db,
            from: None,
            to: None,
            ids: Vec::new(),
            group: None,
            failed: false,
            state: None,
            delayed: false,
            limit: LIMIT_DEFAULT,
            bytes_max: None,
            fields_max: None,
        }
    }

    /// # Errors
    /// A parameter is missing, unknown or has an invalid value.
    pub fn parse(given: &Parameters) -> Result<Self, String> {
        given.only(&[
            "stream",
            "db",
            "from",
            "to",
            "id",
            "group",
            "failed",
            "state",
            "delayed",
            "limit",
            "bytes-max",
            "fields-max",
        ])?;
        let group = given.text("group");
        let failed = given.flag("failed")?;
        if failed && group.is_none() {
            return Err("`failed` needs `group`, because failed entries are tracked per group".to_owned());
        }
        let state = given.job_state()?;
        let delayed = given.flag("delayed")?;
        if (state.is_some() && group.is_none()) || (delayed && group.is_some()) {
            return Err("`state` needs `group`, and `delayed` takes none".to_owned());
        }
        Ok(Self {
            stream: given.text("stream").ok_or("missing parameter `stream`, as in ?stream=orders")?,
            db: given.db()?.unwrap_or(0),
            from: given.span("from")?.map(|(first, _)| first),
            to: given.span("to")?.map(|(_, last)| last),
            ids: given.ids()?,
            group,
            failed,
            state,
            delayed,
            limit: given.number("limit", 0..=ENTRIES_MAX)?.unwrap_or(LIMIT_DEFAULT),
            bytes_max: given.number("bytes-max", 0..=u32::MAX as usize)?,
            fields_max: given.number("fields-max", 0..=u32::MAX as usize)?,
        })
    }

    /// The route and the query string.
    pub fn path(&self) -> String {
        link("/v1/entries", &self.parameters())
    }

    pub(crate) fn parameters(&self) -> Parameters {
        Parameters::default()
            .with("stream", &self.stream)
            .with("db", self.db.to_string())
            .with_all("from", self.from.map(|id| id.to_string()))
            .with_all("to", self.to.map(|id| id.to_string()))
            .with_all("id", self.ids.iter().map(Id::to_string))
            .with_all("group", &self.group)
            .with("failed", self.failed.to_string())
            .with_all("state", self.state.map(JobState::name))
            .with_all("delayed", self.delayed.then_some("true"))
            .with("limit", self.limit.to_string())
            .with_all("bytes-max", self.bytes_max.map(|max| max.to_string()))
            .with_all("fields-max", self.fields_max.map(|max| max.to_string()))
    }
}
