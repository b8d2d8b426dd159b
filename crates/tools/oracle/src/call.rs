//! An operation with its invocation and its completion.

use std::fmt;

use crate::operation::{Operation, Reply};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    Ok {
        ended_ns: u64,
        reply: Reply,
    },
    /// The server refused the operation, so it did not happen.
    Fail {
        ended_ns: u64,
        error: String,
    },
    /// The operation may take effect at any time after it began, or never.
    Unknown {
        /// When the client gave up.
        noticed_ns: u64,
    },
    /// The history ends before the operation does. It may have taken effect or not.
    Open,
}

/// An operation of one process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// The index of its invocation among the history's events, by which violations refer to it.
    pub event: usize,
    pub process: u64,
    /// Recorded just before it was sent.
    pub invoked_ns: u64,
    /// When it was known to wait in the server.
    pub parked_ns: Option<u64>,
    /// The number of the transaction that it is part of.
    pub transaction: Option<u64>,
    pub operation: Operation,
    pub end: End,
}

impl Call {
    pub(crate) fn open(event: usize, process: u64, invoked_ns: u64, operation: Operation) -> Self {
        Self { event, process, invoked_ns, parked_ns: None, transaction: None, operation, end: End::Open }
    }

    pub fn reply(&self) -> Option<&Reply> {
        match &self.end {
            End::Ok { reply, .. } => Some(reply),
            _ => None,
        }
    }

    /// The time by which it has taken effect: that of its reply, or `u64::MAX` if it has none.
    pub fn effective_by_ns(&self) -> u64 {
        match &self.end {
            End::Ok { ended_ns, .. } | End::Fail { ended_ns, .. } => *ended_ns,
            End::Unknown { .. } | End::Open => u64::MAX,
        }
    }

    /// False only if it was refused.
    pub fn may_have_happened(&self) -> bool {
        !matches!(self.end, End::Fail { .. })
    }

    /// Whether it is unknown if it took effect.
    pub fn is_unknown(&self) -> bool {
        matches!(self.end, End::Unknown { .. } | End::Open)
    }

    /// Whether it ended before `other` began, so that it comes first in every possible order.
    pub fn precedes(&self, other: &Self) -> bool {
        self.effective_by_ns() < other.invoked_ns
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = serde_json::to_value(&self.operation).ok();
        let name = name.as_ref().and_then(|value| value["command"].as_str()).unwrap_or("operation");
        write!(f, "{name} of process {} (event {}, {} ns to ", self.process, self.event, self.invoked_ns)?;
        match &self.end {
            End::Ok { ended_ns, .. } => write!(f, "{ended_ns} ns)"),
            End::Fail { ended_ns, .. } => write!(f, "{ended_ns} ns, refused)"),
            End::Unknown { .. } => f.write_str("unknown)"),
            End::Open => f.write_str("open)"),
        }
    }
}
