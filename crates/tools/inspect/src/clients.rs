//! The client connections of a cluster. Each node selects its own top rows, and the node that received the request
//! merges them.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use crate::parameters::{Parameters, choose};
use crate::search::find_text;
use crate::text::Text;

/// How far into the list a request may reach: its offset plus its limit.
pub const CLIENT_ROWS_MAX: usize = 10_000;
const LIMIT_DEFAULT: usize = 50;

/// A connection, as of its last command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientRow {
    pub node: u64,
    /// As CLIENT ID returns it. Other nodes use the same ids.
    pub id: u64,
    pub address: String,
    pub name: Text,
    pub user: Text,
    pub library: Text,
    pub library_version: Text,
    pub db: u8,
    pub age_ms: u64,
    pub idle_ms: u64,
    /// As in ACL SETUSER. `None` before the first command.
    pub last_command: Option<String>,
    pub commands: u64,
    pub memory_bytes: u64,
    /// Whether it waits in a blocking read.
    pub is_blocked: bool,
}

/// Names one connection. Ids start over when a node restarts, so the address must match too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientRef {
    pub node: u64,
    pub id: u64,
    pub address: String,
}

/// A column to sort by. All of them descend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientColumn {
    #[default]
    Age,
    Idle,
    Commands,
    Memory,
}

impl ClientColumn {
    const ALL: [Self; 4] = [Self::Age, Self::Idle, Self::Commands, Self::Memory];

    pub fn name(self) -> &'static str {
        match self {
            Self::Age => "age",
            Self::Idle => "idle",
            Self::Commands => "commands",
            Self::Memory => "memory",
        }
    }

    fn of(self, row: &ClientRow) -> u64 {
        match self {
            Self::Age => row.age_ms,
            Self::Idle => row.idle_ms,
            Self::Commands => row.commands,
            Self::Memory => row.memory_bytes,
        }
    }
}

/// Unknown fields are refused, so that a node never ignores a filter of a later release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientsRequest {
    /// Text that the address, name, user, library or last command contains, in any case.
    pub contains: Option<Text>,
    /// Left out if it is `None`, because nodes of earlier releases do not know it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<Text>,
    pub node: Option<u64>,
    pub id: Option<u64>,
    /// Only blocked connections.
    pub blocked: bool,
    pub sort: ClientColumn,
    pub reverse: bool,
    pub offset: usize,
    pub limit: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientListing {
    /// How many connections match, and how many of those are blocked.
    pub matched: u64,
    pub blocked: u64,
    pub gaps: Vec<NodeGap>,
    pub rows: Vec<ClientRow>,
}

/// A node whose connections are missing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeGap {
    pub node: u64,
    pub reason: String,
}

impl ClientsRequest {
    /// # Errors
    /// A parameter is unknown or has an invalid value.
    pub fn parse(given: &Parameters) -> Result<Self, String> {
        given.only(&["contains", "user", "node", "id", "blocked", "sort", "reverse", "offset", "limit"])?;
        let number =
            |name| given.number(name, 0..=usize::MAX).map(|number| number.map(|number| number as u64));
        let column = |word: String| choose("column", &word, &ClientColumn::ALL, ClientColumn::name);
        let limit = given.number("limit", 0..=CLIENT_ROWS_MAX)?.unwrap_or(LIMIT_DEFAULT);
        Ok(Self {
            contains: given.text("contains").map(|text| Text::of(text.0.trim_ascii())),
            user: given.text("user"),
            node: number("node")?,
            id: number("id")?,
            blocked: given.flag("blocked")?,
            sort: given.word("sort").map(column).transpose()?.unwrap_or_default(),
            reverse: given.flag("reverse")?,
            offset: given.number("offset", 0..=CLIENT_ROWS_MAX - limit)?.unwrap_or(0),
            limit,
        })
    }

    /// The rows of one node that can be among the requested ones.
    pub fn select(&self, rows: impl Iterator<Item = ClientRow>) -> ClientListing {
        let mut rows: Vec<ClientRow> = rows.filter(|row| self.matches(row)).collect();
        let matched = rows.len() as u64;
        let blocked = rows.iter().filter(|row| row.is_blocked).count() as u64;
        self.sort(&mut rows);
        rows.truncate(self.offset.saturating_add(self.limit));
        ClientListing { matched, blocked, gaps: Vec::new(), rows }
    }

    /// Joins the selections of the nodes.
    pub fn merge(&self, parts: Vec<ClientListing>, gaps: Vec<NodeGap>) -> ClientListing {
        let mut all = ClientListing { gaps, ..ClientListing::default() };
        for part in parts {
            all.matched += part.matched;
            all.blocked += part.blocked;
            all.rows.extend(part.rows);
        }
        self.sort(&mut all.rows);
        all.rows = all.rows.into_iter().skip(self.offset).take(self.limit).collect();
        all
    }

    fn matches(&self, row: &ClientRow) -> bool {
        let command = row.last_command.as_deref().unwrap_or_default().replace('|', " ");
        let library = [&row.library.0[..], &row.library_version.0].join(&b' ');
        let texts = [row.address.as_bytes(), &row.name.0, &row.user.0, &library, command.as_bytes()];
        let contains = |wanted: &Text| texts.iter().any(|text| find_text(text, &wanted.0).is_some());
        self.id.is_none_or(|id| id == row.id)
            && self.user.as_ref().is_none_or(|user| *user == row.user)
            && (row.is_blocked || !self.blocked)
            && self.contains.as_ref().is_none_or(contains)
    }

    fn sort(&self, rows: &mut [ClientRow]) {
        rows.sort_by_key(|row| (Reverse(self.sort.of(row)), row.node, row.id));
        if self.reverse {
            rows.reverse();
        }
    }
}
