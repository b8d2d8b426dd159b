//! Keeps a pipeline from acknowledging a job whose result was refused for load.

use std::collections::BTreeSet;

use rivermark_commands::Command;
use rivermark_commands::command::Step;
use rivermark_raft::mutants::{self, Mutant};
use rivermark_types::StreamKey;

use crate::execute::task::{Next, Task};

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

    /// A transaction that stores a result itself is refused or applied on its own account.
    pub fn forbids_request(&self, next: &Next) -> bool {
        match next {
            _ if self.is_empty() => false,
            Next::Propose(_, command) | Next::Exclusive(Task::Write(command)) => self.forbids(command),
            Next::Exclusive(task) => {
                commands_of(task).any(|it| self.forbids(it)) && !commands_of(task).any(|it| is_add(&it))
            }
            _ => false,
        }
    }

    /// Whether a later command must not run. Only the XACKs of a full stream make room in it, so those always run.
    pub fn forbids(&self, command: &Command) -> bool {
        !self.is_empty()
            && acknowledged_stream(command).is_some_and(|key| !self.0.contains(key))
            && !mutants::is_on(Mutant::AckBehindRefusal)
    }
}

pub fn acknowledged_stream(command: &Command) -> Option<&StreamKey> {
    matches!(command, Command::XAck(_) | Command::XAckDel(_)).then(|| command.keys().next())?
}

/// The streams that a transaction adds to, unless it acknowledges its jobs itself.
pub fn unacknowledged_adds(task: &Task) -> Vec<StreamKey> {
    if commands_of(task).any(|command| acknowledged_stream(command).is_some()) {
        return Vec::new();
    }
    commands_of(task).filter(is_add).flat_map(Command::keys).cloned().collect()
}

fn is_add(command: &&Command) -> bool {
    matches!(command, Command::XAdd(_))
}

fn commands_of(task: &Task) -> impl Iterator<Item = &Command> {
    let steps = if let Task::Exec(prepared) = task { &prepared.transaction.steps[..] } else { &[] };
    steps.iter().filter_map(|step| if let Step::Command(command) = step { Some(command) } else { None })
}
