//! Decides whether the source still has the history that was copied.
//!
//! Data that is missing at the source was deleted by a program, or lost by the server. The import mirrors only the first. It tells
//! them apart by what INFO says about each node.

use std::collections::{BTreeMap, BTreeSet};

use crate::endpoint::Address;
use crate::server::Fields;

pub(super) const INFO_SECTIONS: [&str; 4] = ["server", "replication", "stats", "commandstats"];
/// Commands that drop or replace data wholesale, and one that hides them. DEBUG RELOAD loads the last snapshot.
const LOSSY_COMMANDS: [&str; 7] =
    ["flushall", "flushdb", "swapdb", "sflush", "cluster|flushslot", "debug", "config|resetstat"];

/// Counts the events at which the source may have lost data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Epoch {
    /// Restarts, failovers and flushes.
    pub history: u64,
    /// Evictions and migrations. They can go on all day, and lose only whole keys.
    pub displacements: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Identity {
    process: Option<String>,
    /// Changes when a replica is promoted, or loads another data set.
    replication: Option<String>,
    calls: [Option<String>; LOSSY_COMMANDS.len()],
    displacements: [Option<String>; 2],
}

impl Identity {
    pub fn of(info: &Fields) -> Self {
        let field = |name: &str| info.get(name).cloned();
        // The time tells two calls apart if the statistics were reset between them.
        let calls = |command| {
            let statistics = info.get(&format!("cmdstat_{command}"))?;
            Some(statistics.split(",usec_per_call").next()?.to_owned())
                .filter(|calls| !calls.starts_with("calls=0,"))
        };
        Self {
            process: field("run_id"),
            replication: field("master_replid"),
            calls: LOSSY_COMMANDS.map(calls),
            displacements: [field("evicted_keys"), calls("migrate")],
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
        let Some(before) = self.nodes.insert(node.clone(), now.clone()) else {
            return self.begin(format!("{node} has become a primary"));
        };
        let run = (0..LOSSY_COMMANDS.len()).rev().find(|index| before.calls[*index] != now.calls[*index]);
        if before.process != now.process {
            self.begin(format!("{node} has restarted, or was replaced"));
        } else if before.replication != now.replication {
            self.begin(format!("{node} has a new replication id"));
        } else if let Some(index) = run {
            self.begin(format!("{node} has run {}", LOSSY_COMMANDS[index].replace('|', " ").to_uppercase()));
        }
        self.epoch.displacements += u64::from(before.displacements != now.displacements);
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
        for (from, to, history, displacements, cause) in [
            ("keys:0", "keys:0 cmdstat_flushall:calls=0,usec=0,rejected_calls=1", 0, 0, ""),
            (
                "usec=5",
                "usec=9 cmdstat_config|resetstat:calls=1,usec=7",
                1,
                0,
                "old:1 has run CONFIG RESETSTAT",
            ),
            ("run_id:a", "run_id:b", 1, 0, "old:1 has restarted"),
            ("replid:r", "replid:s", 1, 0, "old:1 has a new replication id"),
            ("calls=1", "calls=2", 1, 0, "old:1 has run FLUSHDB"),
            ("keys:0", "keys:7", 0, 1, ""),
        ] {
            let mut known = History::default();
            known.survey([node(1, first), node(2, "")].into());
            for _ in 0..2 {
                known.survey([node(1, &first.replace(from, to)), node(2, "")].into());
                assert_eq!(known.epoch, Epoch { history, displacements }, "{to}");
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
