//! Which databases were flushed between two points.

use std::fmt;

use rivermark_commands::codec::wire_struct;
use rivermark_standby::messages::Point;
use rivermark_types::limits::DATABASES;
use rivermark_types::{DatabaseIndex, ShardId, UnixMillis};

/// A set of databases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Databases {
    bits: u64,
}

/// The last flush or recovery of some databases on a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Loss {
    pub shard: ShardId,
    pub at: UnixMillis,
    pub databases: Databases,
}

wire_struct! {
    Databases { bits }
    Loss { shard, at, databases }
}

impl Databases {
    pub const ALL: Self = Self { bits: (1 << DATABASES) - 1 };

    pub fn only(database: DatabaseIndex) -> Self {
        Self { bits: 1 << database.get() }
    }

    pub fn is_empty(self) -> bool {
        self.bits == 0
    }

    pub fn contains(self, database: DatabaseIndex) -> bool {
        !self.intersection(Self::only(database)).is_empty()
    }

    pub fn union(self, other: Self) -> Self {
        Self { bits: self.bits | other.bits }
    }

    pub fn intersection(self, other: Self) -> Self {
        Self { bits: self.bits & other.bits }
    }
}

/// `all databases`, `database 2` or `databases 0, 2`.
impl fmt::Display for Databases {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let numbers =
            (0..DATABASES).filter(|number| self.bits >> number & 1 == 1).map(|number| number.to_string());
        match &Vec::from_iter(numbers)[..] {
            _ if *self == Self::ALL => out.write_str("all databases"),
            [one] => write!(out, "database {one}"),
            several => write!(out, "databases {}", several.join(", ")),
        }
    }
}

pub(super) fn losses_at(point: &Point) -> Vec<Loss> {
    let mut losses: Vec<Loss> = Vec::new();
    for shard in &point.shards {
        for &(database, at) in &shard.losses {
            let databases = Databases::only(database);
            match losses.iter_mut().find(|loss| (loss.shard, loss.at) == (shard.shard, at)) {
                Some(loss) => loss.databases = loss.databases.union(databases),
                None => losses.push(Loss { shard: shard.shard, at, databases }),
            }
        }
    }
    losses
}

/// Each loss of a database has a later time than the one before it on its shard.
pub(super) fn flushed_between(earlier: &[Loss], later: &[Loss]) -> Databases {
    let new_bits = |loss: &Loss| {
        let known = earlier.iter().find(|known| (known.shard, known.at) == (loss.shard, loss.at));
        loss.databases.bits & !known.map_or(0, |known| known.databases.bits)
    };
    Databases { bits: later.iter().map(new_bits).fold(0, |all, bits| all | bits) }
}
