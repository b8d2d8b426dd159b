//! How much of each limit is in use, for the hints and the metrics.

use parking_lot::Mutex;
use rivermark_commands::limit::{Limit, Owner};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitUse {
    pub owner: Owner,
    pub limit: Limit,
    /// By a database in the whole cluster, or by a user at this node.
    pub used: u64,
    pub max: u64,
}

impl LimitUse {
    pub fn ratio(&self) -> f64 {
        self.used as f64 / self.max as f64
    }
}

#[derive(Debug, Default)]
pub struct LimitUses {
    databases: Mutex<Vec<LimitUse>>,
    users: Mutex<Vec<LimitUse>>,
}

impl LimitUses {
    /// The fullest first.
    pub fn all(&self) -> Vec<LimitUse> {
        let mut all = self.databases.lock().clone();
        all.extend_from_slice(&self.users.lock());
        all.sort_by(|one, other| other.ratio().total_cmp(&one.ratio()));
        all
    }

    pub(crate) fn set_databases(&self, uses: Vec<LimitUse>) {
        *self.databases.lock() = uses;
    }

    pub(crate) fn set_users(&self, uses: Vec<LimitUse>) {
        *self.users.lock() = uses;
    }
}
