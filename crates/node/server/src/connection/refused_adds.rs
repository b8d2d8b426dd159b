//! Keeps a pipeline from acknowledging a job whose result was refused for load.

use std::collections::BTreeSet;

use rivermark_commands::Command;
use rivermark_raft::mutants::{self, Mutant};
use rivermark_types::StreamKey;

/// The streams that have refused an XADD.
#[derive(Debug, Default)]
pub struct RefusedAdds(BTreeSet<StreamKey>);

impl RefusedAdds {
    pub fn insert(&mut self, key: StreamKey) {
        self.0.insert(key);
    }

    pub fn append(&mut self, other: &mut Self) {
        self.0.append(&mut other.0);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a later command must not run. Only the XACKs of a full stream make room in it, so those always run.
    pub fn forbids(&self, command: &Command) -> bool {
        !self.is_empty()
            && acknowledged_stream(command).is_some_and(|key| !self.0.contains(key))
            && !mutants::is_on(Mutant::AckBehindRefusal)
    }
}

pub fn acknowledged_stream(command: &Command) -> Option<&StreamKey> {
    match command {
        Command::XAck(ack) => Some(&ack.target.key),
        Command::XAckDel(ack) => Some(&ack.target.key),
        _ => None,
    }
}
