//! Stops a script that takes too much time or memory, or is killed.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use mlua::Lua;
use rivermark_commands::script::{KillSwitch, ScriptLimit};

use crate::timer::Timer;

/// The time since some fixed moment.
pub type Clock = Arc<dyn Fn() -> Duration + Send + Sync>;

#[derive(Clone)]
pub struct Clocks {
    pub elapsed: Clock,
    /// The CPU time of the calling thread.
    pub cpu: Clock,
}

/// What a script may use by now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowance {
    /// The time that its command has earned so far.
    pub earned: Duration,
    pub memory_bytes: usize,
    pub reply_bytes: usize,
}

/// Reading the clock takes about as long as a few iterations of a loop.
const CHECKS_PER_CLOCK_READ: usize = 8;
/// Reading the CPU time is a system call.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(1);

/// Several times what the deepest JSON takes inside the deepest calls, in a build without optimisation.
const STACK_BYTES: usize = 16 << 20;

/// A thread with this much stack runs scripts on its own. Only the pages that are used take memory.
pub const THREAD_STACK_BYTES: usize = STACK_BYTES + (1 << 20);

/// Runs `work` with enough stack for any script, because an overflow would end the process. It maps one if the thread's is too small.
pub fn with_stack<T>(work: impl FnOnce() -> T) -> T {
    stacker::maybe_grow(STACK_BYTES, 2 * STACK_BYTES, work)
}

/// Shared by an interpreter and its callbacks, which all run on one thread.
pub(crate) struct Watchdog {
    pub clocks: Clocks,
    command: Mutex<RunningCommand>,
    next_sample_us: AtomicU64,
    earned_us: AtomicU64,
    bytes_max: AtomicUsize,
    reply_bytes_max: AtomicUsize,
    /// The memory of the interpreter when the script began, and after the last collection.
    used_at_start: AtomicUsize,
    used_after_collection: AtomicUsize,
    checks: AtomicUsize,
    is_stopped: AtomicBool,
    exceeded: Mutex<Option<ScriptLimit>>,
}

#[derive(Default)]
struct RunningCommand {
    timer: Timer,
    /// The CPU time and the elapsed time when its first script began.
    began: Option<(Duration, Duration)>,
    kill_switch: Arc<KillSwitch>,
}

impl Watchdog {
    pub fn new(clocks: Clocks) -> Self {
        Self {
            clocks,
            command: Mutex::default(),
            next_sample_us: AtomicU64::new(u64::MAX),
            earned_us: AtomicU64::new(0),
            bytes_max: AtomicUsize::new(usize::MAX),
            reply_bytes_max: AtomicUsize::new(usize::MAX),
            used_at_start: AtomicUsize::new(0),
            used_after_collection: AtomicUsize::new(0),
            checks: AtomicUsize::new(0),
            is_stopped: AtomicBool::new(false),
            exceeded: Mutex::new(None),
        }
    }

    pub fn begin_command(&self, kill_switch: Arc<KillSwitch>) {
        *self.command() = RunningCommand { kill_switch, ..RunningCommand::default() };
    }

    pub fn begin_script(&self, lua: &Lua, initial: Duration, cap: Duration) {
        let cpu = (self.clocks.cpu)();
        let now = (self.clocks.elapsed)();
        let mut command = self.command();
        let (cpu_began, _) = *command.began.get_or_insert((cpu, now));
        command.timer.begin_script(cpu.saturating_sub(cpu_began), initial, cap);
        // Many short scripts must not pass the cap without a sample.
        let is_late = cpu.saturating_sub(cpu_began) > cap;
        self.next_sample_us.store(if is_late { 0 } else { micros(now + SAMPLE_INTERVAL) }, Relaxed);
        self.used_at_start.store(lua.used_memory(), Relaxed);
        self.used_after_collection.store(lua.used_memory(), Relaxed);
        self.bytes_max.store(0, Relaxed);
        self.is_stopped.store(false, Relaxed);
    }

    pub fn timer(&self) -> Timer {
        self.command().timer
    }

    pub fn allow(
        &self,
        lua: &Lua,
        Allowance { earned, memory_bytes, reply_bytes }: Allowance,
    ) -> mlua::Result<()> {
        self.earned_us.store(micros(earned), Relaxed);
        self.reply_bytes_max.store(reply_bytes, Relaxed);
        if self.bytes_max.swap(memory_bytes, Relaxed) != memory_bytes {
            // Luau cannot collect when an allocation fails, so its allocator must leave room for garbage.
            lua.set_memory_limit(self.used_at_start.load(Relaxed) + memory_bytes + memory_bytes / 2)?;
        }
        Ok(())
    }

    /// Checks the script against its limits. Once this has failed it keeps failing, so a script gains nothing by catching the
    /// error.
    pub fn check(&self) -> mlua::Result<()> {
        let checks = self.checks.load(Relaxed).wrapping_add(1);
        self.checks.store(checks, Relaxed);
        if self.is_stopped.load(Relaxed) {
            return Err(self.stop());
        }
        if checks.is_multiple_of(CHECKS_PER_CLOCK_READ) { self.check_clock() } else { Ok(()) }
    }

    pub fn check_clock(&self) -> mlua::Result<()> {
        let now = (self.clocks.elapsed)();
        if micros(now) < self.next_sample_us.load(Relaxed) {
            return Ok(());
        }
        self.next_sample_us.store(micros(now + SAMPLE_INTERVAL), Relaxed);
        let mut command = self.command();
        let (cpu_began, began) = command.began.unwrap_or_default();
        let used = (self.clocks.cpu)().saturating_sub(cpu_began);
        let earned = Duration::from_micros(self.earned_us.load(Relaxed));
        if command.timer.is_over(used, now.saturating_sub(began), earned) {
            Err(self.exceed(ScriptLimit::Time))
        } else if command.kill_switch.must_stop() {
            Err(self.stop())
        } else {
            Ok(())
        }
    }

    /// Collects the garbage if memory is getting short, or would be with `wanted` more bytes. Only what remains counts towards the limit.
    pub fn check_memory(&self, lua: &Lua, wanted: usize) -> mlua::Result<()> {
        let bytes_max = self.bytes_max.load(Relaxed);
        let at_start = self.used_at_start.load(Relaxed);
        // The second bound keeps a script that is close to its limit from collecting all the time.
        let threshold =
            (at_start + bytes_max / 2).max(self.used_after_collection.load(Relaxed) + bytes_max / 8);
        if lua.used_memory() + wanted <= threshold {
            return Ok(());
        }
        lua.gc_collect()?;
        self.used_after_collection.store(lua.used_memory(), Relaxed);
        if lua.used_memory() > at_start + bytes_max { Err(self.exceed(ScriptLimit::Memory)) } else { Ok(()) }
    }

    /// Checks the size of a text that a function builds outside the interpreter's memory.
    pub fn check_buffer(&self, bytes: usize) -> mlua::Result<()> {
        if bytes > self.bytes_max.load(Relaxed) {
            Err(self.exceed(ScriptLimit::Memory))
        } else {
            self.check()
        }
    }

    pub fn check_reply(&self, bytes: usize) -> mlua::Result<()> {
        if bytes > self.reply_bytes_max.load(Relaxed) {
            Err(self.exceed(ScriptLimit::Output))
        } else {
            Ok(())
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

    fn command(&self) -> MutexGuard<'_, RunningCommand> {
        self.command.lock().expect("no holder panics")
    }
}

fn micros(time: Duration) -> u64 {
    time.as_micros() as u64
}
