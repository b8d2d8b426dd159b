//! The state of a request between dispatch and reply.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_audit::AuditEvent;
use rivermark_cluster::Topology;
use rivermark_commands::command::{Caller, MultiKeyWrite, QueueCommand, Transaction, XReadGroup};
use rivermark_commands::{Command, Query};
use rivermark_protocol::commands::parsed::{
    Block, BlockingRead, BlockingReadGroup, KeyspaceScan, NodeCommand, Publish, QueueRequest, ScriptRequest,
    Topic,
};
use rivermark_protocol::commands::{CommandGroup, CommandSpec};
use rivermark_protocol::{Frame, Parsed, Protocol, ReplyError};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_router::Plan;
use rivermark_types::{ShardId, StreamKey};

use crate::clients::access::Permit;
use crate::cluster::reply::{Answer, Shape};
use crate::execute::queue::close_wait::Marker;
use crate::process::pop_drain::RunningPop;
use crate::telemetry::slow_log::SlowLogArgs;

/// The context needed to write a request's reply and record its statistics.
#[derive(Debug)]
pub struct ReplyContext {
    /// The protocol of the reply.
    pub protocol: Protocol,
    /// Set if the reply is not written.
    pub muted: bool,
    /// The command that runs, for the statistics. `None` if the request was refused before, or queued by MULTI.
    pub spec: Option<&'static CommandSpec>,
    pub shape: Shape,
    /// The arguments for the slow log.
    pub slow_log_args: Option<SlowLogArgs>,
    pub audit: Option<Box<AuditEvent>>,
    pub(crate) merged: Merged,
}

/// How a request that is no plain write has joined a run of writes. See `connection/merge.rs`.
#[derive(Debug, Default)]
pub(crate) enum Merged {
    #[default]
    No,
    /// A read, as a transaction of one step.
    Read,
    Exec(Vec<QueuedReply>),
    /// The first attempt of a read that may block. Its outcome goes to the read's task, which writes the reply.
    FirstAttempt,
}

impl ReplyContext {
    /// For a reply that no statistics count.
    pub fn uncounted(protocol: Protocol) -> Self {
        Self {
            protocol,
            muted: false,
            spec: None,
            shape: Shape::Plain,
            slow_log_args: None,
            audit: None,
            merged: Merged::No,
        }
    }
}

#[derive(Debug)]
pub struct DispatchedRequest {
    pub context: ReplyContext,
    pub next: Next,
    /// The one that it was planned with.
    pub topology: Arc<Topology>,
}

#[derive(Debug)]
pub enum Next {
    /// Write this reply.
    Reply(Frame),
    /// Write this error: the node has no room for an XADD to this stream.
    RefusedAdd(StreamKey, ReplyError),
    /// Propose this. Other proposals may be in flight together with it.
    Propose(ShardId, Command),
    /// Run this query. Other queries may be in flight together with it. If it has several parts, the whole is kept for a new
    /// plan.
    Query(Plan<Query>, Option<Box<Query>>),
    /// Publish this, together with the messages that directly follow it.
    Publish(Publish),
    /// Run this exclusively, once all earlier requests are answered.
    Exclusive(Task),
}

/// A request that needs exclusive use of the connection.
#[derive(Debug)]
pub enum Task {
    /// XREAD with BLOCK.
    Read(BlockingRead, Permit),
    /// XREADGROUP with BLOCK, in slices, on several shards, or while others wait for the same entries.
    ReadGroup(BlockingReadGroup, Permit),
    /// A blocking pop. A stopping node waits for it from now on, because its first attempt may precede the task.
    Pop(Box<MultiKeyWrite>, Block, Permit, RunningPop),
    /// A script whose code this node does not have yet. The task gets the code, and then proposes the script.
    FindScript(Box<PendingScript>),
    /// A script that declares no keys, or keys of several shards.
    RouteScript(Command),
    KeyspaceScan(KeyspaceScan),
    /// A command about the node or the cluster.
    Node(NodeCommand),
    Watch(Vec<StreamKey>),
    Exec(Box<PreparedTransaction>),
    /// RENAME or COPY from one shard to another.
    Move(Command),
    /// COPY by a user who may not write every key.
    RestrictedCopy(Box<(Command, Permit)>),
    /// MSET or MSETNX over several shards, which is all or nothing like a transaction.
    SetStrings(Command),
    /// A transaction that had joined a run, and whose keys a migration has separated since.
    SplitTransaction(Transaction),
    /// An XREADGROUP that had joined a run, and whose keys a migration has separated since. It does not block.
    GroupRead(XReadGroup),
    /// Any other command that may take several log entries, at one shard or at several.
    Write(Command),
    /// The reply to a subscription on a router that does not listen to a node yet.
    Confirm(Frame),
}

impl DispatchedRequest {
    /// Whether the request changes keys or publishes.
    pub fn is_write(&self) -> bool {
        matches!(
            self.next,
            Next::Propose(..)
                | Next::Publish(_)
                | Next::Exclusive(
                    Task::Exec(_)
                        | Task::ReadGroup(..)
                        | Task::Pop(..)
                        | Task::FindScript(_)
                        | Task::RouteScript(_)
                        | Task::SetStrings(_)
                        | Task::SplitTransaction(_)
                        | Task::GroupRead(_)
                        | Task::Move(..)
                        | Task::RestrictedCopy(_)
                        | Task::Write(_)
                        | Task::Node(
                            NodeCommand::Publish(_) | NodeCommand::Queue(QueueRequest::Redrive { .. })
                        )
                )
        )
    }

    /// Whether the request is a CLIENT PAUSE, or a transaction with one. Such a pause is in force since the
    /// request was dispatched.
    pub fn begins_pause(&self) -> bool {
        self.has_command(|spec| spec.name == "client|pause")
    }

    /// Whether messages must not overtake its reply, because it causes them, or changes which ones come and in which form.
    pub fn precedes_messages(&self) -> bool {
        self.has_command(|spec| {
            matches!(spec.group, CommandGroup::PubSub | CommandGroup::Scripting) || spec.name == "hello"
        })
    }

    pub fn has_script(&self) -> bool {
        self.has_command(|spec| spec.group == CommandGroup::Scripting)
    }

    fn has_command(&self, is_wanted: fn(&CommandSpec) -> bool) -> bool {
        match &self.next {
            Next::Exclusive(Task::Exec(prepared)) => {
                prepared.replies.iter().any(|(spec, ..)| is_wanted(spec))
            }
            _ => self.context.spec.is_some_and(is_wanted),
        }
    }

    /// A request whose reply is known.
    pub fn frame(protocol: Protocol, frame: Frame, topology: Arc<Topology>) -> Self {
        Self { context: ReplyContext::uncounted(protocol), next: Next::Reply(frame), topology }
    }
}

/// A script whose code has yet to be looked up.
#[derive(Debug)]
pub struct PendingScript {
    pub request: ScriptRequest,
    pub caller: Caller,
}

/// A transaction that is ready to run.
#[derive(Debug)]
pub struct PreparedTransaction {
    pub(crate) transaction: Transaction,
    pub(crate) replies: Vec<QueuedReply>,
    /// The [restricted copies](rivermark_request::Prepared::is_restricted_copy), by the indexes of their steps.
    pub(crate) copies: BTreeMap<usize, Permit>,
    /// Each with the index of its reply.
    pub(crate) audits: Vec<(usize, AuditEvent)>,
    pub(crate) unsubscribes: Vec<QueuedUnsubscribe>,
}

/// An UNSUBSCRIBE takes effect only once its transaction has been applied.
#[derive(Debug)]
pub struct QueuedUnsubscribe {
    /// The index of its reply.
    pub reply: usize,
    pub topic: Topic,
    pub names: Vec<Bytes>,
}

pub(crate) type QueuedReply = (&'static CommandSpec, Protocol, Shape, Source);

/// Where the reply to a queued command comes from.
#[derive(Debug)]
pub(crate) enum Source {
    Known(Answer),
    NextStep,
    Node(NodeCommand),
    /// It becomes a step once its code is found.
    Script(Box<PendingScript>),
}

/// Adds the number of the client's connection to the commands that need it for CLOSEWAIT.
#[inline]
pub fn add_connection(parsed: &mut Parsed, marker: Marker<'_>) {
    match parsed {
        Parsed::Command(command) => {
            marker.mark(command);
            if mutants::is_on(Mutant::IgnoreOrderField)
                && let Command::Queue(command) = command
                && let QueueCommand::SetGroupPolicy { change, .. } = &mut **command
            {
                change.selection.order_field = None;
            }
        }
        Parsed::ReadGroup(read) => marker.mark_read(&mut read.read),
        _ => {}
    }
}
