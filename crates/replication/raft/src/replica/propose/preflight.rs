//! Reads what a batch needs before it is proposed, and takes out the commands whose entries no replica can read.
//!
//! The machine can usually tell which blobs a batch may read, and that it can read them all is then enough. Otherwise the batch is
//! tried on a copy of the machine.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rivermark_commands::{InFlight, MissingBlob, Needs, Screened, StateMachine};
use tokio::time::timeout;

use crate::mutants::{self, Mutant};
use crate::offload::offload;
use crate::replica::history::ReplicaHistory;
use crate::replica::history::reading::EntryBlobs;
use crate::replica::machine_cell::MachineCell;
use crate::replica::propose::queue::ProposeQueue;
use crate::runtime::spawn;

/// All writes to the shard wait for a repair. One that takes longer goes on in the background.
const REPAIR_TIMEOUT: Duration = Duration::from_millis(250);

/// The number of a batch; `None` for the one that makes deadlines take effect.
pub(super) type BatchNumber = Option<u64>;

pub(crate) struct Preflight {
    history: Arc<ReplicaHistory>,
    cell: Arc<MachineCell>,
    queue: Arc<ProposeQueue>,
    /// What the machine may not show yet, in log order, and the batch that each was proposed for.
    in_flight: Vec<InFlight>,
    numbers: Vec<BatchNumber>,
    /// The end of the log when this node became the leader. What those log entries do is known only once they are applied.
    inherited_next: u64,
    screenings: u64,
}

/// Shows in the queue until it is dropped.
struct Screening(Arc<ProposeQueue>);

impl Screening {
    fn begin(queue: Arc<ProposeQueue>, number: u64) -> Self {
        *queue.screening.lock() = Some(number);
        Self(queue)
    }
}

impl Drop for Screening {
    fn drop(&mut self) {
        *self.0.screening.lock() = None;
    }
}

impl Preflight {
    pub(crate) fn new(
        history: Arc<ReplicaHistory>,
        cell: Arc<MachineCell>,
        queue: Arc<ProposeQueue>,
    ) -> Self {
        Self {
            history,
            cell,
            queue,
            in_flight: Vec::new(),
            numbers: Vec::new(),
            inherited_next: 0,
            screenings: 0,
        }
    }

    pub(super) fn begin_term(&mut self, log_next: u64) {
        self.inherited_next = log_next;
    }

    pub(super) fn forget_answered(&mut self) {
        let answered = self.numbers.iter().take_while(|number| !self.queue.is_in_flight(**number)).count();
        self.numbers.drain(..answered);
        self.in_flight.drain(..answered);
    }

    /// Must be called for every payload that is proposed. Returns it, unless it has to be [screened](Self::screen) first.
    pub(super) fn admit(&mut self, number: BatchNumber, payload: Bytes) -> Result<Bytes, Bytes> {
        self.forget_answered();
        let (next, needs) = self.foresee(payload.clone());
        let is_ready =
            matches!(needs, Needs::Blobs(missing) if missing.is_empty()) && !self.awaits_inherited();
        if !is_ready && !mutants::is_on(Mutant::LogLostCommands) {
            return Err(payload);
        }
        self.push(number, next);
        Ok(payload)
    }

    /// For what [`Self::screen`] has passed or returned.
    pub(super) fn admit_screened(&mut self, number: BatchNumber, payload: Bytes) {
        let (next, _) = self.foresee(payload);
        self.push(number, next);
    }

    fn push(&mut self, number: BatchNumber, next: InFlight) {
        self.numbers.push(number);
        self.in_flight.push(next);
    }

    fn foresee(&self, payload: Bytes) -> (InFlight, Needs) {
        let mut next = InFlight { payload, summary: None };
        let needs = self.cell.read(|machine| machine.foresee(&mut next, &self.in_flight, &*self.history));
        (next, needs)
    }

    fn awaits_inherited(&self) -> bool {
        self.inherited_next > 0
            && *self.cell.applied_next().borrow() < self.inherited_next
            && self.cell.read(StateMachine::footprint).cold > 0
    }

    /// `None` if the payload can be proposed as it is.
    pub(super) async fn screen(&mut self, payload: &Bytes) -> Option<Screened> {
        if self.awaits_inherited() {
            let _ = self.cell.applied_next().wait_for(|next| *next >= self.inherited_next).await;
        }
        (self.inherited_next, self.screenings) = (0, self.screenings + 1);
        let _screening = Screening::begin(Arc::clone(&self.queue), self.screenings);
        if self.fetch_foreseen(payload).await {
            return None;
        }
        let mut repaired = None;
        loop {
            self.forget_answered();
            let (payload, earlier, unreadable) =
                (payload.clone(), self.in_flight.clone(), self.history.unreadable());
            let (fork, blobs) = self.history.pinned(StateMachine::fork);
            match offload(move || fork.dry_run(&payload, &earlier, &unreadable, &blobs)).await.ok()? {
                Ok(screened) => return screened,
                // The repair could be neither stored nor cached.
                Err(MissingBlob(blob)) if repaired.replace(blob) == Some(blob) => {
                    self.history.note_unreadable(blob, false);
                }
                Err(MissingBlob(blob)) => {
                    let history = Arc::clone(&self.history);
                    let repair = spawn(async move { _ = history.repair_or_note(blob).await });
                    if timeout(REPAIR_TIMEOUT, repair).await.is_err() {
                        self.history.note_unreadable(blob, false);
                    }
                }
            }
        }
    }

    /// Whether the machine knows all that the payload may read, and it could be read.
    async fn fetch_foreseen(&mut self, payload: &Bytes) -> bool {
        let history = Arc::clone(&self.history);
        let (mut next, mut blobs) =
            (InFlight { payload: payload.clone(), summary: None }, EntryBlobs::new(&history));
        loop {
            self.forget_answered();
            let Needs::Blobs(missing) =
                self.cell.read(|machine| machine.foresee(&mut next, &self.in_flight, &blobs))
            else {
                return false;
            };
            if missing.is_empty() {
                return true;
            }
            if !blobs.fetch(missing).await.unwrap_or(false) {
                return false;
            }
        }
    }
}
