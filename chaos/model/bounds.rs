//! Limits on what may happen in a search, so that the search ends.

use crate::log::LOG_ENTRIES_MAX;
use crate::members::NODES_MAX;

/// How often each fault may happen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Faults {
    /// A node loses its disk, and starts with an empty directory.
    pub lost: u8,
    /// A disk is damaged while its node runs.
    pub damaged: u8,
    /// A directory is replaced by an earlier copy. Copies are made at any time, one per node.
    pub restored: u8,
    /// A node is started with a directory of another cluster.
    pub swapped: u8,
    /// The topology moves a replica to another node. The shard then has one replica fewer than there are
    /// nodes.
    pub moved: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bounds {
    pub nodes: usize,
    pub log_entries: u8,
    /// Elections, including the one that the first leader won.
    pub ballots: u8,
    pub writes: u8,
    pub faults: Faults,
    /// Empty nodes may bootstrap a cluster.
    pub bootstrap: bool,
    /// Directories are restored even where no other node can detect it.
    pub undetectable_restores: bool,
    /// Every state must be able to heal: see `healing.rs`. Disks are lost only while a majority of the voters remains.
    pub heals: bool,
    /// With `heals`: any minority may also die before the shard has healed.
    pub survives: bool,
    /// Checks that new leaders lack no committed entry, but not that deposed leaders stop committing.
    pub only_new_leaders: bool,
}

impl Bounds {
    /// Three elections, one write and no faults.
    pub const fn of(nodes: usize, log_entries: u8) -> Self {
        assert!(nodes <= NODES_MAX && (log_entries as usize) < LOG_ENTRIES_MAX);
        Self {
            nodes,
            log_entries,
            ballots: 3,
            writes: 1,
            faults: Faults { lost: 0, damaged: 0, restored: 0, swapped: 0, moved: 0 },
            bootstrap: false,
            undetectable_restores: false,
            heals: false,
            survives: false,
            only_new_leaders: false,
        }
    }

    pub const fn ballots(self, ballots: u8) -> Self {
        Self { ballots, ..self }
    }

    pub const fn lost(mut self, times: u8) -> Self {
        self.faults.lost = times;
        self
    }

    pub const fn damaged(mut self, times: u8) -> Self {
        self.faults.damaged = times;
        self
    }

    pub const fn restored(mut self, times: u8) -> Self {
        self.faults.restored = times;
        self
    }

    pub const fn swapped(mut self, times: u8) -> Self {
        self.faults.swapped = times;
        self
    }

    pub const fn moved(mut self, times: u8) -> Self {
        self.faults.moved = times;
        self
    }

    pub const fn bootstrap(self) -> Self {
        Self { bootstrap: true, ..self }
    }

    pub const fn undetectable_restores(self) -> Self {
        Self { undetectable_restores: true, ..self }
    }

    pub const fn only_new_leaders(self) -> Self {
        Self { only_new_leaders: true, ..self }
    }

    /// With only two elections: a third multiplies the number of states by ten, and each takes time to heal.
    pub const fn heals(self) -> Self {
        Self { ballots: 2, heals: true, ..self }
    }

    pub const fn survives(self) -> Self {
        Self { survives: true, ..self.heals() }
    }
}
