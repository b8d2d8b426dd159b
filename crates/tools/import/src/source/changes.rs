//! What XSTANDBY CHANGES tells about a Rivermark source: which keys have changed, which streams were renamed, which have
//! transferred jobs, and whether the cluster has lost data.
//!
//! These are facts of the whole cluster, so it does not matter which node answers, or whether nodes restart.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Instant;

use redis::{Cmd, Value, cmd};
use rivermark_types::StreamUid;

use super::transfers::{Destination, OpenTransfers, Renames};
use crate::databases::Databases;
use crate::fault::{Fault, Result};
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

/// By sender and receiver, the numbers of the first and the last message that carries a job from one shard to another.
#[derive(Clone, Debug, Default)]
pub(crate) struct MessageNumbers(BTreeMap<(u64, u64), (u64, u64)>);

impl MessageNumbers {
    fn add(&mut self, rows: Value) -> Result<()> {
        for row in list(rows)? {
            let [from, to, first, last] = tuple(row)?.map(count);
            self.0.insert((from?, to?), (first?, last?));
        }
        Ok(())
    }

    pub fn has_any_up_to(&self, earlier: &Self) -> bool {
        self.0.iter().any(|(shards, (first, _))| earlier.0.get(shards).is_some_and(|(_, last)| first <= last))
    }
}

/// The state of a cluster at one request.
#[derive(Clone, Debug)]
pub(crate) struct Position {
    pub cluster_id: String,
    /// Changes with users, default policies, functions and nodes.
    pub topology_epoch: u64,
    pub time_ms: u64,
    pub asked_at: Instant,
    pub losses: Losses,
    pub cursor: Cursor,
    /// The values behind which dead letters wait.
    pub blocking_values: BTreeSet<Key>,
    /// Whether anything is on its way between shards.
    pub has_messages: bool,
    pub in_outboxes: MessageNumbers,
    pub in_inboxes: MessageNumbers,
    /// The streams whose dead letters cannot be sent yet, as during resharding.
    pub held_dead_letters: BTreeSet<Key>,
    /// A shard that lacks the batch whose stamp was in the request.
    rolled_back: Option<u64>,
}

impl Position {
    pub fn parse(reply: Value, asked_at: Instant, databases: &Databases) -> Result<(Self, Changes)> {
        let mut info = Info::parse(reply)?;
        let mut position = Self {
            cluster_id: info.required("cluster-id", text)?,
            topology_epoch: info.required("epoch", count)?,
            time_ms: info.required("time", count)?,
            asked_at,
            losses: Losses::default(),
            cursor: Cursor::default(),
            blocking_values: BTreeSet::new(),
            has_messages: false,
            in_outboxes: MessageNumbers::default(),
            in_inboxes: MessageNumbers::default(),
            held_dead_letters: BTreeSet::new(),
            rolled_back: None,
        };
        let mut changes = Changes::nothing();
        for row in info.required("shards", list)? {
            let [
                shard,
                index,
                losses,
                keys,
                stamp,
                is_rolled_back,
                renames,
                blocking_values,
                has_messages,
                transfers,
            ] = tuple(row)?;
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
            position.blocking_values.extend(parse_names(blocking_values, databases)?);
            position.has_messages |= count(has_messages)? > 0;
            let [sent, in_outbox, in_inbox, held] = tuple(transfers)?;
            position.in_outboxes.add(in_outbox)?;
            position.in_inboxes.add(in_inbox)?;
            position.held_dead_letters.extend(parse_names(held, databases)?);
            if sent == Value::Nil {
                changes.forget();
                continue;
            }
            changes.extend(Changes {
                keys: parse_keys(keys, databases)?,
                renames: parse_renames(renames, databases)?,
                transfers: parse_transfers(sent, databases)?,
            });
        }
        Ok((position, changes))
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

fn parse_keys(rows: Value, databases: &Databases) -> Result<Option<ChangedKeys>> {
    if rows == Value::Nil {
        return Ok(None);
    }
    let mut changed = ChangedKeys::default();
    for (database, [_, name, is_created]) in selected(rows, databases)? {
        let key = key(database, name)?;
        if count(is_created)? > 0 {
            changed.created.insert(key.clone());
        }
        changed.all.insert(key);
    }
    Ok(Some(changed))
}

fn parse_renames(rows: Value, databases: &Databases) -> Result<Option<Renames>> {
    if rows == Value::Nil {
        return Ok(None);
    }
    let mut renames = Renames::new();
    for (database, [_, name, uid]) in selected(rows, databases)? {
        renames.insert((text(uid)?.parse().map_err(|_| Fault::Malformed("a uid"))?, key(database, name)?));
    }
    Ok(Some(renames))
}

fn parse_transfers(rows: Value, databases: &Databases) -> Result<Vec<(Key, Destination)>> {
    let mut transfers = Vec::new();
    for (database, [_, from, to, is_redrive]) in selected(rows, databases)? {
        let to = Destination { key: key(database, to)?, is_redrive: count(is_redrive)? > 0 };
        transfers.push((key(database, from)?, to));
    }
    Ok(transfers)
}

fn parse_names(rows: Value, databases: &Databases) -> Result<Vec<Key>> {
    selected(rows, databases)?.into_iter().map(|(database, [_, name])| key(database, name)).collect()
}

fn key(database: u32, name: Value) -> Result<Key> {
    Ok(Key { database, name: Name(bytes(name)?) })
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

/// What has happened between two positions. A field is `None` if some of it is unknown.
pub(crate) struct Changes {
    keys: Option<ChangedKeys>,
    renames: Option<Renames>,
    /// If some are unknown, the other fields are `None`.
    transfers: Vec<(Key, Destination)>,
}

impl Changes {
    fn nothing() -> Self {
        Self { keys: Some(ChangedKeys::default()), renames: Some(Renames::new()), transfers: Vec::new() }
    }

    /// No stream is then written until a new pass has looked at all keys.
    fn forget(&mut self) {
        self.keys = None;
        self.renames = None;
    }

    fn extend(&mut self, other: Self) {
        self.transfers.extend(other.transfers);
        match (&mut self.keys, other.keys) {
            (Some(keys), Some(more)) if keys.all.len() < KEYS_MAX => keys.extend(more),
            _ => self.keys = None,
        }
        match (&mut self.renames, other.renames) {
            (Some(renames), Some(more)) if renames.len() < KEYS_MAX => renames.extend(more),
            _ => self.renames = None,
        }
    }

    pub fn keys(&self) -> Option<&BTreeSet<Key>> {
        self.keys.as_ref().map(|keys| &keys.all)
    }

    pub fn may_have_created(&self, key: &Key) -> bool {
        self.keys.as_ref().is_none_or(|keys| keys.created.contains(key))
    }

    pub fn may_lack_transfers(&self) -> bool {
        self.renames.is_none()
    }

    pub fn may_have_renamed(&self, uid: StreamUid) -> bool {
        let Some(renames) = &self.renames else { return true };
        renames
            .range((uid, Key { database: 0, name: Name(Vec::new()) })..)
            .next()
            .is_some_and(|(found, _)| *found == uid)
    }

    /// The streams that were renamed from or to a selected name. `None` if some are unknown.
    pub fn renamed(&self, selects: impl Fn(&[u8]) -> bool) -> Option<BTreeSet<StreamUid>> {
        Some(
            self.renames
                .as_ref()?
                .iter()
                .filter(|(_, key)| selects(&key.name.0))
                .map(|(uid, _)| *uid)
                .collect(),
        )
    }
}

pub(super) struct ChangeTracker {
    pub position: Position,
    /// Since the last [`Self::take`]. Before the first one, all keys count as changed.
    pub changes: Changes,
    pub transfers: OpenTransfers,
}

impl ChangeTracker {
    pub fn new(position: Position) -> Self {
        Self {
            position,
            changes: Changes { keys: None, ..Changes::nothing() },
            transfers: OpenTransfers::default(),
        }
    }

    pub fn forget(&mut self) {
        self.transfers.clear();
        self.changes.forget();
    }

    pub fn request(&self) -> Cmd {
        self.position.cursor.request()
    }

    /// Returns the loss, if there has been one since the previous position.
    pub fn advance(&mut self, position: Position, mut changes: Changes) -> Option<String> {
        let loss = position.loss_since(&self.position);
        self.transfers.add(std::mem::take(&mut changes.transfers));
        if let Some(renames) = &changes.renames {
            self.transfers.add_renames(renames);
        }
        self.changes.extend(changes);
        // Nobody lists the last changes of a shard that resharding has removed.
        let lacks_shard =
            self.position.cursor.indexes.keys().any(|it| !position.cursor.indexes.contains_key(it));
        if loss.is_some() || lacks_shard {
            self.changes.forget();
        }
        if self.transfers.origins().len() >= KEYS_MAX {
            self.forget();
        }
        self.position = position;
        loss
    }

    pub fn take(&mut self) -> Option<ChangedKeys> {
        let changes = std::mem::replace(&mut self.changes, Changes::nothing());
        if changes.may_lack_transfers() { None } else { changes.keys }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(id: &str, index: u64, losses: &str) -> Position {
        Position {
            cluster_id: id.to_owned(),
            topology_epoch: 1,
            time_ms: 1,
            asked_at: Instant::now(),
            losses: Losses::parse(losses).expect("valid losses"),
            cursor: Cursor { indexes: [(1, index)].into(), ..Cursor::default() },
            blocking_values: BTreeSet::new(),
            has_messages: false,
            in_outboxes: MessageNumbers::default(),
            in_inboxes: MessageNumbers::default(),
            held_dead_letters: BTreeSet::new(),
            rolled_back: None,
        }
    }

    #[test]
    fn all_keys_count_as_changed_if_a_rename_may_be_unknown() {
        let mut tracker = ChangeTracker::new(position("a", 1, "v1"));
        assert!(tracker.take().is_none());
        tracker.advance(position("a", 2, "v1"), Changes::nothing());
        assert!(tracker.take().is_some());
        tracker.advance(position("a", 3, "v1"), Changes { renames: None, ..Changes::nothing() });
        assert!(tracker.take().is_none());
    }

    #[test]
    fn a_loss_is_a_new_number_an_earlier_index_or_another_cluster() {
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
