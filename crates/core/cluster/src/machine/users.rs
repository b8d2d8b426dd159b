//! The transitions that change users.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::{Change, Machine};
use crate::command::SetUser;
use crate::outcome::Rejection;
use crate::users::{DEFAULT_USER, UserRecord};

impl Machine {
    pub(super) fn set_user(&mut self, set: &SetUser) -> Result<Change, Rejection> {
        let known = self.topology.users.get(&set.name);
        if known.is_some_and(|known| known.user == set.user) {
            return Ok(Change::None);
        }
        if known.map_or(0, |known| known.revision) != set.replaces {
            return Err(Rejection::UserChanged);
        }
        let epoch = self.topology.epoch + 1;
        let created = known.map_or(epoch, |known| known.created);
        if !set.user.fits(&set.name) {
            return Err(Rejection::UserTooLarge);
        }
        let record = UserRecord { user: set.user.clone(), created, revision: epoch };
        let mut users = (*self.topology.users).clone();
        users.records.insert(Bytes::copy_from_slice(&set.name), Arc::new(record));
        if !users.fit() {
            return Err(Rejection::UsersTooLarge);
        }
        users.version = epoch;
        self.change().users = Arc::new(users);
        Ok(Change::Made)
    }

    pub(super) fn remove_users(&mut self, names: &BTreeSet<Bytes>) -> Result<Change, Rejection> {
        if names.contains(DEFAULT_USER) {
            return Err(Rejection::CannotRemoveDefaultUser);
        }
        let mut users = (*self.topology.users).clone();
        users.records.retain(|name, _| !names.contains(name));
        if users.records.len() == self.topology.users.records.len() {
            return Ok(Change::None);
        }
        users.version = self.topology.epoch + 1;
        self.change().users = Arc::new(users);
        Ok(Change::Made)
    }
}
