//! Slices of commands that remove much, and that no series of ordinary commands could replace.

use rivermark_types::{EntryId, StreamKey};

use super::entries::XTrim;
use super::groups::ConsumerRef;
use crate::codec::wire_enum;

/// The last slice has the outcome of the command, and every other one [`crate::Outcome::Unfinished`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Removal {
    /// XGROUP DELCONSUMER.
    Consumer(ConsumerRef),
    /// XTRIM with ACKED and without a limit, which has passed the entries below `from`.
    Acknowledged { trim: XTrim, from: EntryId },
}

wire_enum! {
    Removal { 1 => Consumer(target), 2 => Acknowledged { trim, from } }
}

impl Removal {
    pub(super) fn key(&self) -> &StreamKey {
        match self {
            Self::Consumer(target) => &target.key,
            Self::Acknowledged { trim, .. } => &trim.key,
        }
    }
}
