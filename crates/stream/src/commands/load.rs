//! Loads a stream from a backup, piece by piece.

use rivermark_commands::command::Load;
use rivermark_commands::{Outcome, Rejection};

use super::Change;

pub(super) fn apply(_: &mut Change<'_>, _: &Load) -> Outcome {
    Outcome::Rejected(Rejection::PayloadInvalid)
}
