//! Keeps a pipeline from acknowledging a job whose result was refused for load.

use std::collections::BTreeSet;

use rivermark_commands::Command;
use rivermark_commands::command::Transaction;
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

    pub fn extend(&mut self, keys: Vec<StreamKey>) {
        self.0.extend(keys);
    }

    /// Records a command that was refused for load.
    pub fn note_refusal(&mut self, command: &Command) {
        if let Command::XAdd(add) = command {
            self.insert(add.key.clone());
        } else if let Command::Script(_) = command {
            self.0.extend(command.keys().cloned());
        } else if let Command::Transaction(transaction) = command {
            self.0.extend(unacknowledged_adds(transaction));
        }
    }

    pub fn append(&mut self, other: &mut Self) {
        self.0.append(&mut other.0);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn forbids_request(&self, next: &Next) -> bool {
        match next {
            _ if self.is_empty() => false,
            Next::Propose(_, command) | Next::Exclusive(Task::Write(command)) => self.forbids(command),
            Next::Exclusive(Task::Exec(prepared)) => self.forbids_transaction(&prepared.transaction),
            _ => false,
        }
    }

    /// A transaction that stores a result itself is refused or applied on its own account.
    fn forbids_transaction(&self, transaction: &Transaction) -> bool {
        transaction.commands().any(|command| self.forbids(command)) && !transaction.commands().any(is_add)
    }

    /// Whether a later command must not run. Only the XACKs of a full stream make room in it, so those always run.
    pub fn forbids(&self, command: &Command) -> bool {
        if let Command::Transaction(transaction) = command {
            return self.forbids_transaction(transaction);
        }
        !self.is_empty()
            && acknowledged_stream(command).is_some_and(|key| !self.0.contains(key))
            && !mutants::is_on(Mutant::AckBehindRefusal)
    }
}

fn acknowledged_stream(command: &Command) -> Option<&StreamKey> {
    matches!(command, Command::XAck(_) | Command::XAckDel(_)).then(|| command.keys().next())?
}

/// The streams that a transaction adds to, unless it acknowledges its jobs itself.
pub fn unacknowledged_adds(transaction: &Transaction) -> Vec<StreamKey> {
    if transaction.commands().any(is_ack) {
        return Vec::new();
    }
    transaction.commands().filter(|command| is_add(command)).flat_map(Command::keys).cloned().collect()
}

/// Whether later XACKs depend on the command: it is an XADD or a script, or a transaction with one and without an XACK.
pub fn is_add(command: &Command) -> bool {
    if let Command::Transaction(transaction) = command {
        return transaction.commands().any(is_add)
            && !transaction.commands().any(is_ack)
            && !mutants::is_on(Mutant::IgnoreTransactionSteps);
    }
    matches!(command, Command::XAdd(_) | Command::Script(_))
}

/// Whether the command depends on earlier XADDs: it is an XACK, or a transaction with one and without an XADD.
pub fn is_ack(command: &Command) -> bool {
    if let Command::Transaction(transaction) = command {
        return transaction.commands().any(is_ack) && !transaction.commands().any(is_add);
    }
    acknowledged_stream(command).is_some()
}
