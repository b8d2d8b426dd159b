//! What a leader reports about a script that it has refused. The script's client may hide the error.

use rivermark_commands::Rejection;
use rivermark_commands::script::ScriptLimit;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// For people: `script` and its hash, or `function` and its name.
    pub script: String,
    /// The first key of the call, escaped and shortened.
    pub key: Option<String>,
    pub cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    Time,
    ExtendedTime,
    Memory,
    ExtendedMemory,
    Output,
    Depth,
    Maxmemory,
    MemoryShort,
    DiskShort,
    Killed,
}

impl Cause {
    pub const ALL: [Self; 10] = [
        Self::Time,
        Self::ExtendedTime,
        Self::Memory,
        Self::ExtendedMemory,
        Self::Output,
        Self::Depth,
        Self::Maxmemory,
        Self::MemoryShort,
        Self::DiskShort,
        Self::Killed,
    ];

    /// Classifies a rejection. `None` unless the rejection is due to a limit or an operator.
    pub(crate) fn of(rejection: &Rejection) -> Option<Self> {
        Some(match rejection {
            Rejection::ScriptExceededCap(ScriptLimit::Time) => Self::ExtendedTime,
            Rejection::ScriptExceededCap(ScriptLimit::Memory) => Self::ExtendedMemory,
            Rejection::ScriptExceeded(limit)
            | Rejection::ScriptExceededCap(limit)
            | Rejection::ScriptExceededInitial(limit) => match limit {
                ScriptLimit::Time => Self::Time,
                ScriptLimit::Memory => Self::Memory,
                ScriptLimit::Output => Self::Output,
                ScriptLimit::Depth => Self::Depth,
            },
            Rejection::OutOfMemory => Self::Maxmemory,
            Rejection::MemoryShort => Self::MemoryShort,
            Rejection::DiskShort => Self::DiskShort,
            Rejection::ScriptKilled => Self::Killed,
            _ => return None,
        })
    }

    /// The name of its setting, if it has one.
    pub fn name(self) -> &'static str {
        match self {
            Self::Time => "script-timeout-ms",
            Self::ExtendedTime => "script-extended-timeout-ms",
            Self::Memory => "script-max-memory",
            Self::ExtendedMemory => "script-extended-max-memory",
            Self::Output => "output-size",
            Self::Depth => "reply-depth",
            Self::Maxmemory => "maxmemory",
            Self::MemoryShort => "low-memory",
            Self::DiskShort => "low-disk",
            Self::Killed => "script-kill",
        }
    }
}
