//! The timestamps that a leader assigns to commands.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rivermark_commands::StateMachine;
use rivermark_types::UnixMillis;

use crate::clocks::Clocks;
use crate::replica::machine_cell::MachineCell;

/// The leader's clock, which is never behind a timestamp that it has returned or that was applied.
pub(crate) struct Stamps {
    clocks: Arc<Clocks>,
    cell: Arc<MachineCell>,
    last: AtomicU64,
}

impl Stamps {
    pub(crate) fn new(clocks: Arc<Clocks>, cell: Arc<MachineCell>) -> Self {
        Self { clocks, cell, last: AtomicU64::new(0) }
    }

    /// Returns the current time. It is monotonic on this node, and never before a timestamp that the machine has seen.
    pub(crate) fn next(&self) -> UnixMillis {
        let present = self.clocks.now().max(self.cell.stamp()).get();
        UnixMillis::new(self.last.fetch_max(present, Ordering::AcqRel).max(present))
    }

    /// The time left until the machine's next deadline. It takes effect only through a batch with a new timestamp.
    pub(crate) fn until_deadline(&self) -> Option<Duration> {
        let deadline = self.cell.read(StateMachine::next_change_at)?;
        Some(Duration::from_millis(deadline.since_ms(self.next())))
    }

    pub(crate) async fn deadline_advanced(&self) {
        self.cell.deadline_advanced.notified().await;
    }
}
