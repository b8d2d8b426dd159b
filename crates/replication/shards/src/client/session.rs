//! The session of one shard: takes submissions from connections, keeps parts in flight to the leader, finds the
//! new leader when it changes, and answers the callers.
//!
//! The fast path has no timer and no channel for a single command. Submissions wait in [`Intake`], and the task
//! takes all of them as one part when it wakes. `window` decides what happens to parts.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, FuturesUnordered};
use futures_util::{FutureExt, StreamExt};
use rivermark_raft::Spacing;
use rivermark_types::NodeId;
use rivermark_types::limits::{BATCHES_IN_FLIGHT_MAX, SESSION_REFRESH_MS};
use tokio::sync::watch;
use tokio::time::{Instant, Sleep, timeout};

use super::backlog::{Backlog, Helpers};
use super::intake::Intake;
use super::leader_tracker::{LEADER_SILENCE_TIMEOUT, LeaderSearch, LeaderTracker};
use super::queries::reservation_ends;
use super::session_ids::SessionIds;
use super::submitted::{ClientOptions, Reply, Unavailable};
use super::unanswered::Overdue;
use super::window::{Attempt, Step, Window};
use crate::counters::Counters;
use crate::endpoint::{Busy, ProposeAnswer, Refusal};

const REFRESH: Duration = Duration::from_millis(SESSION_REFRESH_MS);

/// The callers' side of the session of a shard. Dropping it ends the session's task.
pub(super) struct Session {
    pub(super) intake: Arc<Intake>,
}

impl Session {
    pub(super) fn start(
        tracker: Arc<LeaderTracker>,
        ids: SessionIds,
        options: ClientOptions,
        counters: Arc<Counters>,
        helpers: Arc<Helpers>,
    ) -> Self {
        let intake = Arc::new(Intake::new(options, Arc::clone(&counters)));
        let task = Task::new(tracker, ids, Arc::clone(&intake), options, counters, helpers);
        tokio::spawn(task.run());
        Self { intake }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.intake.close();
    }
}

/// How many parts the task sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pace {
    /// The leader takes parts, so several may be in flight.
    Streaming,
    /// The last answer was a refusal. A single part probes whether the target leads.
    Probing,
    /// Nothing is sent before this instant.
    Pausing(Instant),
}

type AnswerFuture = BoxFuture<'static, (Attempt, ProposeAnswer)>;

struct Task {
    tracker: Arc<LeaderTracker>,
    ids: SessionIds,
    intake: Arc<Intake>,
    retry_timeout: Duration,
    counters: Arc<Counters>,
    window: Window<Reply>,
    backlog: Backlog,
    search: LeaderSearch,
    pace: Pace,
    spacing: Spacing,
    /// Set while [`Spacing`] holds the next part back.
    spaced_until: Option<Instant>,
    in_flight: FuturesUnordered<AnswerFuture>,
    /// Changes of the presumed leader, including those that this session found.
    presumed_leader: watch::Receiver<Option<NodeId>>,
    /// The leaders that this node's replicas see, or that other nodes report.
    local_leaders: Option<BoxStream<'static, Option<NodeId>>>,
    /// The latest of `local_leaders`.
    reported_leader: Option<NodeId>,
    /// Set while other replicas are asked about a silent leader.
    leader_lookup: Option<BoxFuture<'static, ()>>,
    /// Set from a silence of the leader until it answers, or says that it is busy.
    busy_check: Option<BoxFuture<'static, ()>>,
    /// When it last said so. The time before that does not count towards the timeout.
    busy_at: Instant,
    /// When the leader last answered a part.
    answered_at: Instant,
    /// Set while callers wait for a leader that is silent or refuses.
    overdue: Option<Overdue>,
    /// When the window last sent or received something.
    active: Instant,
    /// Fires when something is due, or earlier, because it is never postponed.
    timer: Pin<Box<Sleep>>,
}

enum SessionEvent {
    Answer(Attempt, ProposeAnswer),
    Filled,
    LocalLeader(Option<Option<NodeId>>),
    PresumedLeaderChanged,
    LeaderLookupDone,
    LeaderBusy,
    Timer,
}

impl Task {
    fn new(
        tracker: Arc<LeaderTracker>,
        mut ids: SessionIds,
        intake: Arc<Intake>,
        options: ClientOptions,
        counters: Arc<Counters>,
        helpers: Arc<Helpers>,
    ) -> Self {
        counters.sessions.increase();
        let now = Instant::now();
        let shared = (Arc::clone(&tracker), Arc::clone(&counters));
        let watch = move |message_id| {
            reservation_ends(Arc::clone(&shared.0), message_id, options, Arc::clone(&shared.1)).boxed()
        };
        Self {
            backlog: Backlog::new(Arc::clone(&intake), Box::new(watch), helpers),
            window: Window::new(ids.next()),
            search: LeaderSearch::new(&tracker),
            pace: Pace::Streaming,
            spacing: Spacing::default(),
            spaced_until: None,
            in_flight: FuturesUnordered::new(),
            presumed_leader: tracker.subscribe(),
            local_leaders: tracker.local_leaders(),
            reported_leader: None,
            leader_lookup: None,
            busy_check: None,
            busy_at: now,
            answered_at: now,
            overdue: None,
            active: now,
            timer: Box::pin(tokio::time::sleep_until(now + REFRESH)),
            tracker,
            ids,
            intake,
            retry_timeout: options.retry_timeout(),
            counters,
        }
    }

    async fn run(mut self) {
        while !self.intake.is_closed() {
            self.send();
            self.set_timer();
            match self.next().await {
                SessionEvent::Answer(attempt, answer) => {
                    self.answered(attempt, answer);
                    while let Some(Some((attempt, answer))) = self.in_flight.next().now_or_never() {
                        self.answered(attempt, answer);
                    }
                }
                // Other tasks that are ready run first, and what they submit joins the part.
                SessionEvent::Filled => tokio::task::yield_now().await,
                SessionEvent::LocalLeader(Some(leader)) => self.leader_reported(leader),
                SessionEvent::LocalLeader(None) => self.local_leaders = None,
                SessionEvent::PresumedLeaderChanged => {
                    let presumed_leader = *self.presumed_leader.borrow_and_update();
                    if let Some(leader) = presumed_leader {
                        self.switch_to(leader);
                    }
                }
                SessionEvent::LeaderLookupDone => {
                    self.leader_lookup = None;
                    self.active = Instant::now();
                }
                SessionEvent::LeaderBusy => {
                    self.busy_check = None;
                    self.busy_at = Instant::now();
                }
                SessionEvent::Timer => self.timer_fired(),
            }
            if self.overdue.is_some() || self.pace != Pace::Streaming || self.leader_lookup.is_some() {
                let since = self.window.oldest().map(|oldest| oldest.max(self.answered_at).max(self.busy_at));
                self.overdue = since.map(|since| self.tracker.unanswered.register(since));
            }
        }
        self.close().await;
    }

    async fn next(&mut self) -> SessionEvent {
        tokio::select! {
            Some((attempt, answer)) = self.in_flight.next() => SessionEvent::Answer(attempt, answer),
            () = self.intake.filled() => SessionEvent::Filled,
            Some(()) = self.backlog.unpark(), if self.backlog.has_parked() => SessionEvent::Filled,
            leader = next_of(&mut self.local_leaders) => SessionEvent::LocalLeader(leader),
            Ok(()) = self.presumed_leader.changed() => SessionEvent::PresumedLeaderChanged,
            () = done(&mut self.leader_lookup) => SessionEvent::LeaderLookupDone,
            () = done(&mut self.busy_check) => SessionEvent::LeaderBusy,
            () = &mut self.timer => SessionEvent::Timer,
        }
    }

    /// Sends as much as the pace allows. Parts that must be sent again come before new submissions.
    fn send(&mut self) {
        self.spaced_until = None;
        if self.window.resume() {
            self.backlog.resume(Vec::new());
        }
        if let Pace::Pausing(until) = self.pace {
            if Instant::now() < until {
                return;
            }
            self.pace = Pace::Probing;
        }
        loop {
            if !self.guard_consuming_commands() {
                return;
            }
            let outstanding_max = if self.pace == Pace::Streaming { BATCHES_IN_FLIGHT_MAX } else { 1 };
            if let Some((attempt, part, again)) = self.window.send_next(outstanding_max) {
                self.send_part(attempt, &part, again);
            } else if self.window.outstanding() < outstanding_max
                && self.window.len() < BATCHES_IN_FLIGHT_MAX
                && !self.window.is_suspended()
            {
                let now = Instant::now();
                self.spaced_until = self.spacing.wait_until(self.window.outstanding(), now);
                if self.spaced_until.is_some() {
                    return;
                }
                let submissions = self.backlog.take_part();
                if submissions.is_empty() {
                    return;
                }
                self.spacing.note_sent(now);
                self.window.push(submissions, now);
            } else {
                return;
            }
        }
    }

    /// Withdraws the cancelled commands that no leader can have received. Those that may still be cancelled go only to a node that is
    /// known to lead, because the session cannot take back what waits for a connection. Returns false if the next part must wait.
    fn guard_consuming_commands(&mut self) -> bool {
        if let Some(submissions) = self.window.restart_for(Reply::is_cancelled, || self.ids.next()) {
            self.counters.sessions.increase();
            self.in_flight.clear();
            self.backlog.resume(submissions);
        }
        if !self.window.is_next_unreceived(Reply::may_be_cancelled) {
            return true;
        }
        if !self.tracker.endpoint(self.search.target()).is_some_and(|endpoint| endpoint.is_connected()) {
            self.pace = Pace::Probing;
        }
        if self.pace == Pace::Probing && self.window.outstanding() == 0 {
            self.window.push_probe();
        }
        // It can be withdrawn once the parts before it are answered.
        !self.window.is_next_unreceived(Reply::is_cancelled)
    }

    fn send_part(&mut self, attempt: Attempt, part: &rivermark_commands::batch::Part, again: bool) {
        self.counters.proposals.increase();
        if again {
            self.counters.retries.increase();
        }
        self.active = Instant::now();
        let count = part.count;
        let mut encoded = Vec::with_capacity(part.commands.len() + PART_HEADER_BYTES);
        part.encode(&mut encoded);
        let answer = match self.tracker.endpoint(self.search.target()) {
            Some(endpoint) => endpoint.propose(self.tracker.shard(), encoded.into(), count),
            None => Box::pin(std::future::ready(Err(Refusal::Unreachable))),
        };
        self.in_flight.push(Box::pin(answer.map(move |answer| (attempt, answer))));
    }

    fn answered(&mut self, attempt: Attempt, answer: ProposeAnswer) {
        let oldest = self.window.oldest();
        match self.window.answered(attempt, answer) {
            Step::Ignore => {}
            Step::Deliver(callers, outcomes) => {
                self.leader_answered();
                self.spacing.note_commit(oldest.map_or(Duration::ZERO, |sent| self.active - sent));
                self.window.release(&outcomes, self.active);
                self.backlog.deliver(callers, outcomes);
            }
            Step::Deferred(sequence, submissions, outcomes) => {
                self.leader_answered();
                self.backlog.take_back(sequence, submissions, outcomes);
            }
            // The answer came from the machine, so the target leads.
            Step::Resend => self.pace = Pace::Probing,
            Step::Renew => {
                self.counters.sessions.increase();
                let unknown = self.window.renew(self.ids.next());
                self.backlog.fail(unknown, &Unavailable::OutcomeUnknown);
                self.backlog.resume(self.window.withdraw());
                self.in_flight.clear();
                self.pace = Pace::Probing;
            }
            Step::Retry(refusal) => {
                let previous_target = self.search.target();
                let pause = match refusal {
                    Refusal::Malformed => return self.not_understood(),
                    Refusal::NotLeader { leader } => self.search.refused(&self.tracker, leader),
                    // The target led when it took the part, and knows best whether it still does.
                    Refusal::OutcomeUnknown => self.search.refused(&self.tracker, None),
                    Refusal::Overloaded => self.search.busy(),
                    Refusal::ShuttingDown | Refusal::Unreachable | Refusal::LinkBroken => {
                        self.search.unreachable(&self.tracker)
                    }
                };
                if self.search.target() != previous_target {
                    self.window.abandon();
                    self.in_flight.clear();
                }
                self.pace = pause.map_or(Pace::Probing, |pause| Pace::Pausing(Instant::now() + pause));
            }
        }
    }

    fn leader_answered(&mut self) {
        self.busy_check = None;
        self.pace = Pace::Streaming;
        self.active = Instant::now();
        self.answered_at = self.active;
        self.overdue = None;
        self.search.succeeded(&self.tracker);
    }

    /// The leader would refuse the part every time, and nothing after the part can be applied without it. So all parts
    /// are answered, and the next command starts a new session.
    fn not_understood(&mut self) {
        self.end_parts(Instant::now(), Unavailable::NotUnderstood(self.tracker.shard()));
        self.in_flight.clear();
        self.pace = Pace::Probing;
    }

    /// Passes a reported leader on to this node's other sessions. A repeated report is ignored, because it may be
    /// stale.
    fn leader_reported(&mut self, leader: Option<NodeId>) {
        if std::mem::replace(&mut self.reported_leader, leader) == leader {
            return;
        }
        if let Some(leader) = leader {
            self.tracker.learned(leader);
            self.switch_to(leader);
        }
    }

    /// If the leader is not the current target, switches to it immediately without waiting for the old one.
    fn switch_to(&mut self, leader: NodeId) {
        if leader != self.search.target() {
            self.window.abandon();
            self.in_flight.clear();
            self.search.follow(leader);
            self.pace = Pace::Probing;
        } else if matches!(self.pace, Pace::Pausing(_)) {
            self.pace = Pace::Probing;
        }
    }

    /// The timer is only ever moved earlier, so a busy session never touches it.
    fn set_timer(&mut self) {
        let mut at = self.active + REFRESH;
        if let Some(oldest) = self.window.oldest() {
            at = at.min(oldest.max(self.busy_at) + self.retry_timeout);
        }
        if self.window.outstanding() > 0 && self.leader_lookup.is_none() {
            at = at.min(self.active + LEADER_SILENCE_TIMEOUT);
        }
        if let Pace::Pausing(until) = self.pace {
            at = at.min(until);
        }
        if let Some(until) = self.spaced_until {
            at = at.min(until);
        }
        if at < self.timer.deadline() || self.timer.is_elapsed() {
            self.timer.as_mut().reset(at);
        }
    }

    fn timer_fired(&mut self) {
        let now = Instant::now();
        if let Some(limit) = now.checked_sub(self.retry_timeout).filter(|limit| *limit >= self.busy_at) {
            self.expire(limit);
        }
        let silent_for = now - self.active;
        if self.window.outstanding() > 0
            && silent_for >= LEADER_SILENCE_TIMEOUT
            && self.leader_lookup.is_none()
        {
            self.leader_lookup = Some(self.tracker.suspect(self.search.target()));
            self.busy_check.get_or_insert_with(|| {
                Arc::clone(&self.tracker).leader_is_busy(&[Busy::WithScripts]).boxed()
            });
        }
        if self.window.is_empty() {
            self.busy_check = None;
        }
        if silent_for >= REFRESH {
            self.active = now;
            if self.window.is_empty() && self.window.is_begun() {
                self.window.push(Vec::new(), now);
            }
        }
        if self.local_leaders.is_none() {
            self.local_leaders = self.tracker.local_leaders();
        }
    }

    fn expire(&mut self, limit: Instant) {
        if self.window.oldest().is_none_or(|oldest| oldest > limit) {
            return;
        }
        self.end_parts(limit, self.tracker.unavailable());
        let queued = self.intake.take_expired(limit);
        self.backlog.fail(queued, &self.tracker.unavailable());
    }

    /// Answers the callers that have waited since `limit` or longer. Those whose commands were certainly not
    /// applied get `error`.
    fn end_parts(&mut self, limit: Instant, error: Unavailable) {
        let session = self.window.session();
        let (not_applied, unknown) = self.window.expire(limit, || self.ids.next());
        self.backlog.fail(not_applied, &error);
        self.backlog.fail(unknown, &Unavailable::OutcomeUnknown);
        // Nothing in a new session may overtake what has failed or was deferred in the old one.
        if self.window.session() != session {
            self.backlog.resume(self.window.withdraw());
        }
    }

    async fn close(&mut self) {
        let is_removed = self.tracker.is_removed();
        // A refusal that is on its way would show that its part can be planned again.
        while is_removed && let Ok(Some(next)) = timeout(LEADER_SILENCE_TIMEOUT, self.in_flight.next()).await
        {
            self.answered(next.0, next.1);
        }
        let (not_applied, unknown) = self.window.close();
        self.backlog.fail(unknown, &Unavailable::OutcomeUnknown);
        self.backlog.close(not_applied, is_removed, &self.tracker.unavailable()).await;
    }
}

/// The most bytes that the numbers before the commands of a part can take.
const PART_HEADER_BYTES: usize = 64;

async fn next_of(leaders: &mut Option<BoxStream<'static, Option<NodeId>>>) -> Option<Option<NodeId>> {
    match leaders {
        Some(leaders) => leaders.next().await,
        None => std::future::pending().await,
    }
}

async fn done(work: &mut Option<BoxFuture<'static, ()>>) {
    match work {
        Some(work) => work.await,
        None => std::future::pending().await,
    }
}
