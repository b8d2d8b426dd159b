//! Decides from the replies to XSTANDBY CHANGES whether a source has lost data.
//!
//! These are facts of the whole cluster, so it does not matter which node answers, or whether nodes restart.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::messages::PointShard;
use crate::reply::{Malformed, Reply};

/// Begins the text of [`LossCounters`], which is thus never empty.
const COUNTERS_FORMAT: &str = "v1";

/// Why a source may lack data that was copied from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The shard has recorded a flush or a recovery, or that it became part of a standby.
    Recorded { shard: u64 },
    /// The shard lacks writes that it had, as after its disks were restored.
    RolledBack { shard: u64 },
    /// The cluster id at the source's address has changed.
    AddressTaken,
    /// The standby has copied another cluster.
    OtherSource,
    /// The standby has stored that it may have data that is nowhere else.
    Unresolved,
}

impl fmt::Display for Loss {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Recorded { shard } => write!(
                out,
                "shard {shard} was flushed (FLUSHALL, FLUSHDB), recovered with a loss, or made a standby"
            ),
            Self::RolledBack { shard } => write!(out, "shard {shard} has gone back to an earlier state"),
            Self::AddressTaken => out.write_str("another cluster has taken its address"),
            Self::OtherSource => out.write_str("it is not the cluster that the standby has copied"),
            Self::Unresolved => {
                out.write_str("an earlier follower has seen a loss, or a resync was interrupted")
            }
        }
    }
}

/// For each shard that has ever lost selected data, a number that changes with each loss. A standby stores it as text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LossCounters(BTreeMap<u64, u64>);

impl LossCounters {
    pub fn parse(text: &str) -> Option<Self> {
        let pair = |pair: &str| {
            let (shard, number) = pair.split_once('=')?;
            Some((shard.parse().ok()?, number.parse().ok()?))
        };
        text.strip_prefix(COUNTERS_FORMAT)?.split_whitespace().map(pair).collect::<Option<_>>().map(Self)
    }

    pub fn to_text(&self) -> String {
        let pairs: String = self.0.iter().map(|(shard, number)| format!(" {shard}={number}")).collect();
        format!("{COUNTERS_FORMAT}{pairs}")
    }

    fn add(&mut self, shard: u64, time: u64) {
        let sum = self.0.entry(shard).or_default();
        *sum = sum.wrapping_add(time);
    }

    /// Returns a loss that `earlier` does not have. A shard that resharding has removed is none.
    pub fn loss_since(&self, earlier: &Self) -> Option<Loss> {
        let (&shard, _) = self.0.iter().find(|(shard, number)| earlier.0.get(shard) != Some(number))?;
        Some(Loss::Recorded { shard })
    }
}

/// The arguments of XSTANDBY CHANGES. They ask for the changes after the indexes, and whether the source still has the stamps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    indexes: BTreeMap<u64, u64>,
    /// The stamp of each shard's last batch.
    stamps: BTreeMap<u64, String>,
}

impl Cursor {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut cursor = Self::default();
        let mut words = text.split_whitespace();
        while let Some(shard) = words.next() {
            let shard = shard.parse().ok()?;
            let mut parts = words.next()?.split('@');
            cursor.indexes.insert(shard, parts.next()?.parse().ok()?);
            if let Some(stamp) = parts.next() {
                cursor.stamps.insert(shard, stamp.to_owned());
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

    /// Returns the text that a standby stores for its next follower.
    pub(crate) fn stamps_as_text(&self) -> String {
        Self { indexes: BTreeMap::new(), stamps: self.stamps.clone() }.words().join(" ")
    }

    /// Returns whether resharding has removed one of the shards of `earlier`.
    pub fn lacks_shard_of(&self, earlier: &Self) -> bool {
        earlier.indexes.keys().any(|shard| !self.indexes.contains_key(shard))
    }
}

/// The state of a cluster at one request.
#[derive(Clone, Debug, Default)]
pub struct Position {
    pub cluster_id: String,
    /// Changes with users, default policies, functions and nodes.
    pub topology_epoch: u64,
    pub(crate) has_unfinished_restore: bool,
    pub cursor: Cursor,
    pub(crate) counters: LossCounters,
    /// Set if a shard lacks the batch whose stamp was in the request.
    pub(crate) rollback: Option<Loss>,
}

impl Position {
    /// Reads a reply to XSTANDBY CHANGES. It leaves out the losses of databases that are not selected.
    ///
    /// # Errors
    /// It is another reply.
    pub fn parse(reply: &Reply, selects: impl Fn(u32) -> bool) -> Result<Self, Malformed> {
        let mut position = Self {
            cluster_id: reply.field("cluster-id")?.text()?,
            topology_epoch: reply.field("epoch")?.count()?,
            has_unfinished_restore: reply.optional_count("restoring")? == Some(1),
            ..Self::default()
        };
        for row in reply.field("shards")?.list()? {
            let [shard, index, losses, _keys, stamp, is_rolled_back] = row.tuple()?;
            let shard = shard.count()?;
            position.cursor.indexes.insert(shard, index.count()?);
            if *stamp != Reply::Null {
                position.cursor.stamps.insert(shard, stamp.text()?);
            }
            if is_rolled_back.count()? > 0 {
                position.rollback = Some(Loss::RolledBack { shard });
            }
            for loss in losses.list()? {
                let [database, time] = loss.tuple()?;
                if selects(database.count()? as u32) {
                    position.counters.add(shard, time.count()?);
                }
            }
        }
        Ok(position)
    }

    /// Returns whether a shard of a point has had the same losses. Resharding may have removed that shard since.
    pub(crate) fn has_losses_of(&self, part: &PointShard, selects: impl Fn(u32) -> bool) -> bool {
        let shard = u64::from(part.shard.get());
        let mut counters = LossCounters::default();
        for (database, time) in &part.losses {
            if selects(database.get().into()) {
                counters.add(shard, time.get());
            }
        }
        !self.cursor.indexes.contains_key(&shard) || counters.0.get(&shard) == self.counters.0.get(&shard)
    }

    /// Returns a shard that lacks one of these losses. Either it has missed that flush or recovery, or it was rolled back beyond it.
    pub(crate) fn shard_without(&self, known: &LossCounters) -> Option<u64> {
        // A shard that has applied nothing yet knows of no loss.
        let mut running = self.cursor.indexes.iter().filter(|(_, index)| **index > 0);
        running.find(|(shard, _)| self.counters.0.get(shard) < known.0.get(shard)).map(|(shard, _)| *shard)
    }

    /// Returns a loss between two positions. This one must answer a request with the cursor of `earlier`.
    pub fn loss_since(&self, earlier: &Self) -> Option<Loss> {
        if self.cluster_id != earlier.cluster_id {
            return Some(Loss::AddressTaken);
        }
        let has_gone_back =
            |(shard, index): &(&u64, &u64)| **index > 0 && earlier.cursor.indexes.get(shard) > Some(index);
        let earlier_index = self.cursor.indexes.iter().find(has_gone_back).map(|(shard, _)| *shard);
        let gone_back = earlier_index.or(self.shard_without(&earlier.counters));
        let rollback = gone_back.map(|shard| Loss::RolledBack { shard }).or(self.rollback);
        self.counters.loss_since(&earlier.counters).or(rollback)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A shard in a reply to XSTANDBY CHANGES.
    #[derive(Clone, Copy, Debug)]
    pub struct Row {
        pub shard: i64,
        pub index: i64,
        /// Each database that has had a loss, and the time of its last one.
        pub losses: &'static [[i64; 2]],
        pub is_rolled_back: bool,
    }

    pub const ROW: Row = Row { shard: 1, index: 5, losses: &[[0, 7]], is_rolled_back: false };

    pub fn string(text: &str) -> Reply {
        Reply::String(text.to_owned().into())
    }

    /// Returns a reply in which each shard's stamp is `0-INDEX`.
    pub fn changes(cluster_id: &str, rows: &[Row]) -> Reply {
        let row = |row: &Row| {
            let losses = row.losses.iter().map(|loss| Reply::List(loss.map(Reply::Integer).into()));
            Reply::List(vec![
                Reply::Integer(row.shard),
                Reply::Integer(row.index),
                Reply::List(losses.collect()),
                Reply::Null,
                string(&format!("0-{}", row.index)),
                Reply::Integer(row.is_rolled_back.into()),
            ])
        };
        Reply::List(vec![
            string("cluster-id"),
            string(cluster_id),
            string("epoch"),
            Reply::Integer(1),
            string("shards"),
            Reply::List(rows.iter().map(row).collect()),
        ])
    }

    fn position(cluster_id: &str, rows: &[Row]) -> Position {
        Position::parse(&changes(cluster_id, rows), |database| database != 9).expect("a valid reply")
    }

    #[test]
    fn a_loss_is_a_new_record_an_earlier_state_or_another_cluster() {
        let earlier = position("a", &[ROW, Row { shard: 2, ..ROW }]);
        let recorded = |shard| Some(Loss::Recorded { shard });
        let rolled_back = Some(Loss::RolledBack { shard: 1 });
        for (cluster_id, row, expected) in [
            ("a", ROW, None),
            ("a", Row { index: 9, ..ROW }, None),
            // A shard that has applied nothing yet.
            ("a", Row { index: 0, ..ROW }, None),
            ("a", Row { shard: 3, losses: &[], ..ROW }, None),
            ("a", Row { losses: &[[0, 7], [9, 8]], ..ROW }, None),
            ("a", Row { losses: &[[0, 7], [1, 8]], ..ROW }, recorded(1)),
            ("a", Row { losses: &[[0, 6]], ..ROW }, recorded(1)),
            ("a", Row { shard: 3, ..ROW }, recorded(3)),
            ("a", Row { index: 4, ..ROW }, rolled_back),
            ("a", Row { index: 9, losses: &[], ..ROW }, rolled_back),
            ("a", Row { index: 9, is_rolled_back: true, ..ROW }, rolled_back),
            ("b", ROW, Some(Loss::AddressTaken)),
        ] {
            assert_eq!(position(cluster_id, &[row]).loss_since(&earlier), expected, "{cluster_id}: {row:?}");
        }
    }

    #[test]
    fn a_standby_stores_the_losses_and_the_stamps_as_text() {
        let position = position("a", &[ROW, Row { shard: 2, losses: &[[0, 3], [1, 5]], ..ROW }]);
        assert_eq!(position.counters.to_text(), "v1 1=7 2=8");
        assert_eq!(position.cursor.stamps_as_text(), "1 0@0-5 2 0@0-5");
        assert_eq!(LossCounters::parse("v1 1=7 2=8"), Some(position.counters));
        assert_eq!(["", "v1 1", "v1 1=x"].map(LossCounters::parse), [None, None, None]);
        for text in ["", "1 5@0-17 2 9"] {
            assert_eq!(Cursor::parse(text).map(|cursor| cursor.words().join(" ")).as_deref(), Some(text));
        }
        assert_eq!(["1", "1 x"].map(Cursor::parse), [None, None]);
    }
}
