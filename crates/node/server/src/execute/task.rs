//! A request on its way to its reply.

use rivermark_cluster::settings::PipelineOrder;
use rivermark_commands::command::{Lane, Move};
use rivermark_commands::{Command, Query};
use rivermark_protocol::commands::CommandSpec;
use rivermark_protocol::commands::parsed::{BlockingRead, BlockingReadGroup, NodeCommand, Walk};
use rivermark_protocol::{Frame, Protocol};
use rivermark_router::{Plan, TransactionPlan};
use rivermark_types::{ShardId, StreamKey};

use crate::clients::access::Permit;
use crate::cluster::reply::Shape;
use crate::telemetry::slow_log::Told;

/// What is known of a request until it is answered.
#[derive(Debug)]
pub struct Asked {
    /// The protocol of the reply.
    pub protocol: Protocol,
    /// Set if the reply is not written.
    pub muted: bool,
    /// The command that runs, for the statistics. `None` if the request was refused before, or queued by MULTI.
    pub spec: Option<&'static CommandSpec>,
    pub shape: Shape,
    /// What the slow log would show of the request.
    pub told: Option<Told>,
}

#[derive(Debug)]
pub struct Dispatched {
    pub asked: Asked,
    pub next: Next,
    /// As it was set when the request arrived.
    pub order: PipelineOrder,
}

#[derive(Debug)]
pub enum Next {
    /// Write this reply.
    Reply(Frame),
    /// Propose this. Other proposals may be under way together with it.
    Propose(ShardId, Command),
    /// Ask this. Other queries may be under way together with it.
    Query(Plan<Query>),
    /// Run this when all requests before it are answered, and nothing else beside it.
    Alone(Task),
}

/// A request that needs the connection to itself.
#[derive(Debug)]
pub enum Task {
    /// XREAD with BLOCK.
    Read(BlockingRead, Permit),
    /// XREADGROUP with BLOCK, or of several streams, or while others wait for the same entries.
    ReadGroup(BlockingReadGroup, Permit),
    Walk(Walk),
    /// A command about the node or the cluster.
    Node(NodeCommand),
    Watch(Vec<StreamKey>),
    Exec(Box<Prepared>),
    /// RENAME or COPY from one shard to another.
    Move(Lane, Move),
    /// A command that may take several log entries, at one shard or at several.
    Write(Command),
}

impl Dispatched {
    /// Whether the request changes keys.
    pub fn is_write(&self) -> bool {
        matches!(
            self.next,
            Next::Propose(..)
                | Next::Alone(Task::Exec(_) | Task::ReadGroup(..) | Task::Move(..) | Task::Write(_))
        )
    }

    /// Whether the request is a CLIENT PAUSE, or a transaction with one. Such a pause is in force since the
    /// request was dispatched.
    pub fn begins_pause(&self) -> bool {
        let is_pause = |spec: &CommandSpec| spec.name == "client|pause";
        match &self.next {
            Next::Alone(Task::Exec(prepared)) => prepared.replies.iter().any(|(spec, ..)| is_pause(spec)),
            _ => self.asked.spec.is_some_and(is_pause),
        }
    }

    /// A request whose reply is known.
    pub fn frame(protocol: Protocol, frame: Frame) -> Self {
        let asked = Asked { protocol, muted: false, spec: None, shape: Shape::Plain, told: None };
        Self { asked, next: Next::Reply(frame), order: PipelineOrder::Default }
    }
}

/// A transaction that is ready to run.
#[derive(Debug)]
pub struct Prepared {
    pub(crate) plan: TransactionPlan,
    pub(crate) replies: Vec<(&'static CommandSpec, Protocol, Shape, Source)>,
}

/// Where the reply to a queued command comes from.
#[derive(Debug)]
pub(crate) enum Source {
    Known(Frame),
    NextStep,
    Node(NodeCommand),
}
