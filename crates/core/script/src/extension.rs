//! Decides which limits a script gets, and what follows from its refusal.
//!
//! Only the leader runs scripts, so none of this is replicated. A new leader starts afresh.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use rivermark_commands::Rejection;
use rivermark_commands::command::ScriptCall;
use rivermark_commands::script::{Extension, ScriptLimit, ScriptLimits};
use rivermark_lua::Timer;
use rivermark_types::limits::{
    EXTENDED_OUTPUT_BYTES_MAX, EXTENSION_WITHHELD_MS, SCRIPT_MEMORY_BYTES_DEFAULT, SCRIPT_OUTPUT_BYTES_MAX,
};

/// The time that a script earns: several times what a build without optimisation takes for the smallest jobs. Time cannot be saved up,
/// so a high rate does not prolong an endless loop.
const MICROS_PER_BYTE_OF_WORK: u64 = 5;

/// About how often what a script holds exists at its leader: as the outcome of a read, as its reply, and in the interpreter.
const COPIES_OF_MEMORY: usize = 3;
/// About how often its output exists: also in the machine's clone, as a command, as a batch and on its way to the followers.
const COPIES_OF_OUTPUT: usize = 6;

/// The fraction of its size by which scripts may make their shard grow while memory or disk space is short, unless the minimum is more.
/// The reserves are a tenth of the machine's memory and more.
const SHORT_GROWTH_DIVISOR: usize = 32;
const SHORT_GROWTH_BYTES_MIN: usize = 1 << 20;
/// How long a shortage is remembered after a script has met it. A later one may be another.
const SHORTAGE_REMEMBERED_FOR: Duration = Duration::from_secs(60);

pub(crate) fn time_for(work_bytes: usize) -> Duration {
    Duration::from_micros(work_bytes as u64 * MICROS_PER_BYTE_OF_WORK)
}

/// The limits of one script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Budget {
    pub initial: ScriptLimits,
    pub caps: ScriptLimits,
    pub output_bytes: usize,
    pub is_withheld: bool,
}

impl Budget {
    /// Decides on the limits. `spare_bytes` is the memory that the machine has left.
    pub fn new(initial: ScriptLimits, caps: ScriptLimits, is_withheld: bool, spare_bytes: usize) -> Self {
        if is_withheld {
            return Self { initial, caps: initial, output_bytes: SCRIPT_OUTPUT_BYTES_MAX, is_withheld };
        }
        let time_ms = caps.time_ms.max(initial.time_ms);
        let memory_bytes =
            caps.memory_bytes.min((spare_bytes / COPIES_OF_MEMORY) as u64).max(initial.memory_bytes);
        let output_bytes = if caps.memory_bytes < SCRIPT_MEMORY_BYTES_DEFAULT {
            SCRIPT_OUTPUT_BYTES_MAX
        } else {
            (spare_bytes / COPIES_OF_OUTPUT).clamp(SCRIPT_OUTPUT_BYTES_MAX, EXTENDED_OUTPUT_BYTES_MAX)
        };
        Self { initial, caps: ScriptLimits { time_ms, memory_bytes }, output_bytes, is_withheld }
    }

    /// Returns the rejection for the client, and whether the script has wasted an extension. It had earned `memory_bytes` by then.
    pub fn judge(&self, rejection: Rejection, timer: Timer, memory_bytes: u64) -> (Rejection, bool) {
        let Rejection::ScriptExceeded(limit) = rejection else {
            return (rejection, timer.was_extended());
        };
        let initial_bytes = self.initial.memory_bytes;
        let (was_extended, is_at_cap) = match limit {
            ScriptLimit::Time => (false, timer.is_at_cap()),
            ScriptLimit::Memory => (
                memory_bytes > initial_bytes + initial_bytes / 10,
                memory_bytes > initial_bytes && memory_bytes == self.caps.memory_bytes,
            ),
            ScriptLimit::Output => (false, self.output_bytes > SCRIPT_OUTPUT_BYTES_MAX),
            ScriptLimit::Depth => (false, false),
        };
        let rejection = if self.is_withheld {
            Rejection::ScriptExceededInitial(limit)
        } else if is_at_cap {
            Rejection::ScriptExceededCap(limit)
        } else {
            rejection
        };
        (rejection, was_extended || is_at_cap || timer.was_extended())
    }
}

/// A script or a function under certain settings. With other settings it gets another chance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ScriptId {
    pub hash: Bytes,
    pub function: Option<Bytes>,
    pub extension: Extension,
}

impl ScriptId {
    pub fn of(call: &ScriptCall) -> Self {
        Self { hash: call.script.hash.clone(), function: call.function.clone(), extension: call.extension }
    }

    /// Returns a copy that does not keep the call's batch in memory.
    fn detached(&self) -> Self {
        let function = self.function.as_deref().map(Bytes::copy_from_slice);
        Self { hash: Bytes::copy_from_slice(&self.hash), function, extension: self.extension }
    }
}

/// The scripts that have wasted an extension. Their clients usually try again at once, and each attempt would hold up the shard as long.
#[derive(Debug, Default)]
pub(crate) struct Withheld {
    until: BTreeMap<ScriptId, Duration>,
}

impl Withheld {
    pub fn contains(&self, script: &ScriptId, now: Duration) -> bool {
        self.until.get(script).is_some_and(|until| now < *until)
    }

    pub fn insert(&mut self, script: &ScriptId, now: Duration) {
        self.until.retain(|_, until| now < *until);
        self.until.insert(script.detached(), now + Duration::from_millis(EXTENSION_WITHHELD_MS));
    }
}

/// Bounds what scripts add while a replica's machine is short of memory or disk space. Each of them has begun by removing something,
/// but may add more than that.
#[derive(Debug, Default)]
pub(crate) struct Shortage {
    /// What the shard stored when it began, and when a script has last met it.
    known: Option<(usize, Duration)>,
}

impl Shortage {
    /// Returns the size up to which the shard may grow during a shortage. Must be called before each script.
    pub fn stored_bytes_max(&mut self, is_short: bool, stored_bytes: usize, now: Duration) -> usize {
        let same = self.known.filter(|(_, met_at)| now < *met_at + SHORTAGE_REMEMBERED_FOR);
        let at_onset = same.map_or(stored_bytes, |(at_onset, _)| at_onset);
        self.known = is_short.then_some((at_onset, now));
        at_onset + (at_onset / SHORT_GROWTH_DIVISOR).max(SHORT_GROWTH_BYTES_MIN)
    }
}
