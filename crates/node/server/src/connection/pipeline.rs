//! Decides what a client's connection does next.
//!
//! A connection collects requests into a run, has runs under way at the shards, and holds replies that the client has not
//! taken. The pipeline knows only how many there are and of which kind. `connection` tells it what happens and carries out
//! what it decides, so that the decisions can be tested without sockets, clocks and tasks.
//!
//! Invariants:
//! - Replies leave in the order of the requests, one for each.
//! - Several runs of writes may be under way together, as far as [`super::order`] allows. A run of reads starts when all
//!   requests before it are answered, and so do the writes behind it, and every request that needs the connection to itself
//!   (blocking reads, EXEC, …). Thus a client reads its own writes, and a read does not see a write that was sent after it.
//! - After a write has failed for lack of a shard, no write that had been received by then is started.
//! - The requests under way, the replies that the client has not taken, and the input that waits behind them are bounded.
//!   Beyond the bounds the socket is not read, and TCP holds the client back.

use std::collections::VecDeque;

use rivermark_types::limits::{
    CONNECTION_BYTES_IN_FLIGHT_MAX, CONNECTION_INPUT_BYTES_MAX, CONNECTION_OUTPUT_BYTES_MAX,
    CONNECTION_REQUESTS_IN_FLIGHT_MAX,
};

use super::order::Footprint;
use super::read_pace::ReadPace;

/// What it takes to answer a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The reply is known.
    Known,
    /// A shard must apply a command.
    Propose(Footprint),
    /// A shard must answer a query.
    Query(Footprint),
    /// A task must run, and nothing may run beside it.
    Alone,
}

impl Kind {
    /// What two kinds of requests are together, if they can share a run.
    fn and(self, other: Self) -> Option<Self> {
        match (self, other) {
            (Self::Known, kind) | (kind, Self::Known) => Some(kind),
            (Self::Propose(one), Self::Propose(other)) => Some(Self::Propose(one.and(other))),
            (Self::Query(one), Self::Query(other)) => Some(Self::Query(one.and(other))),
            _ => None,
        }
    }

    fn is_query(self) -> bool {
        matches!(self, Self::Query(_))
    }
}

/// What happened to the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// Bytes arrived from the client.
    Input,
    /// So many bytes of the input became requests.
    Decoded(usize),
    /// The input holds no whole request any more.
    Starved,
    /// The client will send nothing more.
    Left,
    /// The collected requests are under way.
    Started,
    /// The shards have no room for the collected requests.
    NoRoom,
    /// The shards have room again, or the pause is over.
    GateOpened,
    /// The answers of a run are too large to come at once.
    Postponed,
    /// A run or a task is done.
    Answered { requests: usize, bytes: usize },
    /// A write has failed, while so many bytes of input were not decoded yet.
    WriteFailed { unread: usize },
    /// The socket has not taken everything that was to be written.
    SocketFull,
    /// The socket takes bytes again.
    SocketWritable,
    /// The connection must end.
    End(Ending),
}

/// How a connection ends, the most patient way first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ending {
    /// It goes on.
    No,
    /// The requests under way are answered first: QUIT, a deleted user, or a node that stops.
    Drain,
    /// Like [`Self::Drain`], and the client gets time to read the last reply, although more of its bytes may have arrived.
    Linger,
    /// At once: CLIENT KILL, or a socket that is of no use any more.
    Now,
}

/// What the connection must do. Except after [`Self::Wait`], it asks again at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Decode a request and offer it to [`Pipeline::admit`].
    Decode,
    /// Offer the request that was held back once more.
    Retry,
    /// Write the replies of the collected requests, which are all known.
    Answer,
    /// Start the collected requests, if the shards have room.
    Start,
    /// Write replies to the socket.
    Write,
    /// Wait for the next event.
    Wait,
    Close,
}

/// What must pass before more is started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Gate {
    Open,
    /// A CLIENT PAUSE holds a request back. Those before it may start.
    Paused,
    NoRoom,
}

#[derive(Debug)]
pub struct Pipeline {
    /// How many requests are in the run that has not started, and what it asks of the shards.
    collected: usize,
    collecting: Kind,
    /// The runs and tasks under way, their requests, and what they ask of the shards.
    under_way: usize,
    requests_under_way: usize,
    running: Kind,
    /// How many bytes were decoded: in all, up to the end of each run under way, and up to the last answered request.
    decoded: u64,
    run_ends: VecDeque<u64>,
    answered: u64,
    /// Where the last request began, and where those end that were behind a write when it failed.
    last_request: u64,
    skipped_below: u64,
    /// A request that was dispatched and must wait.
    held: Option<Kind>,
    gate: Gate,
    read_pace: ReadPace,
    is_starved: bool,
    has_left: bool,
    is_writable: bool,
    ending: Ending,
}

impl Pipeline {
    /// `has_input` tells whether bytes of the client were read already.
    pub fn new(has_input: bool) -> Self {
        Self {
            collected: 0,
            collecting: Kind::Known,
            under_way: 0,
            requests_under_way: 0,
            running: Kind::Known,
            decoded: 0,
            run_ends: VecDeque::new(),
            answered: 0,
            last_request: 0,
            skipped_below: 0,
            held: None,
            gate: Gate::Open,
            read_pace: ReadPace::default(),
            is_starved: !has_input,
            has_left: false,
            is_writable: true,
            ending: Ending::No,
        }
    }

    /// Takes in what happened.
    pub fn observe(&mut self, event: Event) {
        match event {
            Event::Input => self.is_starved = false,
            Event::Decoded(bytes) => {
                (self.last_request, self.decoded) = (self.decoded, self.decoded + bytes as u64)
            }
            Event::Starved => self.is_starved = true,
            // Its last requests may have arrived together with the end.
            Event::Left => (self.has_left, self.is_starved) = (true, false),
            Event::Started => self.start(),
            Event::NoRoom => self.gate = Gate::NoRoom,
            Event::GateOpened => self.gate = Gate::Open,
            Event::Answered { requests, bytes } => self.answer(requests, bytes),
            Event::Postponed => self.read_pace = ReadPace::default(),
            Event::WriteFailed { unread } => {
                self.skipped_below = self.decoded + unread as u64;
                // The rest of the pipeline may still be in the socket, where it cannot be told from new requests.
                if unread >= CONNECTION_INPUT_BYTES_MAX {
                    self.ending = self.ending.max(Ending::Linger);
                }
            }
            Event::SocketFull => self.is_writable = false,
            Event::SocketWritable => self.is_writable = true,
            Event::End(ending) => self.ending = self.ending.max(ending),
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
        if is_admitted && kind == Kind::Alone {
            self.start();
        }
        is_admitted
    }

    /// What to do next, while `unsent` bytes of replies wait for the client. `is_written` tells that none do, not even
    /// encrypted ones.
    pub fn next(&self, unsent: usize, is_written: bool) -> Action {
        if self.ending == Ending::Now {
            return Action::Close;
        }
        let may_collect = self.gate == Gate::Open;
        match self.held {
            Some(kind) if may_collect && self.fits(kind) => return Action::Retry,
            None if may_collect && self.takes_requests(unsent) => return Action::Decode,
            _ => {}
        }
        if self.collected > 0 && self.gate != Gate::NoRoom && self.may_start() {
            let is_known = self.collecting == Kind::Known && self.under_way == 0;
            return if is_known { Action::Answer } else { Action::Start };
        }
        if !is_written && self.is_writable {
            return Action::Write;
        }
        let is_over = self.ending != Ending::No || (self.has_left && self.is_starved);
        if is_over && is_written && self.is_idle() { Action::Close } else { Action::Wait }
    }

    /// Whether every request that was decoded is answered.
    pub fn is_idle(&self) -> bool {
        self.under_way == 0 && self.collected == 0 && self.held.is_none()
    }

    /// Whether the last request was received before an earlier write failed.
    pub fn is_behind_failure(&self) -> bool {
        self.last_request < self.skipped_below
    }

    /// Whether writes are collected or under way.
    pub fn has_writes(&self) -> bool {
        [self.running, self.collecting].iter().any(|kind| matches!(kind, Kind::Propose(_)))
    }

    /// Whether a task runs, or waits for its turn.
    pub fn has_task(&self) -> bool {
        self.running == Kind::Alone || self.held == Some(Kind::Alone)
    }

    pub fn ending(&self) -> Ending {
        self.ending
    }

    /// Whether the socket should be read. A connection that is blocked reads ahead, to notice at once when its client goes
    /// away.
    pub fn wants_input(&self, unread: usize, unsent: usize) -> bool {
        let has_room = unsent < CONNECTION_OUTPUT_BYTES_MAX
            && self.requests_under_way < CONNECTION_REQUESTS_IN_FLIGHT_MAX;
        let has_use = (self.is_starved && has_room) || unread < CONNECTION_INPUT_BYTES_MAX;
        self.ending == Ending::No && !self.has_left && has_use
    }

    fn takes_requests(&self, unsent: usize) -> bool {
        let is_full = self.requests_under_way + self.collected >= self.requests_at_once()
            || (self.decoded - self.answered >= CONNECTION_BYTES_IN_FLIGHT_MAX as u64 && !self.is_idle())
            || unsent >= CONNECTION_OUTPUT_BYTES_MAX;
        !self.is_starved && !is_full && self.running != Kind::Alone && self.ending == Ending::No
    }

    /// How many requests may be under way. Reads are paced, because their answers are held in memory until they are written.
    fn requests_at_once(&self) -> usize {
        if self.running.is_query() || self.collecting.is_query() {
            self.read_pace.requests_at_once()
        } else {
            CONNECTION_REQUESTS_IN_FLIGHT_MAX
        }
    }

    /// Whether a request may join those that were collected while the others are under way.
    fn fits(&self, kind: Kind) -> bool {
        match (kind, self.collecting.and(kind)) {
            (Kind::Known, _) => true,
            (Kind::Alone, _) => self.collected == 0 && self.under_way == 0,
            _ if self.running.and(kind).is_none() => false,
            _ if self.collecting == Kind::Known => true,
            (_, Some(Kind::Propose(all) | Kind::Query(all))) => all.fits_one_run(),
            _ => false,
        }
    }

    /// Whether the collected requests may start beside those under way. A read may have to be asked again, so a later run of
    /// reads could see an earlier state.
    fn may_start(&self) -> bool {
        match (self.running, self.collecting) {
            (Kind::Known, _) | (_, Kind::Known) => true,
            (Kind::Propose(running), Kind::Propose(collected)) => running.and(collected).may_overlap(),
            _ => false,
        }
    }

    fn start(&mut self) {
        self.under_way += 1;
        self.run_ends.push_back(self.decoded);
        self.requests_under_way += std::mem::take(&mut self.collected);
        let started = std::mem::replace(&mut self.collecting, Kind::Known);
        self.running = self.running.and(started).expect("only runs of one kind overlap");
    }

    fn answer(&mut self, requests: usize, bytes: usize) {
        self.under_way -= 1;
        self.answered = self.run_ends.pop_front().unwrap_or(self.decoded);
        self.requests_under_way -= requests;
        if self.running.is_query() {
            self.read_pace.learn(requests, bytes);
        }
        if self.under_way == 0 {
            self.running = Kind::Known;
        }
    }
}

#[cfg(test)]
mod tests;
