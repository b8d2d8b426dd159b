//! What is recorded of an audit.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use rivermark_oracle::Account;
use rivermark_types::EntryId;

/// The keys that every FILTER of an audit matches.
pub const FILTERED_KEYS: [u64; 2] = [0, 2];
/// The entries whose payloads are multiples of this have no key.
const KEYLESS: u64 = 7;

/// An entry has a field for each of some moduli, with the remainder of its payload.
pub fn key_of(payload: u64, modulus: u64) -> Option<u64> {
    (!payload.is_multiple_of(KEYLESS)).then_some(payload % modulus)
}

/// A stream that begins empty, and keeps its groups. A group is named by its index, and a payload is a unique number.
#[derive(Clone, Debug, Default)]
pub struct Audit {
    /// The names that the stream has had, in order.
    pub keys: Vec<String>,
    pub steps: Vec<Step>,
    /// The dead letters of all groups after the last step, when none is in transit. `None` if the run did not get that far.
    pub dead_letters: Option<Vec<DeadLetter>>,
    /// Whether the run sets a limit on memory at times.
    pub may_lack_memory: bool,
}

/// What led from the previous view to this one.
#[derive(Clone, Debug)]
pub struct Step {
    /// When the view arrived.
    pub time_ns: u64,
    /// For messages.
    pub command: String,
    pub action: Action,
    pub certainty: Certainty,
    pub view: View,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Certainty {
    /// Nothing but the action lies between the views.
    Isolated,
    /// Timers may have run too, but their order with the action does not matter.
    WithTimers,
    /// The action was applied, but its reply was lost. Timers may have run before and after it.
    ReplyLost,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum References {
    Keep,
    /// DELREF.
    Drop,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Nothing, or a command that offers and removes nothing itself, such as XNACK or a change of a policy.
    Other,
    Add {
        payload: u64,
        trims: bool,
    },
    /// An XADD that got the error `FULL`.
    Full,
    /// A command that ORDERFIELD or FILTER does not allow.
    Refused,
    Trim(References),
    Delete(EntryId, References),
    /// XREADGROUP with `>`. `delivered` is `None` without a reply.
    Read {
        group: usize,
        is_noack: bool,
        delivered: Option<Vec<EntryId>>,
    },
    Ack {
        group: usize,
        ids: Vec<EntryId>,
    },
    /// XCLAIM with FORCE, which a limit may keep from taking the entry.
    ForceClaim {
        group: usize,
        id: EntryId,
    },
    ForceNack {
        group: usize,
        id: EntryId,
    },
    SetId {
        group: usize,
    },
    DeleteConsumer {
        group: usize,
        consumer: String,
    },
    /// These jobs may arrive from now on. If it `may_repeat`, a COUNT has got no reply, and may take any others at any time.
    Redrive {
        group: usize,
        jobs: Vec<EntryId>,
        may_repeat: bool,
    },
    /// XDEL of one dead letter.
    Discard {
        group: usize,
        job: EntryId,
    },
    Rename,
    Dump,
    /// RESTORE of the last dump.
    Restore,
    BeginImport,
    EndImport,
}

/// The state at one instant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// With their payloads, as are the delayed ones.
    pub entries: BTreeMap<EntryId, u64>,
    pub delayed: BTreeMap<EntryId, u64>,
    pub has_retain_age: bool,
    pub has_retain_bytes: bool,
    pub has_full_error: bool,
    pub groups: Vec<GroupView>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupView {
    pub ownership: Ownership,
    pub cursor: EntryId,
    /// With their consumers, which may be empty.
    pub pending: BTreeMap<EntryId, String>,
    /// The pending entries that have neither a consumer nor a delivery.
    pub unstarted: BTreeSet<EntryId>,
    pub waiting: u64,
    pub account: Account,
    /// The fields of ORDERFIELD and FILTER, as in [`key_of`].
    pub order_modulus: Option<u64>,
    pub filter_modulus: Option<u64>,
    pub max_queued: u64,
    pub queued: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Ownership {
    #[default]
    NoPolicy,
    Policy,
    DeadLetter,
}

#[derive(Clone, Copy, Debug)]
pub struct DeadLetter {
    pub group: usize,
    pub job: EntryId,
    pub payload: u64,
}

impl GroupView {
    pub fn filters_out(&self, payload: u64) -> bool {
        let matches = |modulus| key_of(payload, modulus).is_some_and(|key| FILTERED_KEYS.contains(&key));
        self.filter_modulus.is_some_and(|modulus| !matches(modulus))
    }
}

impl Action {
    /// Whether it replaces the accounts, so that their totals may fall.
    pub fn resets_accounts(&self) -> bool {
        matches!(self, Self::Restore | Self::BeginImport | Self::EndImport)
    }
}

impl fmt::Display for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "audit {:?}", self.keys)?;
        for (number, step) in self.steps.iter().enumerate() {
            writeln!(f, "{number} {step:?}")?;
        }
        writeln!(f, "{:?}", self.dead_letters)
    }
}
