//! `scan_complete`: a full SCAN returns every key that existed throughout, and none that was missing throughout.
//!
//! A key that comes or goes meanwhile may be returned or not, and any key may be returned several times, as in Redis.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_oracle::{Findings, Invariant, Violation};

/// A write that was not refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change {
    pub invoked_ns: u64,
    /// `None` if its outcome is unknown.
    pub acknowledged_ns: Option<u64>,
}

/// A key that is created once. It may be deleted once, after its creation was acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyLifetime {
    pub creation: Change,
    pub deletion: Option<Change>,
}

/// A SCAN from cursor 0 until it returned 0, or one KEYS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    pub invoked_ns: u64,
    pub ended_ns: u64,
    pub keys: BTreeSet<String>,
}

/// All keys that match a pattern, and the scans for that pattern.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scans {
    pub keys: BTreeMap<String, KeyLifetime>,
    pub scans: Vec<Scan>,
}

impl Change {
    fn precedes(self, scan: &Scan) -> bool {
        self.acknowledged_ns.is_some_and(|acknowledged_ns| acknowledged_ns < scan.invoked_ns)
    }

    fn follows(self, scan: &Scan) -> bool {
        self.invoked_ns > scan.ended_ns
    }
}

impl KeyLifetime {
    fn spans(&self, scan: &Scan) -> bool {
        self.creation.precedes(scan) && self.deletion.is_none_or(|deletion| deletion.follows(scan))
    }

    fn may_overlap(&self, scan: &Scan) -> bool {
        !self.creation.follows(scan) && !self.deletion.is_some_and(|deletion| deletion.precedes(scan))
    }
}

pub fn check(Scans { keys, scans }: &Scans) -> Findings {
    let mut violations = Vec::new();
    for (index, scan) in scans.iter().enumerate() {
        let existing = keys.iter().filter(|(_, lifetime)| lifetime.spans(scan)).map(|(key, _)| key);
        let missed: Vec<&String> = existing.filter(|key| !scan.keys.contains(*key)).collect();
        let is_absent = |key: &&String| !keys.get(*key).is_some_and(|lifetime| lifetime.may_overlap(scan));
        let absent: Vec<&String> = scan.keys.iter().filter(is_absent).collect();
        for (wrong, what) in
            [(missed, "missed keys that existed"), (absent, "returned keys that were missing")]
        {
            if !wrong.is_empty() {
                let from = scan.invoked_ns / 1_000_000;
                let to = scan.ended_ns / 1_000_000;
                let message = format!("the scan from {from} to {to} ms {what} throughout: {wrong:?}");
                violations.push(Violation {
                    invariant: Invariant::ScanComplete,
                    message,
                    events: vec![index],
                });
            }
        }
    }
    violations.into()
}
