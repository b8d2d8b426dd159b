//! The rule that no XACK runs behind a refused XADD. Otherwise a pipeline could acknowledge a job whose result was refused for load.
//!
//! This module makes all its decisions, and a connection follows them:
//!
//! - **While the XADD has no outcome**, [`Dependencies`] says that an XACK is behind it. The connection then sends both as one
//!   transaction, which is refused as a whole, or holds the XACK back (`connection/writes.rs`).
//! - **Once the XADD is refused**, [`RefusedAdds`] remembers its stream, and forbids the XACKs that were received behind it. It learns of
//!   a refusal by this node from [`refusal`], of one in a run from [`RefusedAdds::note_refusal`], and of one in a task from [`adds_of`].

use std::collections::BTreeSet;

use rivermark_commands::Command;
use rivermark_commands::command::Transaction;
use rivermark_protocol::{CommandSpec, Frame, ReplyError, Request};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_types::{DatabaseIndex, StreamKey};

use crate::execute::task::{Next, Task};

/// The XADDs and XACKs among consecutive writes, in any of their forms.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dependencies {
    has_add: bool,
    has_ack: bool,
    pub has_ack_behind_add: bool,
}

impl Dependencies {
    #[inline]
    pub fn of(command: &Command) -> Self {
        Self { has_add: is_add(command), has_ack: is_ack(command), has_ack_behind_add: false }
    }

    /// Whether a later write depends on the outcomes of these.
    pub fn decide(self, later: Self) -> bool {
        self.has_add && later.has_ack
    }

    pub fn and(self, later: Self) -> Self {
        Self {
            has_add: self.has_add || later.has_add,
            has_ack: self.has_ack || later.has_ack,
            has_ack_behind_add: self.has_ack_behind_add || later.has_ack_behind_add || self.decide(later),
        }
    }
}

/// What becomes of a request that dispatch has refused.
pub fn refusal(
    database: DatabaseIndex,
    spec: Option<&CommandSpec>,
    request: &Request,
    error: ReplyError,
) -> Next {
    if error.code() == "OOM"
        && spec.is_some_and(|spec| spec.name == "xadd")
        && let Some(name) = request.bytes(1)
    {
        return Next::RefusedAdd(StreamKey::new(database, name), error);
    }
    Next::Reply(Frame::Error(error))
}

/// The streams that count as having refused an XADD if the task is refused for load.
pub fn adds_of(task: &Task) -> Vec<StreamKey> {
    match task {
        Task::Exec(prepared) => unacknowledged_adds(&prepared.transaction),
        Task::FindScript(pending) => pending.request.keys.clone(),
        _ => Vec::new(),
    }
}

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
        match command {
            Command::XAdd(add) => self.insert(add.key.clone()),
            Command::Script(_) => self.0.extend(command.keys().cloned()),
            Command::Transaction(transaction) => self.0.extend(unacknowledged_adds(transaction)),
            _ => {}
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
    if matches!(command, Command::XAck(_) | Command::XAckDel(_)) { command.keys().next() } else { None }
}

/// The streams that a transaction adds to, unless it acknowledges its jobs itself.
fn unacknowledged_adds(transaction: &Transaction) -> Vec<StreamKey> {
    if transaction.commands().any(is_ack) {
        return Vec::new();
    }
    transaction.commands().filter(|command| is_add(command)).flat_map(Command::keys).cloned().collect()
}

/// Whether later XACKs depend on the command: it is an XADD or a script, or a transaction with one and without an XACK.
fn is_add(command: &Command) -> bool {
    if let Command::Transaction(transaction) = command {
        return transaction.commands().any(is_add)
            && !transaction.commands().any(is_ack)
            && !mutants::is_on(Mutant::IgnoreTransactionSteps);
    }
    matches!(command, Command::XAdd(_) | Command::Script(_))
}

/// Whether the command depends on earlier XADDs: it is an XACK, or a transaction with one and without an XADD.
fn is_ack(command: &Command) -> bool {
    if let Command::Transaction(transaction) = command {
        return transaction.commands().any(is_ack) && !transaction.commands().any(is_add);
    }
    acknowledged_stream(command).is_some()
}
