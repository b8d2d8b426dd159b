//! What XSTANDBY CHANGES tells about a Rivermark source: which keys have changed, and whether the cluster has lost data.
//!
//! Both are facts of the whole cluster, so it does not matter which node answers, or whether nodes restart.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Instant;

use redis::{Cmd, Value, cmd};

use crate::databases::Databases;
use crate::fault::Result;
use crate::model::{Info, Key, Name, bytes, count, list, text, tuple};

/// Bounds the memory while the target is down. Beyond it, all keys are compared.
const KEYS_MAX: usize = 1_000_000;
/// Begins the text of [`Losses`], which is thus never empty.
const LOSSES_FORMAT: &str = "v1";

/// For each shard that has ever lost selected data, a number that changes with each loss.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Losses(BTreeMap<u64, u64>);

impl Losses {
    pub fn parse(text: &str) -> Option<Self> {
        let pair = |pair: &str| {
            let (shard, number) = pair.split_once('=')?;
            Some((shard.parse().ok()?, number.parse().ok()?))
        };
        text.strip_prefix(LOSSES_FORMAT)?.split_whitespace().map(pair).collect::<Option<_>>().map(Self)
    }

    pub fn to_text(&self) -> String {
        let pairs: String = self.0.iter().map(|(shard, number)| format!(" {shard}={number}")).collect();
        format!("{LOSSES_FORMAT}{pairs}")
    }

    /// Describes a loss that `earlier` does not have. A shard that resharding has removed is none.
    pub fn since(&self, earlier: &Self) -> Option<String> {
        let (shard, _) = self.0.iter().find(|(shard, number)| earlier.0.get(shard) != Some(number))?;
        Some(format!(
            "shard {shard} was flushed (FLUSHALL, FLUSHDB), recovered with a loss, or made a standby"
        ))
    }
}

/// The stamp of each shard's last batch.
pub(crate) type Stamps = Rc<BTreeMap<u64, String>>;

/// The arguments of XSTANDBY CHANGES. They ask for the changes after the indexes, and whether the source still has the stamps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub indexes: BTreeMap<u64, u64>,
    pub stamps: Stamps,
}

impl Cursor {
    pub fn parse(text: &str) -> Option<Self> {
        let mut cursor = Self::default();
        let mut words = text.split_whitespace();
        while let Some(shard) = words.next() {
            let shard = shard.parse().ok()?;
            let mut parts = words.next()?.split('@');
            cursor.indexes.insert(shard, parts.next()?.parse().ok()?);
            if let Some(stamp) = parts.next() {
                Rc::make_mut(&mut cursor.stamps).insert(shard, stamp.to_owned());
            }
        }
        Some(cursor)
    }

    pub fn words(&self) -> Vec<String> {
        let mut words = Vec::new();
        for shard in BTreeSet::from_iter(self.indexes.keys().chain(self.stamps.keys())) {
            let stamp = self.stamps.get(shard).map(|stamp| format!("@{stamp}")).unwrap_or_default();
            words.extend([shard.to_string(), format!("{}{stamp}", self.indexes.get(shard).unwrap_or(&0))]);
        }
        words
    }

    pub fn request(&self) -> Cmd {
        cmd("XSTANDBY").arg("CHANGES").arg(self.words()).take()
    }
}

/// The state of the source at one request.
#[derive(Clone, Debug)]
pub(crate) struct Position {
    pub cluster_id: String,
    /// Changes with users, default policies, functions and nodes.
    pub topology_epoch: u64,
    pub time_ms: u64,
    pub asked_at: Instant,
    pub losses: Losses,
    pub cursor: Cursor,
    /// A shard that lacks the batch whose stamp was in the request.
    rolled_back: Option<u64>,
}

impl Position {
    /// Also returns the keys that have changed, unless a shard does not know them.
    pub fn parse(
        reply: Value,
        asked_at: Instant,
        databases: &Databases,
    ) -> Result<(Self, Option<ChangedKeys>)> {
        let mut info = Info::parse(reply)?;
        let mut position = Self {
            cluster_id: info.required("cluster-id", text)?,
            topology_epoch: info.required("epoch", count)?,
            time_ms: info.required("time", count)?,
            asked_at,
            losses: Losses::default(),
            cursor: Cursor::default(),
            rolled_back: None,
        };
        let mut changed = ChangedKeys::default();
        let mut is_complete = true;
        for row in info.required("shards", list)? {
            let [shard, index, losses, keys, stamp, is_rolled_back] = tuple(row)?;
            let shard = count(shard)?;
            position.cursor.indexes.insert(shard, count(index)?);
            if stamp != Value::Nil {
                Rc::make_mut(&mut position.cursor.stamps).insert(shard, text(stamp)?);
            }
            if count(is_rolled_back)? > 0 {
                position.rolled_back = Some(shard);
            }
            for (_, [_, time]) in selected(losses, databases)? {
                let sum = position.losses.0.entry(shard).or_default();
                *sum = sum.wrapping_add(count(time)?);
            }
            if keys == Value::Nil {
                is_complete = false;
                continue;
            }
            for (database, [_, name, is_created]) in selected(keys, databases)? {
                let key = Key { database, name: Name(bytes(name)?) };
                if count(is_created)? > 0 {
                    changed.created.insert(key.clone());
                }
                changed.all.insert(key);
            }
        }
        Ok((position, is_complete.then_some(changed)))
    }

    pub fn rollback(&self) -> Option<String> {
        self.rolled_back.map(describe_rollback)
    }

    fn loss_since(&self, earlier: &Self) -> Option<String> {
        if self.cluster_id != earlier.cluster_id {
            return Some("another cluster has taken its address".to_owned());
        }
        let has_gone_back =
            |(shard, index): &(&u64, &u64)| **index > 0 && earlier.cursor.indexes.get(shard) > Some(index);
        let rollback =
            self.cursor.indexes.iter().find(has_gone_back).map(|(shard, _)| describe_rollback(*shard));
        self.losses.since(&earlier.losses).or(rollback).or(self.rollback())
    }
}

fn describe_rollback(shard: u64) -> String {
    format!("shard {shard} has gone back to an earlier state")
}

/// Reads rows that begin with a database.
fn selected<const N: usize>(rows: Value, databases: &Databases) -> Result<Vec<(u32, [Value; N])>> {
    let mut found = Vec::new();
    for row in list(rows)? {
        let row: [Value; N] = tuple(row)?;
        let database = count(row[0].clone())? as u32;
        if databases.selects(database) {
            found.push((database, row));
        }
    }
    Ok(found)
}

#[derive(Default)]
pub(crate) struct ChangedKeys {
    pub all: BTreeSet<Key>,
    /// Those that were created or replaced.
    pub created: BTreeSet<Key>,
}

impl ChangedKeys {
    pub fn extend(&mut self, other: Self) {
        self.all.extend(other.all);
        self.created.extend(other.created);
    }
}

pub(super) struct ChangeTracker {
    pub position: Position,
    /// The keys that have changed since the last [`Self::take`]. `None` if any key may have.
    changed: Option<ChangedKeys>,
}

impl ChangeTracker {
    pub fn new(position: Position) -> Self {
        Self { position, changed: None }
    }

    pub fn request(&self) -> Cmd {
        self.position.cursor.request()
    }

    /// Returns the loss, if there has been one since the previous position.
    pub fn advance(&mut self, position: Position, keys: Option<ChangedKeys>) -> Option<String> {
        let loss = position.loss_since(&self.position);
        match (&mut self.changed, keys) {
            (Some(changed), Some(keys)) if changed.all.len() < KEYS_MAX && loss.is_none() => {
                changed.extend(keys)
            }
            _ => self.changed = None,
        }
        self.position = position;
        loss
    }

    pub fn take(&mut self) -> Option<ChangedKeys> {
        self.changed.replace(ChangedKeys::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_is_a_new_number_an_earlier_index_or_another_cluster() {
        let position = |id: &str, index, losses| Position {
            cluster_id: id.to_owned(),
            topology_epoch: 1,
            time_ms: 1,
            asked_at: Instant::now(),
            losses: Losses::parse(losses).expect("valid losses"),
            cursor: Cursor { indexes: [(1, index)].into(), ..Cursor::default() },
            rolled_back: None,
        };
        let earlier = position("a", 5, "v1 1=7 2=8");
        assert_eq!(earlier.losses.to_text(), "v1 1=7 2=8");
        assert_eq!(position("a", 9, "v1 1=7").loss_since(&earlier), None);
        for later in [
            position("a", 9, "v1 1=6"),
            position("a", 9, "v1 3=1"),
            position("a", 4, "v1"),
            position("b", 9, "v1"),
        ] {
            assert!(later.loss_since(&earlier).is_some(), "{later:?}");
        }
    }

    #[test]
    fn a_cursor_is_read_as_it_was_written() {
        for text in ["", "1 5@0-17 2 9"] {
            assert_eq!(Cursor::parse(text).map(|cursor| cursor.words().join(" ")).as_deref(), Some(text));
        }
        assert_eq!(["1", "1 x"].map(Cursor::parse), [None, None]);
    }
}
