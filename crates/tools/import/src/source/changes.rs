//! What XSTANDBY CHANGES tells about a Rivermark source: which keys have changed, and whether the cluster has lost data.

use std::collections::BTreeSet;

use redis::{Cmd, Value, cmd};
use rivermark_standby::{Cursor, Loss, Position, Reply};

use crate::databases::Databases;
use crate::fault::Result;
use crate::model::{Key, Name, plain};

/// Bounds the memory while the target is down. Beyond it, all keys are compared.
const KEYS_MAX: usize = 1_000_000;

/// A reply to XSTANDBY CHANGES, for the selected databases.
#[derive(Default)]
pub(crate) struct Changes {
    pub position: Position,
    /// The keys that have changed since the request's cursor. `None` if some are unknown.
    keys: Option<BTreeSet<Key>>,
    /// The values behind which dead letters wait.
    pub blocking_values: BTreeSet<Key>,
    /// Whether anything is on its way between shards.
    pub has_messages: bool,
}

impl Changes {
    pub fn request(cursor: &Cursor) -> Cmd {
        cmd("XSTANDBY").arg("CHANGES").arg(cursor.words()).take()
    }

    pub fn parse(reply: Value, databases: &Databases) -> Result<Self> {
        let reply = plain(reply)?;
        let mut changes = Self {
            position: Position::parse(&reply, |database| databases.selects(database))?,
            keys: Some(BTreeSet::new()),
            ..Self::default()
        };
        for row in reply.field("shards")?.list()? {
            let [_, _, _, keys, _, _, _, blocking_values, has_messages] = row.tuple()?;
            if *keys == Reply::Null {
                changes.keys = None;
            } else if let Some(known) = &mut changes.keys {
                known.extend(selected_keys(keys, databases)?);
            }
            changes.blocking_values.extend(selected_keys(blocking_values, databases)?);
            changes.has_messages |= has_messages.count()? > 0;
        }
        Ok(changes)
    }
}

/// Reads rows that begin with a database and a name.
fn selected_keys(rows: &Reply, databases: &Databases) -> Result<Vec<Key>> {
    let mut keys = Vec::new();
    for row in rows.list()? {
        let [database, name] = row.tuple()?;
        let database = database.count()? as u32;
        if databases.selects(database) {
            keys.push(Key { database, name: Name(name.bytes()?.to_vec()) });
        }
    }
    Ok(keys)
}

/// Collects the changed keys of one reply after another.
pub(super) struct ChangeTracker {
    pub latest: Changes,
    /// The keys that have changed since the last [`Self::take`]. `None` if any may have, as before the first call.
    keys: Option<BTreeSet<Key>>,
}

impl ChangeTracker {
    pub fn new(latest: Changes) -> Self {
        Self { latest, keys: None }
    }

    /// Adds the next reply. Returns the loss, if there has been one since the previous reply.
    pub fn advance(&mut self, mut next: Changes) -> Option<Loss> {
        let loss = next.position.loss_since(&self.latest.position);
        // Nobody lists the last changes of a shard that resharding has removed.
        let is_complete =
            loss.is_none() && !next.position.cursor.lacks_shard_of(&self.latest.position.cursor);
        match (&mut self.keys, next.keys.take()) {
            (Some(keys), Some(more)) if is_complete && keys.len() < KEYS_MAX => keys.extend(more),
            _ => self.keys = None,
        }
        self.latest = next;
        loss
    }

    pub fn take(&mut self) -> Option<BTreeSet<Key>> {
        self.keys.replace(BTreeSet::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_keys_count_as_changed_at_first_and_after_an_incomplete_reply_or_a_loss() {
        let keys = BTreeSet::from([Key { database: 0, name: Name(b"k".into()) }]);
        let listing = || Changes { keys: Some(keys.clone()), ..Changes::default() };
        let mut of_another_cluster = listing();
        of_another_cluster.position.cluster_id = "b".to_owned();
        let mut tracker = ChangeTracker::new(listing());
        for (reply, loss, is_known) in [
            (listing(), None, false),
            (listing(), None, true),
            (Changes::default(), None, false),
            (listing(), None, true),
            (of_another_cluster, Some(Loss::AddressTaken), false),
        ] {
            assert_eq!(tracker.advance(reply), loss);
            assert_eq!(tracker.take(), is_known.then(|| keys.clone()));
        }
    }
}
