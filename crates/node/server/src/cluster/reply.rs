//! The response to a request, and the replies for the errors of every layer.

use bytes::Bytes;
use rivermark_commands::Outcome;
use rivermark_protocol::commands::CommandSpec;
use rivermark_protocol::{Frame, Protocol, ReplyError};
use rivermark_raft::ProposeError;
use rivermark_router::redirect::Target;
use rivermark_router::{ApplyReport, Redirect, Unroutable};
use rivermark_shards::Unavailable;

/// How an outcome is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Plain,
    /// For OBJECT ENCODING: the name of the encoding, or null.
    Encoding,
}

/// The answer to a request that had exclusive use of the connection.
#[derive(Debug)]
pub enum Answer {
    Frame(Frame),
    Outcome(Outcome),
    /// The replies to the commands of a transaction.
    Transaction(Vec<AnsweredStep>),
}

#[derive(Debug)]
pub struct AnsweredStep {
    pub spec: &'static CommandSpec,
    /// The protocol that the client used at that point.
    pub protocol: Protocol,
    pub shape: Shape,
    pub answer: Answer,
}

impl Answer {
    /// Whether the request failed for a reason that a single Redis does not have.
    pub fn is_unavailable(&self) -> bool {
        let code = match self {
            Self::Frame(Frame::Error(error)) => error.code(),
            Self::Outcome(Outcome::Rejected(rejection)) => ReplyError::from(rejection).code(),
            _ => return false,
        };
        matches!(code, "CLUSTERDOWN" | "TIMEOUT" | "TRYAGAIN")
    }

    /// Whether the request was refused for load, or a step of it.
    pub fn is_refused_for_load(&self) -> bool {
        match self {
            Self::Frame(_) => false,
            Self::Outcome(outcome) => outcome.is_refused_for_load(),
            Self::Transaction(steps) => steps.iter().any(|step| step.answer.is_refused_for_load()),
        }
    }

    pub fn outcome(&self) -> Option<&Outcome> {
        if let Self::Outcome(outcome) = self { Some(outcome) } else { None }
    }

    /// Its own outcome, or those of its steps.
    pub fn outcomes_mut(&mut self) -> Vec<&mut Outcome> {
        match self {
            Self::Frame(_) => Vec::new(),
            Self::Outcome(outcome) => vec![outcome],
            Self::Transaction(steps) => {
                steps.iter_mut().flat_map(|step| step.answer.outcomes_mut()).collect()
            }
        }
    }
}

impl From<Frame> for Answer {
    fn from(frame: Frame) -> Self {
        Self::Frame(frame)
    }
}

impl From<ReplyError> for Answer {
    fn from(error: ReplyError) -> Self {
        Self::Frame(Frame::Error(error))
    }
}

impl From<Unavailable> for Answer {
    fn from(error: Unavailable) -> Self {
        reply_error(error).into()
    }
}

impl From<Result<Outcome, Unavailable>> for Answer {
    fn from(result: Result<Outcome, Unavailable>) -> Self {
        result.map_or_else(Self::from, Self::Outcome)
    }
}

/// The reply when a shard could not serve a request.
pub fn reply_error(error: Unavailable) -> ReplyError {
    match error {
        Unavailable::NoLeader { shard, reason } => {
            ReplyError::ShardDown(Bytes::from(shard.to_string()), Bytes::from(reason))
        }
        Unavailable::OutcomeUnknown => ReplyError::OutcomeUnknown,
        Unavailable::NotUnderstood(_) => internal(error),
        Unavailable::CommandTooLarge => ReplyError::CommandTooLarge,
    }
}

/// The reply to a command that may have been applied by some of its shards.
pub fn partly_applied(reached: &ApplyReport) -> ReplyError {
    ReplyError::PartlyApplied(reached.to_string().into())
}

/// The reply to a transaction that was not applied, or may not have been.
pub fn transaction_error(error: Unavailable) -> ReplyError {
    match error {
        Unavailable::CommandTooLarge => ReplyError::TransactionTooLarge,
        error => reply_error(error),
    }
}

/// The reply when the cluster's metadata could not be changed.
pub fn metadata_error(error: &ProposeError) -> ReplyError {
    match error {
        ProposeError::NotLeader { .. } => ReplyError::ClusterDown,
        ProposeError::Overloaded => ReplyError::Overloaded,
        ProposeError::ShuttingDown => ReplyError::ShuttingDown,
        ProposeError::OutcomeUnknown => ReplyError::OutcomeUnknown,
    }
}

/// The reply to a request for which there is no plan.
pub fn unroutable(error: Unroutable) -> ReplyError {
    match error {
        Unroutable::CrossShard => ReplyError::CrossShard,
        Unroutable::NoShards => ReplyError::Loading,
    }
}

/// The reply that sends a client to another node.
pub fn redirected(redirect: Redirect) -> ReplyError {
    match redirect {
        Redirect::Moved(Target { slot, host, port }) => {
            ReplyError::Moved(Bytes::from(slot.get().to_string()), Bytes::from(format!("{host}:{port}")))
        }
        Redirect::CrossSlot => ReplyError::CrossSlot,
        Redirect::SlotNotServed => ReplyError::SlotNotServed,
        Redirect::Down => ReplyError::ClusterDown,
    }
}

/// The reply to an internal error that the request did not cause.
pub fn internal(what: impl std::fmt::Display) -> ReplyError {
    ReplyError::Internal(Bytes::from(what.to_string()))
}

/// The reply when the interpreter or the metadata shard refuses code.
pub fn invalid_script(reason: impl std::fmt::Display) -> ReplyError {
    ReplyError::ScriptInvalid(Bytes::from(reason.to_string()))
}
