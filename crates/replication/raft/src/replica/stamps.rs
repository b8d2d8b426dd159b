//! The times that a leader gives its commands.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rivermark_commands::StateMachine;
use rivermark_types::UnixMillis;

use crate::clocks::Clocks;
use crate::replica::apply::MachineCell;

/// The leader's time, which is never below a stamp that it has returned or that was applied.
pub(crate) struct Stamps {
    clocks: Arc<Clocks>,
    cell: Arc<MachineCell>,
    last: AtomicU64,
}

impl Stamps {
    pub(crate) fn new(clocks: Arc<Clocks>, cell: Arc<MachineCell>) -> Self {
        Self { clocks, cell, last: AtomicU64::new(0) }
    }

    /// Returns the present time. On this node, it never goes back, and it is never before what the machine has seen.
    pub(crate) fn next(&self) -> UnixMillis {
        let present = self.clocks.now().max(self.cell.stamp()).get();
        UnixMillis::new(self.last.fetch_max(present, Ordering::AcqRel).max(present))
    }

    /// Whether the time has come for a deadline of the machine, which needs a batch with a new stamp to take effect.
    pub(crate) fn deadline_passed(&self) -> bool {
        let deadline = self.cell.read(StateMachine::next_change_at);
        deadline.is_some_and(|deadline| deadline <= self.next())
    }
}
