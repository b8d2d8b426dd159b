//! A shard's machine, and how far the log has been applied to it. Only [`crate::replica::apply`] changes its state.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use rivermark_commands::{MachineKind, StateMachine};
use rivermark_types::Stamp;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::offload::drop_in_background;
use crate::replica::checkpoints::Checkpoints;

/// A shard's machine, shared between apply and readers.
pub(crate) struct MachineCell {
    pub(crate) kind: MachineKind,
    pub(super) machine: RwLock<Box<dyn StateMachine>>,
    /// Locked while a fork is being changed that will replace the machine. Other changes would be lost.
    pub(super) forked: tokio::sync::Mutex<()>,
    /// The index after that of the last applied log entry.
    pub(super) applied_next: watch::Sender<u64>,
    /// The greatest stamp that was applied.
    pub(super) stamp: Mutex<Stamp>,
    /// Tells the proposer that the machine's next deadline has become earlier.
    pub(super) deadline_advanced: Notify,
    /// The machine's count of changes at its last snapshot.
    changes_saved: AtomicU64,
    /// Whether this node leads the shard.
    leads: AtomicBool,
    /// Set while the applier waits for entries to leave the memory.
    pub(super) awaits_write_out: AtomicBool,
    /// Images taken at checkpoints while replicas are being compared.
    pub(crate) checkpoints: Checkpoints,
    /// Cancelled once the engine has dropped its applier.
    pub(super) applier_dropped: CancellationToken,
}

impl MachineCell {
    pub(crate) fn new(kind: MachineKind) -> Self {
        Self {
            kind,
            machine: RwLock::new((kind.empty)()),
            forked: tokio::sync::Mutex::default(),
            applied_next: watch::Sender::new(0),
            stamp: Mutex::default(),
            deadline_advanced: Notify::new(),
            changes_saved: AtomicU64::new(0),
            leads: AtomicBool::new(false),
            awaits_write_out: AtomicBool::new(false),
            checkpoints: Checkpoints::default(),
            applier_dropped: CancellationToken::new(),
        }
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&(dyn StateMachine + 'static)) -> T) -> T {
        read(&**self.machine.read())
    }

    /// Changes where the machine's blobs lie, but not its state.
    pub(crate) async fn change_placement<T>(&self, change: impl FnOnce(&mut dyn StateMachine) -> T) -> T {
        let _unforked = self.forked.lock().await;
        change(&mut **self.machine.write())
    }

    pub(crate) fn changes_since_snapshot(&self) -> u64 {
        self.read(StateMachine::changes).saturating_sub(self.changes_saved.load(Ordering::Relaxed))
    }

    pub(super) fn note_snapshot(&self) {
        self.changes_saved.store(self.read(StateMachine::changes), Ordering::Relaxed);
    }

    pub(super) fn replace(&self, machine: Box<dyn StateMachine>) {
        let former = std::mem::replace(&mut *self.machine.write(), machine);
        drop_in_background(former);
    }

    /// The greatest stamp that was applied.
    pub(crate) fn stamp(&self) -> Stamp {
        *self.stamp.lock()
    }

    /// Subscribes to the index after that of the last applied log entry.
    pub(crate) fn applied_next(&self) -> watch::Receiver<u64> {
        self.applied_next.subscribe()
    }

    pub(crate) fn leads(&self) -> bool {
        self.leads.load(Ordering::Acquire)
    }

    /// Returns whether the value changed.
    pub(crate) fn set_leads(&self, leads: bool) -> bool {
        self.leads.swap(leads, Ordering::AcqRel) != leads
    }
}
