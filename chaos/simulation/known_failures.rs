//! Faults of the product that are understood, and not fixed yet.
//!
//! A run that meets one names it, and goes on, so that it cannot hide another fault. `KNOWN_FAILURES` in
//! crates/dev/xtask/src/simulate.rs has a seed for each, and its step fails once the fault is gone. Then delete both.

use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, Serialize, Deserialize)]
pub enum KnownFailure {
    ArchiverKeepsDiskFull,
    ErasureWaitsForArchiver,
}

impl fmt::Display for KnownFailure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::ArchiverKeepsDiskFull => {
                "a minute after its data was deleted, a disk was still full. Writes returned once the archiver was stopped"
            }
            Self::ErasureWaitsForArchiver => "an erasure did not finish until the archiver was stopped",
        })
    }
}
