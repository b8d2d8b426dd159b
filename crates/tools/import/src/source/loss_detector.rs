//! Detects events at which the source may have lost data that was already copied.
//!
//! Data that is missing at the source was either deleted by an application or lost by the server. The import mirrors
//! only deletions. It tells the two apart by each node's INFO: the run ID, the replication ID and the command
//! statistics.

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
    /// Incremented by each restart, failover and flush.
    pub generation: u64,
    /// Incremented by evictions and migrations. They can happen continuously, and lose only whole keys.
    pub key_losses: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Identity {
    run_id: Option<String>,
    /// Changes when a replica is promoted, or loads another data set.
    replication_id: Option<String>,
    calls: [Option<String>; LOSSY_COMMANDS.len()],
    key_losses: [Option<String>; 2],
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
            run_id: field("run_id"),
            replication_id: field("master_replid"),
            calls: LOSSY_COMMANDS.map(calls),
            key_losses: [field("evicted_keys"), calls("migrate")],
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct LossDetector {
    pub epoch: Epoch,
    /// The event that started the current generation.
    pub cause: String,
    nodes: BTreeMap<Address, Identity>,
    pub primaries: BTreeSet<Address>,
    /// The nodes of a Rivermark cluster that does not report its losses.
    pub peers: BTreeMap<Address, Identity>,
}

impl LossDetector {
    /// Records the complete set of nodes that can have keys.
    pub fn observe_primaries(&mut self, primaries: BTreeMap<Address, Identity>) {
        if self.primaries.is_empty() {
            self.nodes.clone_from(&primaries);
        }
        if let Some(gone) = self.primaries.iter().find(|node| !primaries.contains_key(node)) {
            self.start_generation(format!("{gone} is no longer a primary"));
        }
        self.primaries = primaries.keys().cloned().collect();
        for (node, identity) in primaries {
            self.observe(node, identity);
        }
    }

    pub fn observe(&mut self, node: Address, now: Identity) {
        // The user may have given a different address for a node than its cluster announces.
        let is_same =
            |primary: &&Address| self.nodes.get(primary).is_some_and(|before| before.run_id == now.run_id);
        let alias = self.primaries.iter().filter(|_| !self.primaries.contains(&node)).find(is_same);
        let node = alias.cloned().unwrap_or(node);
        let Some(before) = self.nodes.insert(node.clone(), now.clone()) else {
            return self.start_generation(format!("{node} has become a primary"));
        };
        let run = (0..LOSSY_COMMANDS.len()).rev().find(|index| before.calls[*index] != now.calls[*index]);
        if before.run_id != now.run_id {
            self.start_generation(format!("{node} has restarted, or was replaced"));
        } else if before.replication_id != now.replication_id {
            self.start_generation(format!("{node} has a new replication ID"));
        } else if let Some(index) = run {
            self.start_generation(format!(
                "{node} has run {}",
                LOSSY_COMMANDS[index].replace('|', " ").to_uppercase()
            ));
        }
        self.epoch.key_losses += u64::from(before.key_losses != now.key_losses);
    }

    /// For a node that shares its data with the primary. Its restart loses nothing, and only resets its statistics.
    pub fn observe_flushes(&mut self, node: Address, now: Identity) {
        let Some(before) = self.peers.insert(node.clone(), now.clone()) else { return };
        let has_run = |index: &usize| {
            LOSSY_COMMANDS[*index].starts_with("flush")
                && now.calls[*index].is_some()
                && now.calls[*index] != before.calls[*index]
        };
        if let Some(index) = (0..LOSSY_COMMANDS.len()).find(has_run) {
            self.start_generation(format!("{node} has run {}", LOSSY_COMMANDS[index].to_uppercase()));
        }
    }

    pub fn start_generation(&mut self, cause: String) {
        self.epoch.generation += 1;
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
    fn each_event_that_can_lose_data_starts_an_epoch() {
        let first = "run_id:a master_replid:r evicted_keys:0 cmdstat_flushdb:calls=1,usec=5";
        for (from, to, generation, key_losses, cause) in [
            ("keys:0", "keys:0 cmdstat_flushall:calls=0,usec=0,rejected_calls=1", 0, 0, ""),
            (
                "usec=5",
                "usec=9 cmdstat_config|resetstat:calls=1,usec=7",
                1,
                0,
                "old:1 has run CONFIG RESETSTAT",
            ),
            ("run_id:a", "run_id:b", 1, 0, "old:1 has restarted"),
            ("replid:r", "replid:s", 1, 0, "old:1 has a new replication ID"),
            ("calls=1", "calls=2", 1, 0, "old:1 has run FLUSHDB"),
            ("keys:0", "keys:7", 0, 1, ""),
        ] {
            let mut detector = LossDetector::default();
            detector.observe_primaries([node(1, first), node(2, "")].into());
            for _ in 0..2 {
                detector.observe_primaries([node(1, &first.replace(from, to)), node(2, "")].into());
                assert_eq!(detector.epoch, Epoch { generation, key_losses }, "{to}");
                assert!(detector.cause.starts_with(cause), "{}", detector.cause);
            }
        }
    }

    #[test]
    fn an_added_or_removed_primary_starts_an_epoch() {
        let mut detector = LossDetector::default();
        detector.observe_primaries([node(1, "run_id:a"), node(2, "run_id:b")].into());
        detector.observe_primaries([node(1, "run_id:a")].into());
        let (alias, identity) = node(9, "run_id:a");
        detector.observe(alias, identity);
        assert_eq!((detector.epoch.generation, &detector.cause[..]), (1, "old:2 is no longer a primary"));
        let (address, identity) = node(3, "run_id:c");
        detector.observe(address, identity);
        assert_eq!((detector.epoch.generation, &detector.cause[..]), (2, "old:3 has become a primary"));
    }
}
