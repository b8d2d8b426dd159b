//! What clients send and receive, on the simulation's clock.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use rivermark_oracle::{Event, EventKind, History};
use tokio::time::Instant;

/// A history that is being recorded. All clients run in one simulated program, so it needs no lock.
pub struct Recorder {
    origin: Instant,
    /// The same moment on the simulation's clock.
    began: Duration,
    next_process: Cell<u64>,
    history: RefCell<History>,
}

impl Recorder {
    /// An empty history that begins now.
    pub fn new() -> Self {
        let began = turmoil::sim_elapsed().unwrap_or_default();
        Self { origin: Instant::now(), began, next_process: Cell::new(0), history: RefCell::default() }
    }

    /// The time on the history's clock.
    pub fn now_ns(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_nanos()).expect("a run is shorter than centuries")
    }

    /// Converts a time on the simulation's clock to one on the history's.
    pub fn at_ns(&self, simulated: Duration) -> u64 {
        u64::try_from(simulated.saturating_sub(self.began).as_nanos())
            .expect("a run is shorter than centuries")
    }

    pub fn new_process(&self) -> u64 {
        self.next_process.replace(self.next_process.get() + 1)
    }

    pub fn record(&self, process: u64, kind: EventKind) {
        let event = Event { time_ns: self.now_ns(), process, kind };
        self.history.borrow_mut().events.push(event);
    }

    pub fn read<T>(&self, read: impl FnOnce(&History) -> T) -> T {
        read(&self.history.borrow())
    }

    pub fn take(&self) -> History {
        self.history.take()
    }
}
