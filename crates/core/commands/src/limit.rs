//! The limits that an operator can set on a database or a user, so that teams can share a cluster.

use std::fmt;
use std::ops::AddAssign;

use bytes::Bytes;
use rivermark_types::{DatabaseIndex, StreamKey};

use crate::codec::{wire_enum, wire_struct};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limit {
    Memory,
    Disk,
    Connections,
    Subscriptions,
    /// In bytes per second.
    WriteRate,
    /// In percent of the time.
    ScriptShare,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    Database(DatabaseIndex),
    User(Bytes),
}

/// Some limits of one owner. A value of 0 is no limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    pub owner: Owner,
    pub values: Vec<(Limit, u64)>,
}

/// What a database stores, in accounted bytes, which are the same on all replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DatabaseUsage {
    pub keys: u64,
    /// All but the entries of streams, which are in history files.
    pub memory_bytes: u64,
    /// All of it, before compression. This is what `maxmemory` counts.
    pub disk_bytes: u64,
}

/// The part of a database's limit that the other shards leave to one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DatabaseBound {
    pub database: DatabaseIndex,
    pub limit: Limit,
    pub bytes_max: u64,
}

/// A database that is at a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FullDatabase {
    pub database: DatabaseIndex,
    pub limit: Limit,
    /// Whether some of [`WORKER_RESERVE_BYTES`] is left.
    pub has_reserve: bool,
}

/// By how much the records of workers may exceed a database's limit on each shard.
pub const WORKER_RESERVE_BYTES: u64 = 16 << 20;

impl DatabaseBound {
    /// `None` if there is room.
    pub fn exceeded_by(&self, usage: DatabaseUsage) -> Option<FullDatabase> {
        let Self { database, limit, bytes_max } = *self;
        let used = usage.of(limit);
        let has_reserve = used < bytes_max.saturating_add(WORKER_RESERVE_BYTES);
        (used >= bytes_max).then_some(FullDatabase { database, limit, has_reserve })
    }
}

impl FullDatabase {
    pub fn refuses_growth_of(self, key: &StreamKey) -> bool {
        key.database() == self.database && !(self.has_reserve && is_worker_record(key.name()))
    }
}

/// Whether Celery's or RQ's workers write this key to take or to finish a job. They exit if that is refused, and Celery's lose the
/// job that they have just popped. All replicas must agree on this, so a change needs a new cluster version.
fn is_worker_record(name: &[u8]) -> bool {
    let has = |part: &[u8]| name.windows(part.len()).any(|window| window == part);
    if name.starts_with(b"rq:") {
        let takes_new_jobs = name.starts_with(b"rq:queue:") || name.starts_with(b"rq:scheduled:");
        return !takes_new_jobs || has(b":intermediate");
    }
    // Celery's keys may have a prefix.
    let suffixes: [&[u8]; 3] = [b"unacked", b"unacked_index", b"unacked_mutex"];
    suffixes.iter().any(|suffix| name.ends_with(suffix)) || has(b"_kombu.") || has(b"celery-task-meta-")
}

impl Limit {
    pub const OF_DATABASE: [Self; 2] = [Self::Memory, Self::Disk];
    pub const OF_USER: [Self; 4] =
        [Self::Connections, Self::Subscriptions, Self::WriteRate, Self::ScriptShare];

    pub fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Disk => "disk",
            Self::Connections => "connections",
            Self::Subscriptions => "subscriptions",
            Self::WriteRate => "write-rate",
            Self::ScriptShare => "script-share",
        }
    }
}

impl Owner {
    /// The limits that it can have.
    pub fn limits(&self) -> &'static [Limit] {
        match self {
            Self::Database(_) => &Limit::OF_DATABASE,
            Self::User(_) => &Limit::OF_USER,
        }
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Database(database) => write!(f, "database {}", database.get()),
            Self::User(name) => write!(f, "user {}", name.escape_ascii()),
        }
    }
}

impl Limits {
    pub fn get(&self, limit: Limit) -> Option<u64> {
        self.values.iter().rfind(|(own, _)| *own == limit).map(|(_, value)| *value)
    }

    /// The limits that are in force once these have replaced those of `earlier`, in a fixed order.
    pub fn replacing(&self, earlier: Option<&Self>) -> Self {
        let in_force = |limit: &Limit| {
            let value = self.get(*limit).or_else(|| earlier?.get(*limit))?;
            (value > 0).then_some((*limit, value))
        };
        let owner = match &self.owner {
            // A copy, because the name would keep a whole log entry alive.
            Owner::User(name) => Owner::User(Bytes::copy_from_slice(name)),
            database => database.clone(),
        };
        Self { owner, values: self.owner.limits().iter().filter_map(in_force).collect() }
    }
}

impl DatabaseUsage {
    /// 0 for a limit of users.
    pub fn of(self, limit: Limit) -> u64 {
        match limit {
            Limit::Memory => self.memory_bytes,
            Limit::Disk => self.disk_bytes,
            Limit::Connections | Limit::Subscriptions | Limit::WriteRate | Limit::ScriptShare => 0,
        }
    }
}

impl AddAssign for DatabaseUsage {
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.memory_bytes += other.memory_bytes;
        self.disk_bytes += other.disk_bytes;
    }
}

wire_enum! {
    Limit { 1 => Memory, 2 => Disk, 3 => Connections, 4 => Subscriptions, 5 => WriteRate, 6 => ScriptShare }
    Owner { 1 => Database(database), 2 => User(name) }
}

wire_struct! {
    Limits { owner, values }
    DatabaseBound { database, limit, bytes_max }
}
