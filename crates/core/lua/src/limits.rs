//! Stops a script that takes too much time or memory.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rivermark_commands::script::{ScriptLimit, ScriptLimits};

/// The time since some fixed moment.
pub type Clock = Arc<dyn Fn() -> Duration + Send + Sync>;

/// Reading the clock takes about as long as a few iterations of a loop.
const CHECKS_PER_CLOCK_READ: usize = 8;

/// Several times what the deepest JSON takes inside the deepest calls, in a build without optimisation.
const STACK_BYTES: usize = 16 << 20;

/// Runs `work` with enough stack for any script. A thread's own is too small, and an overflow would end the process.
pub fn with_stack<T>(work: impl FnOnce() -> T) -> T {
    stacker::maybe_grow(STACK_BYTES, 2 * STACK_BYTES, work)
}

/// Shared by an interpreter and its callbacks, which all run on one thread.
pub(crate) struct Watchdog {
    pub clock: Clock,
    deadline_ms: AtomicU64,
    bytes_max: AtomicUsize,
    checks: AtomicUsize,
    is_stopped: AtomicBool,
    exceeded: Mutex<Option<ScriptLimit>>,
}

impl Watchdog {
    pub fn new(clock: Clock) -> Self {
        Self {
            clock,
            deadline_ms: AtomicU64::new(u64::MAX),
            bytes_max: AtomicUsize::new(usize::MAX),
            checks: AtomicUsize::new(0),
            is_stopped: AtomicBool::new(false),
            exceeded: Mutex::new(None),
        }
    }

    pub fn start(&self, limits: ScriptLimits) {
        self.deadline_ms.store(self.now_ms().saturating_add(limits.time_ms), Relaxed);
        self.bytes_max.store(limits.memory_bytes as usize, Relaxed);
        self.is_stopped.store(false, Relaxed);
    }

    /// Once this has failed it keeps failing, so a script gains nothing by catching the error.
    pub fn check(&self) -> mlua::Result<()> {
        let checks = self.checks.load(Relaxed).wrapping_add(1);
        self.checks.store(checks, Relaxed);
        if self.is_stopped.load(Relaxed) {
            return Err(self.stop());
        }
        if checks.is_multiple_of(CHECKS_PER_CLOCK_READ) { self.check_clock() } else { Ok(()) }
    }

    pub fn check_clock(&self) -> mlua::Result<()> {
        if self.now_ms() > self.deadline_ms.load(Relaxed) {
            Err(self.exceed(ScriptLimit::Time))
        } else {
            Ok(())
        }
    }

    /// For a function that builds a text outside the interpreter's memory.
    pub fn check_buffer(&self, bytes: usize) -> mlua::Result<()> {
        if bytes > self.bytes_max.load(Relaxed) {
            Err(self.exceed(ScriptLimit::Memory))
        } else {
            self.check()
        }
    }

    pub fn exceed(&self, limit: ScriptLimit) -> mlua::Error {
        self.exceeded.lock().expect("no holder panics").get_or_insert(limit);
        self.stop()
    }

    pub fn stop(&self) -> mlua::Error {
        self.is_stopped.store(true, Relaxed);
        mlua::Error::runtime("the script was stopped")
    }

    pub fn take_exceeded(&self) -> Option<ScriptLimit> {
        self.exceeded.lock().expect("no holder panics").take()
    }

    fn now_ms(&self) -> u64 {
        (self.clock)().as_millis() as u64
    }
}
