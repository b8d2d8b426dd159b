//! The outcomes of submitted commands.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use rivermark_commands::{Command, Outcome, Rejection};
use rivermark_types::ShardId;
use tokio::sync::oneshot;

use super::cancellation::Cancellation;
use super::origin::Origin;

/// Why a command or query was not served in time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// No leader took it within [`ClientOptions::retry_ms_max`]. Certainly not applied.
    #[error("shard {shard} is down, the command was not applied: {reason}")]
    NoLeader {
        shard: ShardId,
        /// Why there is no leader, as far as this node knows.
        reason: String,
    },
    /// A leader may have taken it, but the outcome is unknown.
    #[error("the shard became unavailable while the command was under way; it may have been applied")]
    OutcomeUnknown,
    /// The leader's node does not understand it, perhaps because it runs an earlier version. Not applied.
    #[error("the leader of shard {0} does not understand the request; it may run an earlier version")]
    NotUnderstood(ShardId),
    /// The command is larger than `COMMAND_BYTES_MAX`. Not applied.
    #[error("the command is larger than the greatest size of a log entry")]
    CommandTooLarge,
}

impl Unavailable {
    /// The error for a request that has failed in a preparatory step, whose outcome does not matter.
    pub fn before_any_change(self, shard: ShardId) -> Self {
        match self {
            Self::OutcomeUnknown => {
                Self::NoLeader { shard, reason: "its leader did not respond in time".to_owned() }
            }
            certain => certain,
        }
    }
}

/// How long the router half waits, and how much it holds.
#[derive(Clone, Copy, Debug)]
pub struct ClientOptions {
    /// How long a command or query may wait for a leader.
    pub retry_ms_max: u64,
    /// With this many unanswered bytes, [`crate::ShardClients::room`] makes callers of the shard wait.
    pub queue_bytes_max: u64,
    /// With this many unanswered commands, [`crate::ShardClients::room`] makes callers of the shard wait.
    pub queue_commands_max: u64,
}

impl ClientOptions {
    pub fn new(retry_ms_max: u64) -> Self {
        Self { retry_ms_max, queue_bytes_max: 64 << 20, queue_commands_max: 256 << 10 }
    }

    pub(super) fn retry_timeout(&self) -> Duration {
        Duration::from_millis(self.retry_ms_max)
    }
}

/// A future of the outcomes of submitted commands.
#[must_use = "without it the outcomes are lost"]
pub struct SubmitFuture {
    state: SubmitState,
    outcomes: Vec<Outcome>,
    refused: Vec<Command>,
    /// Set if the commands may publish.
    wait_for_messages: Option<WaitForMessages>,
}

type Publishing = BoxFuture<'static, Result<Vec<Outcome>, Unavailable>>;
pub(super) type WaitForMessages = Box<dyn FnOnce(Vec<Outcome>) -> Publishing + Send>;

impl fmt::Debug for SubmitFuture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SubmitFuture").finish_non_exhaustive()
    }
}

/// The outcomes of a submission, and those of its commands that were refused for their slot epoch or for load.
type Answered = (Vec<Outcome>, Vec<Command>);

/// The reply channel to the caller of a submission.
#[derive(Debug)]
pub(super) struct Reply {
    sender: oneshot::Sender<Result<Answered, Unavailable>>,
    pub(super) origin: Origin,
    /// Its place among the submissions of its origin.
    number: u64,
    has_scripts: bool,
    /// Set if the commands consume something for a client.
    cancellation: Option<Cancellation>,
    /// The outcomes of the first commands, if the shard has deferred the others.
    pub(super) applied: Vec<Outcome>,
    pub(super) refused: Vec<Command>,
}

impl Reply {
    pub(super) fn new(
        origin: &Origin,
        has_scripts: bool,
        cancellation: Option<Cancellation>,
    ) -> (Self, ReplyReceiver) {
        let (sender, replied) = oneshot::channel();
        (
            Self {
                sender,
                origin: origin.clone(),
                number: origin.next_number(),
                has_scripts,
                cancellation,
                applied: Vec::new(),
                refused: Vec::new(),
            },
            replied,
        )
    }

    pub(super) fn may_be_cancelled(&self) -> bool {
        self.cancellation.is_some()
    }

    /// Whether it is cancelled, or follows a submission that was withdrawn.
    pub(super) fn is_cancelled(&self) -> bool {
        self.cancellation.as_ref().is_some_and(Cancellation::is_cancelled)
            || self.origin.is_behind_withdrawn(self.number)
    }

    /// Skips the `count` remaining commands of a cancelled submission.
    pub(super) fn withdraw(self, count: u32) {
        if let Some(cancellation) = &self.cancellation {
            cancellation.note_withdrawn();
        }
        self.origin.note_withdrawn(self.number);
        self.succeed(vec![Outcome::Rejected(Rejection::Skipped); count as usize]);
    }

    /// The shard has applied some of the commands, or all.
    pub(super) fn note_served(&self) {
        if self.has_scripts {
            self.origin.end_turn();
        }
    }

    pub(super) fn succeed(mut self, mut outcomes: Vec<Outcome>) {
        self.note_served();
        if !self.applied.is_empty() {
            self.applied.append(&mut outcomes);
            outcomes = self.applied;
        }
        let _ = self.sender.send(Ok((outcomes, self.refused)));
    }

    /// Fails the `count` remaining commands. An error applies to all commands, so once some were applied it must not
    /// claim otherwise.
    pub(super) fn fail(self, count: u32, error: Unavailable) {
        if error != Unavailable::OutcomeUnknown && !self.applied.is_empty() {
            return self.refuse(count, Rejection::Skipped);
        }
        self.origin.fail();
        let _ = self.sender.send(Err(error));
    }

    /// Refuses the first of the `count` commands that remain, and skips the others.
    pub(super) fn refuse(self, count: u32, rejection: Rejection) {
        self.origin.fail();
        let rejections = std::iter::once(rejection).chain(std::iter::repeat(Rejection::Skipped));
        self.succeed(rejections.take(count as usize).map(Outcome::Rejected).collect());
    }
}

pub(super) type ReplyReceiver = oneshot::Receiver<Result<Answered, Unavailable>>;

enum SubmitState {
    /// In the order of submission. `first` is awaited.
    Queued {
        first: ReplyReceiver,
        rest: std::vec::IntoIter<ReplyReceiver>,
    },
    Publishing(Publishing),
    Failed(Unavailable),
    Done,
}

impl SubmitFuture {
    fn new(state: SubmitState) -> Self {
        Self { state, outcomes: Vec::new(), refused: Vec::new(), wait_for_messages: None }
    }

    pub(super) fn waiting_for_messages(self, wait_for_messages: Option<WaitForMessages>) -> Self {
        Self { wait_for_messages, ..self }
    }

    pub(super) fn queued(first: ReplyReceiver, rest: Vec<ReplyReceiver>) -> Self {
        Self::new(SubmitState::Queued { first, rest: rest.into_iter() })
    }

    pub(super) fn done() -> Self {
        Self::new(SubmitState::Done)
    }

    pub(super) fn failed(error: Unavailable) -> Self {
        Self::new(SubmitState::Failed(error))
    }

    /// Once the outcomes are there: the command of each that is [`Rejection::Resharded`] or depends on load, in order. So callers need not keep
    /// their commands in order to plan them again.
    pub fn take_refused(&mut self) -> Vec<Command> {
        std::mem::take(&mut self.refused)
    }
}

impl Future for SubmitFuture {
    type Output = Result<Vec<Outcome>, Unavailable>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        loop {
            let this = &mut *self;
            let (first, rest) = match &mut this.state {
                SubmitState::Queued { first, rest } => (first, rest),
                SubmitState::Publishing(waiting) => return waiting.as_mut().poll(context),
                SubmitState::Failed(error) => return Poll::Ready(Err(error.clone())),
                SubmitState::Done => return Poll::Ready(Ok(Vec::new())),
            };
            // If the client ended without an answer, it may have sent the command.
            let answer = ready!(Pin::new(&mut *first).poll(context));
            let outcomes = match answer {
                Ok(Ok((outcomes, refused))) => {
                    if !refused.is_empty() {
                        this.refused.extend(refused);
                    }
                    outcomes
                }
                Ok(Err(error)) if this.outcomes.is_empty() => return Poll::Ready(Err(error)),
                // The error would also apply to the earlier pieces, which were applied.
                _ => return Poll::Ready(Err(Unavailable::OutcomeUnknown)),
            };
            if this.outcomes.is_empty() {
                this.outcomes = outcomes;
            } else {
                this.outcomes.extend(outcomes);
            }
            if let Some(next) = rest.next() {
                *first = next;
                continue;
            }
            let outcomes = std::mem::take(&mut this.outcomes);
            let Some(wait) = this.wait_for_messages.take() else { return Poll::Ready(Ok(outcomes)) };
            this.state = SubmitState::Publishing(wait(outcomes));
        }
    }
}
