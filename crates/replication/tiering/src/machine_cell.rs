//! A shard's machine, and how far the log has been applied to it. Only `raft/src/replica/apply.rs` changes its state.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use rivermark_commands::{DeferredDrop, MachineKind, StateMachine};
use rivermark_tasks::drop_in_background;
use rivermark_types::Stamp;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::checkpoints::Checkpoints;

/// A shard's machine, shared between apply and readers.
pub struct MachineCell {
    pub kind: MachineKind,
    pub machine: RwLock<Box<dyn StateMachine>>,
    /// Locked while a fork is being changed that will replace the machine. Other changes would be lost.
    pub forked: tokio::sync::Mutex<()>,
    /// The index after that of the last applied log entry.
    pub applied_next: watch::Sender<u64>,
    /// The greatest stamp that was applied.
    pub stamp: Mutex<Stamp>,
    /// Tells the proposer that the machine's next deadline has become earlier.
    pub deadline_advanced: Notify,
    /// The machine's count of changes at its last snapshot.
    changes_saved: AtomicU64,
    /// Increases when the machine is unloaded, and again when it is replaced after that.
    load_epoch: AtomicU64,
    /// Whether this node leads the shard.
    leads: AtomicBool,
    /// Set while the applier waits for entries to leave the memory, or for an image to be written.
    pub awaits_write_out: AtomicBool,
    /// The time spent on applying log entries, until it is taken.
    pub busy_us: AtomicU64,
    /// Images taken at checkpoints while replicas are being compared.
    pub checkpoints: Checkpoints,
    /// Cancelled once the engine has dropped its applier.
    pub applier_dropped: CancellationToken,
}

impl MachineCell {
    pub fn new(kind: MachineKind) -> Self {
        Self {
            kind,
            machine: RwLock::new((kind.empty)()),
            forked: tokio::sync::Mutex::default(),
            applied_next: watch::Sender::new(0),
            stamp: Mutex::default(),
            deadline_advanced: Notify::new(),
            changes_saved: AtomicU64::new(0),
            load_epoch: AtomicU64::new(0),
            leads: AtomicBool::new(false),
            awaits_write_out: AtomicBool::new(false),
            busy_us: AtomicU64::new(0),
            checkpoints: Checkpoints::default(),
            applier_dropped: CancellationToken::new(),
        }
    }

    pub fn read<T>(&self, read: impl FnOnce(&(dyn StateMachine + 'static)) -> T) -> T {
        read(&**self.machine.read())
    }

    /// Changes where the machine's blobs lie, but not its state.
    pub async fn change_placement<T>(&self, change: impl FnOnce(&mut dyn StateMachine) -> T) -> T {
        let _unforked = self.forked.lock().await;
        change(&mut **self.machine.write())
    }

    pub fn changes_since_snapshot(&self) -> u64 {
        self.read(StateMachine::changes).saturating_sub(self.changes_saved.load(Ordering::Relaxed))
    }

    pub fn note_snapshot(&self) {
        self.changes_saved.store(self.read(StateMachine::changes), Ordering::Relaxed);
    }

    pub fn replace(&self, machine: Box<dyn StateMachine>) {
        let former = std::mem::replace(&mut *self.machine.write(), machine);
        self.load_epoch.store(self.load_epoch.load(Ordering::SeqCst).next_multiple_of(2), Ordering::SeqCst);
        drop_in_background(former);
    }

    /// See [`StateMachine::unload`]. Dropping the result frees the memory.
    pub fn unload(&self) -> Option<DeferredDrop> {
        self.load_epoch.fetch_or(1, Ordering::SeqCst);
        self.machine.write().unload()
    }

    /// `None` while the machine is unloaded. What was read between two calls that return the same number is the machine's state.
    pub fn load_epoch(&self) -> Option<u64> {
        Some(self.load_epoch.load(Ordering::SeqCst)).filter(|epoch| epoch.is_multiple_of(2))
    }

    /// The greatest stamp that was applied.
    pub fn stamp(&self) -> Stamp {
        *self.stamp.lock()
    }

    /// Subscribes to the index after that of the last applied log entry.
    pub fn applied_next(&self) -> watch::Receiver<u64> {
        self.applied_next.subscribe()
    }

    pub fn leads(&self) -> bool {
        self.leads.load(Ordering::Acquire)
    }

    /// Returns whether the value changed.
    pub fn set_leads(&self, leads: bool) -> bool {
        self.leads.swap(leads, Ordering::AcqRel) != leads
    }
}
