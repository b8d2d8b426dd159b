//! The states of a pending entry.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JobState {
    /// A consumer has the entry.
    Leased,
    /// The entry has failed, and its retry is not due yet.
    Waiting,
    /// The next reader gets the entry. Without a policy, it takes a claim.
    Ready,
    /// An earlier entry of the same key is not finished.
    Queued,
    /// The entry was given up, and cannot become a dead letter.
    Parked,
}

impl JobState {
    pub const ALL: [Self; 5] = [Self::Leased, Self::Waiting, Self::Ready, Self::Queued, Self::Parked];

    pub fn name(self) -> &'static str {
        match self {
            Self::Leased => "leased",
            Self::Waiting => "waiting",
            Self::Ready => "ready",
            Self::Queued => "queued",
            Self::Parked => "parked",
        }
    }
}
