//! What requests, outcomes and the cluster's metadata say about scripts.

use std::sync::atomic::{AtomicU8, Ordering::SeqCst};

use bytes::Bytes;
use rivermark_types::{DatabaseIndex, StreamKey};

use crate::codec::{DecodeError, Reader, WireValue, wire_enum, wire_struct};

/// The code of a script or a library.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    /// The SHA-1 of the source, in lower-case hexadecimal.
    pub hash: Bytes,
    pub source: Bytes,
}

impl Script {
    const HASH_OF_NOTHING: &[u8] = b"da39a3ee5e6b4b0d3255bfef95601890afd80709";

    /// Drops the source, for a call to a leader that probably has it.
    pub fn without_source(self) -> Self {
        Self { source: Bytes::new(), ..self }
    }

    pub fn has_source(&self) -> bool {
        !self.source.is_empty() || self.hash == Self::HASH_OF_NOTHING
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FunctionInfo {
    pub name: Bytes,
    pub description: Option<Bytes>,
    pub flags: ScriptFlags,
}

/// A bit for each of Redis's flags. Only the first two have an effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScriptFlags {
    pub bits: u32,
}

impl ScriptFlags {
    const NAMES: [&str; 5] = ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

    /// Adds a flag. Returns `None` if there is no such flag.
    pub fn with(self, name: &str) -> Option<Self> {
        let bit = Self::NAMES.iter().position(|known| known.eq_ignore_ascii_case(name))?;
        Some(Self { bits: self.bits | 1 << bit })
    }

    pub fn names(self) -> impl Iterator<Item = &'static str> {
        Self::NAMES.into_iter().filter(move |name| self.with(name) == Some(self))
    }

    pub fn is_read_only(self) -> bool {
        self.bits & 1 != 0
    }

    pub fn ignores_maxmemory(self) -> bool {
        self.bits & 2 != 0
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ScriptLimits {
    /// CPU time.
    pub time_ms: u64,
    pub memory_bytes: u64,
}

/// How far a script's limits grow while it works through existing data. The default, which the calls in old logs have, extends nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Extension {
    /// The highest limits. A cap below its initial limit has no effect.
    pub caps: ScriptLimits,
    /// A number that changes whenever an operator sets a limit at the client's node.
    pub revision: u64,
}

/// Encodes the fields as an `Option`, which is their released format.
impl WireValue for Extension {
    fn encode(&self, out: &mut Vec<u8>) {
        Some((self.caps, self.revision)).encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let fields: Option<(ScriptLimits, u64)> = WireValue::decode(reader)?;
        Ok(fields.map_or_else(Self::default, |(caps, revision)| Self { caps, revision }))
    }
}

/// Lets SCRIPT KILL end the script that another thread runs.
#[derive(Debug, Default)]
pub struct KillSwitch(AtomicU8);

impl KillSwitch {
    const IDLE: u8 = 0;
    const RUNNING: u8 = 1;
    const KILLED: u8 = 2;
    const CANCELLED: u8 = 3;

    pub fn begin_script(&self) {
        _ = self.0.compare_exchange(Self::IDLE, Self::RUNNING, SeqCst, SeqCst);
    }

    /// Ends this script and all later ones, because their batch will not be proposed.
    pub fn cancel(&self) {
        self.0.store(Self::CANCELLED, SeqCst);
    }

    pub fn is_cancelled(&self) -> bool {
        self.0.load(SeqCst) == Self::CANCELLED
    }

    /// Returns whether a script was running. It then writes nothing, even if it was about to end.
    pub fn kill(&self) -> bool {
        self.0.compare_exchange(Self::RUNNING, Self::KILLED, SeqCst, SeqCst).is_ok()
    }

    /// Whether a script was killed, and has not ended yet.
    pub fn is_killed(&self) -> bool {
        self.0.load(SeqCst) == Self::KILLED
    }

    pub fn must_stop(&self) -> bool {
        self.0.load(SeqCst) >= Self::KILLED
    }

    /// Returns whether the script was killed or cancelled.
    pub fn end_script(&self) -> bool {
        let before =
            self.0.try_update(SeqCst, SeqCst, |state| (state != Self::CANCELLED).then_some(Self::IDLE));
        before != Ok(Self::RUNNING)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptLimit {
    Time,
    Memory,
    /// The size of its writes, messages and reply.
    Output,
    /// The nesting of its reply.
    Depth,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptOutcome {
    /// The reply, in the client's version of RESP.
    pub reply: Bytes,
    pub report: ScriptReport,
}

/// What the router of a script has yet to count and log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScriptReport {
    /// The messages in logs and snapshots from before `versions::LOGGED_MESSAGES`. It is empty in every new report.
    pub messages: Vec<Publish>,
    /// The number of the script's last message. The reply waits until the leader has sent that.
    pub last_message: Option<u64>,
    pub counts: Vec<CallCount>,
    /// The calls that were denied, and those for MONITOR, the slow log or the audit log.
    pub calls: Vec<TracedCall>,
    /// The lines from `redis.log`, each with its level.
    pub log: Vec<(u8, Bytes)>,
    /// Two keys of different slots that the script has used.
    pub colocated: Option<(StreamKey, StreamKey)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publish {
    pub is_for_shard: bool,
    pub channel: Bytes,
    pub payload: Bytes,
}

/// The calls of one command, which may be one that only Redis has. The count without a name is of the script itself, so that routers
/// of earlier releases skip it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallCount {
    pub name: Bytes,
    pub calls: u64,
    pub failed: u64,
    pub rejected: u64,
    pub micros: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TracedCall {
    pub database: DatabaseIndex,
    pub words: Vec<Bytes>,
    /// How long the call took, or `None` if the user lacks the permission.
    pub micros: Option<u64>,
    pub has_failed: bool,
}

wire_enum! {
    ScriptLimit { 0 => Time, 1 => Memory, 2 => Output, 3 => Depth }
}

wire_struct! {
    Script { hash, source }
    ScriptLimits { time_ms, memory_bytes }
    ScriptOutcome { reply, report }
    ScriptReport { messages, counts, calls, log, last_message: extended, colocated }
    Publish { is_for_shard, channel, payload }
    CallCount { name, calls, failed, rejected, micros }
    TracedCall { database, words, micros, has_failed }
}
