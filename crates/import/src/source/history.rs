//! Decides whether the source still has the history that was copied.
//!
//! Data that is missing at the source was deleted by a program, or lost by the server. The import mirrors only the first. It tells
//! them apart by what INFO says about each node.

use std::collections::{BTreeMap, BTreeSet};

use crate::endpoint::Address;
use crate::server::Fields;

pub(super) const INFO_SECTIONS: [&str; 4] = ["server", "replication", "stats", "commandstats"];

/// Counts the events at which the source may have lost data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Epoch {
    /// Restarts, failovers and flushes.
    pub history: u64,
    /// A cache may evict all day, and loses only whole keys that way.
    pub evictions: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Identity {
    process: Option<String>,
    /// Changes when a replica is promoted, or loads another data set.
    replication: Option<String>,
    flushes: [Option<String>; 3],
    evictions: Option<String>,
}

impl Identity {
    pub fn of(info: &Fields) -> Self {
        let field = |name: &str| info.get(name).cloned();
        let calls =
            |name| Some(info.get(name)?.split(',').next()?.to_owned()).filter(|calls| calls != "calls=0");
        Self {
            process: field("run_id"),
            replication: field("master_replid"),
            flushes: ["cmdstat_flushall", "cmdstat_flushdb", "cmdstat_swapdb"].map(calls),
            evictions: field("evicted_keys"),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct History {
    pub epoch: Epoch,
    /// What began the current history.
    pub cause: String,
    nodes: BTreeMap<Address, Identity>,
    pub leaders: BTreeSet<Address>,
}

impl History {
    /// Takes in all nodes that can have keys.
    pub fn survey(&mut self, leaders: BTreeMap<Address, Identity>) {
        if self.leaders.is_empty() {
            self.nodes.clone_from(&leaders);
        }
        if let Some(gone) = self.leaders.iter().find(|node| !leaders.contains_key(node)) {
            self.begin(format!("{gone} is no longer a primary"));
        }
        self.leaders = leaders.keys().cloned().collect();
        leaders.into_iter().for_each(|(node, identity)| self.observe(node, identity));
    }

    pub fn observe(&mut self, node: Address, now: Identity) {
        // The user may have named a node by another address than its cluster does.
        let is_same =
            |leader: &&Address| self.nodes.get(leader).is_some_and(|known| known.process == now.process);
        let alias = self.leaders.iter().filter(|_| !self.leaders.contains(&node)).find(is_same);
        let node = alias.cloned().unwrap_or(node);
        let event = match self.nodes.insert(node.clone(), now.clone()) {
            None => "has become a primary",
            Some(before) if before.process != now.process => "has restarted, or was replaced",
            Some(before) if before.replication != now.replication => {
                "has a new replication id, as after a failover"
            }
            Some(before) if before.flushes != now.flushes => "has run FLUSHALL, FLUSHDB or SWAPDB",
            Some(before) => {
                self.epoch.evictions += u64::from(before.evictions != now.evictions);
                return;
            }
        };
        self.begin(format!("{node} {event}"));
    }

    pub fn begin(&mut self, cause: String) {
        self.epoch.history += 1;
        self.cause = cause;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(port: u16, info: &str) -> (Address, Identity) {
        let fields = info.split(' ').filter_map(|field| field.split_once(':'));
        let fields = fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        (Address { host: "old".to_owned(), port }, Identity::of(&fields))
    }

    #[test]
    fn each_event_that_can_lose_data_begins_an_epoch() {
        let first = "run_id:a master_replid:r evicted_keys:0 cmdstat_flushdb:calls=1,usec=5";
        for (from, to, history, evictions, cause) in [
            ("usec=5", "usec=9 cmdstat_flushall:calls=0,rejected_calls=1", 0, 0, ""),
            ("run_id:a", "run_id:b", 1, 0, "old:1 has restarted"),
            ("replid:r", "replid:s", 1, 0, "old:1 has a new replication id"),
            ("calls=1", "calls=2", 1, 0, "old:1 has run FLUSHALL"),
            ("keys:0", "keys:7", 0, 1, ""),
        ] {
            let mut known = History::default();
            known.survey([node(1, first), node(2, "")].into());
            for _ in 0..2 {
                known.survey([node(1, &first.replace(from, to)), node(2, "")].into());
                assert_eq!(known.epoch, Epoch { history, evictions }, "{to}");
                assert!(known.cause.starts_with(cause), "{}", known.cause);
            }
        }
    }

    #[test]
    fn a_node_that_comes_or_goes_begins_an_epoch() {
        let mut known = History::default();
        known.survey([node(1, "run_id:a"), node(2, "run_id:b")].into());
        known.survey([node(1, "run_id:a")].into());
        let (alias, identity) = node(9, "run_id:a");
        known.observe(alias, identity);
        assert_eq!((known.epoch.history, &known.cause[..]), (1, "old:2 is no longer a primary"));
        let (address, identity) = node(3, "run_id:c");
        known.observe(address, identity);
        assert_eq!((known.epoch.history, &known.cause[..]), (2, "old:3 has become a primary"));
    }
}
