//! Decides what a client's connection does next.
//!
//! A connection collects requests into a run, has runs in flight at the shards, and holds replies that the client has
//! not read. The pipeline knows only how many there are and of which kind. `connection` reports events to it and
//! performs the actions that it returns, so that the decisions can be tested without sockets, clocks and tasks.
//!
//! Invariants:
//! - Replies leave in the order of the requests, one for each.
//! - Several runs of writes may be in flight together, as far as [`super::order`] allows. A run of reads starts when all
//!   requests before it are answered, and so do the writes behind it, and every request that needs exclusive use of the connection
//!   (blocking reads, WATCH, …). Thus a client reads its own writes, and a read does not see a write that was sent after it.
//! - Requests that [`super::merge`] has put into a run of writes count as writes.
//! - After a write has failed for lack of a shard, no write that had been received by then is started.
//! - The in-flight requests, the replies that the client has not read, and the input that waits behind them are bounded.
//!   Beyond the bounds the socket is not read, and TCP holds the client back. But a client may read only after it has sent everything, so
//!   the input goes to disk while the pipeline waits for the client ([`super::spooling`]).

mod events;

use std::collections::VecDeque;

use rivermark_types::limits::{
    CONNECTION_BYTES_IN_FLIGHT_MAX, CONNECTION_INPUT_BYTES_MAX, CONNECTION_OUTPUT_BYTES_MAX,
    CONNECTION_REQUESTS_IN_FLIGHT_MAX, LIGHT_ANSWERS_BYTES_MAX,
};

pub use self::events::{Action, CloseMode, Event};
use super::order::OrderScope;
use super::pace::{DataWritePace, ReadPace};

/// Replaces [`CONNECTION_OUTPUT_BYTES_MAX`] while `maxmemory-clients` is exhausted.
const SCARCE_OUTPUT_BYTES_MAX: usize = 64 * 1024;
/// By how much the unanswered writes may enlarge a reply whose estimate still counts.
const UNSEEN_BYTES_MAX: u64 = 128 * 1024;

/// The kind of work that answering a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The reply is known.
    Known,
    /// A shard must apply a command.
    Propose(OrderScope),
    /// A shard must answer a query.
    Query(OrderScope),
    /// A message must reach its subscribers.
    Publish,
    /// A task must run with exclusive use of the connection.
    Exclusive,
}

impl Kind {
    /// The combined kind of two requests, if they can share a run.
    fn and(self, other: Self) -> Option<Self> {
        match (self, other) {
            (Self::Known, kind) | (kind, Self::Known) => Some(kind),
            (Self::Propose(one), Self::Propose(other)) => Some(Self::Propose(one.and(other))),
            (Self::Query(one), Self::Query(other)) => Some(Self::Query(one.and(other))),
            (Self::Publish, Self::Publish) => Some(Self::Publish),
            _ => None,
        }
    }

    fn is_query(self) -> bool {
        matches!(self, Self::Query(_))
    }
}

/// The condition that keeps further requests from starting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Gate {
    Open,
    /// A CLIENT PAUSE holds a request back. Those before it may start.
    Paused,
    Backpressure,
}

#[derive(Debug)]
pub struct Pipeline {
    /// The number and combined kind of the requests in the run that has not started.
    collected: usize,
    collecting: Kind,
    /// The number of runs and tasks in flight, and the number and combined kind of their requests.
    in_flight: usize,
    requests_in_flight: usize,
    running: Kind,
    /// How many bytes were decoded: in all, up to the end of each run in flight, and up to the last answered request.
    decoded: u64,
    run_ends: VecDeque<u64>,
    answered: u64,
    /// Input offsets: the start of the last request, and the end of the requests that were queued behind a failed
    /// write.
    last_request: u64,
    skipped_below: u64,
    /// The sum of [`Event::Promised`] since all requests were last answered.
    promised: usize,
    /// How many requests must be answered before messages may be written.
    before_messages: usize,
    /// A request that was dispatched and must wait.
    held: Option<Kind>,
    gate: Gate,
    read_pace: ReadPace,
    data_write_pace: DataWritePace,
    /// The sizes of the collected writes that return data.
    collected_data_bytes: usize,
    pub output_max: usize,
    needs_input: bool,
    is_input_closed: bool,
    is_writable: bool,
    close_mode: CloseMode,
}

impl Pipeline {
    /// Creates an empty pipeline. `has_input` is true if bytes were already read from the client.
    pub fn new(has_input: bool) -> Self {
        Self {
            collected: 0,
            collecting: Kind::Known,
            in_flight: 0,
            requests_in_flight: 0,
            running: Kind::Known,
            decoded: 0,
            run_ends: VecDeque::new(),
            answered: 0,
            last_request: 0,
            skipped_below: 0,
            promised: 0,
            before_messages: 0,
            held: None,
            gate: Gate::Open,
            read_pace: ReadPace::default(),
            data_write_pace: DataWritePace::default(),
            collected_data_bytes: 0,
            output_max: CONNECTION_OUTPUT_BYTES_MAX,
            needs_input: !has_input,
            is_input_closed: false,
            is_writable: true,
            close_mode: CloseMode::No,
        }
    }

    /// Updates the state for an event.
    pub fn observe(&mut self, event: Event) {
        match event {
            Event::Input => self.needs_input = false,
            Event::Decoded(bytes) => {
                self.last_request = self.decoded;
                self.decoded += bytes as u64;
            }
            Event::Promised(bytes) => self.promised += bytes,
            Event::PrecedesMessages => self.before_messages = self.requests_in_flight + self.collected + 1,
            Event::DataWrite(estimate) => {
                self.data_write_pace.note_write();
                self.promised += estimate;
                self.collected_data_bytes += estimate.max(self.data_write_pace.bytes_each);
            }
            Event::GuessedReply => self.data_write_pace.note_guess(),
            Event::NeedsInput => self.needs_input = true,
            // The client's last requests may have arrived together with the end of the input.
            Event::InputClosed => {
                self.is_input_closed = true;
                self.needs_input = false;
            }
            Event::Started => self.start(),
            Event::Backpressure => self.gate = Gate::Backpressure,
            Event::GateOpened => self.gate = Gate::Open,
            Event::Answered { requests, bytes } => self.answer(requests, bytes),
            Event::Postponed => self.read_pace = ReadPace::default(),
            Event::WriteFailed { unread } => {
                self.skipped_below = self.decoded + unread as u64;
                // The rest of the pipeline may still be in the socket, where it cannot be distinguished from new
                // requests.
                if unread >= CONNECTION_INPUT_BYTES_MAX {
                    self.close_mode = self.close_mode.max(CloseMode::Linger);
                }
            }
            Event::SocketFull => self.is_writable = false,
            Event::SocketWritable => self.is_writable = true,
            Event::End(close_mode) => self.close_mode = self.close_mode.max(close_mode),
        }
    }

    pub fn set_budget_exhausted(&mut self, is_exhausted: bool) {
        self.output_max = if is_exhausted { SCARCE_OUTPUT_BYTES_MAX } else { CONNECTION_OUTPUT_BYTES_MAX };
    }

    /// Estimates how much the shards will return at once for the collected requests.
    pub fn expected_bytes(&self) -> usize {
        if self.collecting.is_query() {
            (self.collected * self.read_pace.bytes_each).min(LIGHT_ANSWERS_BYTES_MAX)
        } else {
            self.collected_data_bytes
        }
    }

    /// Whether a request joins the collected ones, or begins if it is a task. Otherwise it is held back.
    pub fn admit(&mut self, kind: Kind, is_paused: bool) -> bool {
        let is_admitted = !is_paused && self.fits(kind);
        if is_paused {
            self.gate = Gate::Paused;
        }
        self.held = (!is_admitted).then_some(kind);
        if is_admitted {
            self.collected += 1;
            self.collecting = self.collecting.and(kind).expect("it fits");
        }
        if is_admitted && kind == Kind::Exclusive {
            self.start();
        }
        is_admitted
    }

    /// Whether a request that is held back would have been admitted with `pipeline-order relaxed`.
    pub fn fits_only_if_relaxed(&self, kind: Kind) -> bool {
        matches!(self.collecting.and(kind), Some(Kind::Propose(all)) if all.fits_only_if_relaxed())
    }

    /// Whether a request follows writes with which it does not share a single shard.
    pub fn crosses_shards(&self, kind: Kind) -> bool {
        let (Kind::Propose(scope) | Kind::Query(scope)) = kind else { return false };
        self.latest_writes().is_some_and(|writes| !writes.and(scope).is_on_one_shard())
    }

    /// Whether a command would directly follow writes to its shard.
    pub fn follows_writes(&self, scope: OrderScope) -> bool {
        let kind = Kind::Propose(scope);
        self.has_writes() && !self.crosses_shards(kind) && self.fits(kind)
    }

    /// Whether reads are collected, and nothing before them is in flight.
    pub fn begins_with_reads(&self) -> bool {
        self.collecting.is_query() && self.running == Kind::Known
    }

    /// The collected reads have become commands with this scope.
    pub fn convert_reads(&mut self, scope: OrderScope) {
        debug_assert!(self.begins_with_reads());
        self.collecting = Kind::Propose(scope);
    }

    /// The size of the requests that are not answered yet.
    pub fn unanswered_bytes(&self) -> u64 {
        self.decoded - self.answered
    }

    /// Whether the unanswered writes may make a reply far larger than a replica foresees.
    pub fn may_enlarge_replies(&self) -> bool {
        let moves_keys = |kind: Kind| matches!(kind, Kind::Propose(scope) if scope.moves_keys);
        self.unanswered_bytes() > UNSEEN_BYTES_MAX || moves_keys(self.running) || moves_keys(self.collecting)
    }

    fn latest_writes(&self) -> Option<OrderScope> {
        match (self.collecting, self.running) {
            (Kind::Propose(scope), _) | (_, Kind::Propose(scope)) => Some(scope),
            _ => None,
        }
    }

    /// The next action while `unsent` bytes of replies are buffered. `is_written` is true if nothing is buffered, not
    /// even encrypted bytes.
    pub fn next(&self, unsent: usize, is_written: bool) -> Action {
        if self.close_mode == CloseMode::Now {
            return Action::Close;
        }
        let may_collect = self.gate == Gate::Open;
        match self.held {
            Some(kind) if may_collect && self.fits(kind) => return Action::Retry,
            None if may_collect && self.takes_requests(unsent) => return Action::Decode,
            _ => {}
        }
        if self.collected > 0 && self.gate != Gate::Backpressure && self.may_start() {
            let is_known = self.collecting == Kind::Known && self.in_flight == 0;
            return if is_known { Action::Answer } else { Action::Start };
        }
        if !is_written && self.is_writable {
            return Action::Write;
        }
        let is_over = self.close_mode != CloseMode::No || (self.is_input_closed && self.needs_input);
        if is_over && is_written && self.is_idle() { Action::Close } else { Action::Wait }
    }

    /// Whether every request that was decoded is answered.
    pub fn is_idle(&self) -> bool {
        self.in_flight == 0 && self.collected == 0 && self.held.is_none()
    }

    /// Whether the last request was received before an earlier write failed.
    pub fn is_behind_failure(&self) -> bool {
        self.last_request < self.skipped_below
    }

    /// Whether writes are collected or in flight.
    pub fn has_writes(&self) -> bool {
        self.latest_writes().is_some()
    }

    /// Whether messages and MONITOR lines may be written between the replies.
    pub fn takes_messages(&self) -> bool {
        self.before_messages == 0 && self.close_mode == CloseMode::No
    }

    /// Whether a task is running or waiting to run.
    pub fn has_task(&self) -> bool {
        self.running == Kind::Exclusive || self.held == Some(Kind::Exclusive)
    }

    pub fn close_mode(&self) -> CloseMode {
        self.close_mode
    }

    /// Whether the socket should be read. A blocked connection reads ahead, to detect a disconnect immediately.
    pub fn wants_input(&self, unread: usize, unsent: usize) -> bool {
        let has_room = unsent < CONNECTION_OUTPUT_BYTES_MAX
            && self.requests_in_flight < CONNECTION_REQUESTS_IN_FLIGHT_MAX;
        let has_use = (self.needs_input && has_room) || unread < CONNECTION_INPUT_BYTES_MAX;
        self.close_mode == CloseMode::No && !self.is_input_closed && has_use
    }

    /// Whether no further request is started before the client reads replies. A shard that is slow does not cause that.
    pub fn waits_for_client(&self, unsent: usize) -> bool {
        unsent >= self.output_max || self.close_mode != CloseMode::No
    }

    fn takes_requests(&self, unsent: usize) -> bool {
        let is_full = self.requests_in_flight + self.collected >= self.requests_at_once()
            || (self.unanswered_bytes() >= CONNECTION_BYTES_IN_FLIGHT_MAX as u64 && !self.is_idle())
            || unsent.max(self.promised) >= self.output_max
            || self.data_write_pace.is_reached();
        // Otherwise the next such request could always arrive before the last one is answered.
        let holds_messages = self.before_messages > 0 && self.in_flight > 0;
        !self.needs_input
            && !is_full
            && !holds_messages
            && self.running != Kind::Exclusive
            && self.close_mode == CloseMode::No
    }

    /// How many requests may be in flight. Reads are paced, because their answers are held in memory until they are written.
    fn requests_at_once(&self) -> usize {
        if self.running.is_query() || self.collecting.is_query() {
            self.read_pace.requests_at_once()
        } else {
            CONNECTION_REQUESTS_IN_FLIGHT_MAX
        }
    }

    /// Whether a request may join those that were collected while the others are in flight.
    fn fits(&self, kind: Kind) -> bool {
        match (kind, self.collecting.and(kind)) {
            (Kind::Known, _) => true,
            (Kind::Exclusive, _) => self.collected == 0 && self.in_flight == 0,
            _ if self.running.and(kind).is_none() => false,
            (Kind::Propose(write), _) if matches!(self.running, Kind::Propose(all) if all.decides(write)) => {
                false
            }
            _ if self.collecting == Kind::Known => true,
            (_, Some(Kind::Propose(all) | Kind::Query(all))) => all.fits_one_run(),
            (_, joined) => joined == Some(Kind::Publish),
        }
    }

    /// Whether the collected requests may start alongside those in flight. A read may have to be retried, so a later
    /// run of reads could see an earlier state.
    fn may_start(&self) -> bool {
        match (self.running, self.collecting) {
            (Kind::Known, _) | (_, Kind::Known) => true,
            (Kind::Propose(running), Kind::Propose(collected)) => running.and(collected).may_overlap(),
            _ => false,
        }
    }

    fn start(&mut self) {
        self.in_flight += 1;
        self.collected_data_bytes = 0;
        self.run_ends.push_back(self.decoded);
        self.requests_in_flight += std::mem::take(&mut self.collected);
        let started = std::mem::replace(&mut self.collecting, Kind::Known);
        self.running = self.running.and(started).expect("only runs of one kind overlap");
    }

    fn answer(&mut self, requests: usize, bytes: usize) {
        self.in_flight -= 1;
        self.data_write_pace.note_replies(bytes);
        self.answered = self.run_ends.pop_front().unwrap_or(self.decoded);
        self.requests_in_flight -= requests;
        self.before_messages = self.before_messages.saturating_sub(requests);
        if self.running.is_query() {
            self.read_pace.learn(requests, bytes);
        }
        if self.in_flight == 0 {
            self.running = Kind::Known;
        }
        if self.in_flight == 0 && self.collected == 0 {
            self.promised = 0;
            self.data_write_pace.learn();
        }
    }
}

#[cfg(test)]
mod tests;
