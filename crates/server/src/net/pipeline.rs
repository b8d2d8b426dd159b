//! Decides what a client's connection does next.
//!
//! A connection collects requests into a run, has runs under way at the shards, and holds replies that the client has not
//! taken. The pipeline knows only how many there are and of which kind. `connection` tells it what happens and carries out
//! what it decides, so that the decisions can be tested without sockets, clocks and tasks.
//!
//! Invariants:
//! - Replies leave in the order of the requests, one for each.
//! - Several runs of one kind (writes, or reads) may be under way together. A run of the other kind starts when all
//!   requests before it are answered, and so does every request that needs the connection to itself (blocking reads, EXEC,
//!   …). Thus a client reads its own writes, and a read does not see a write that was sent after it.
//! - The requests under way, the replies that the client has not taken, and the input that waits behind them are bounded.
//!   Beyond the bounds the socket is not read, and TCP holds the client back.

use std::collections::VecDeque;

use rivermark_types::limits::{
    CONNECTION_BYTES_IN_FLIGHT_MAX, CONNECTION_INPUT_BYTES_MAX, CONNECTION_OUTPUT_BYTES_MAX,
    CONNECTION_REQUESTS_IN_FLIGHT_MAX,
};

use super::read_pace::ReadPace;

/// What it takes to answer a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The reply is known.
    Known,
    /// A shard must apply a command.
    Propose,
    /// A shard must answer a query.
    Query,
    /// A task must run, and nothing may run beside it.
    Alone,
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
            Event::Decoded(bytes) => self.decoded += bytes as u64,
            Event::Starved => self.is_starved = true,
            // Its last requests may have arrived together with the end.
            Event::Left => (self.has_left, self.is_starved) = (true, false),
            Event::Started => self.start(),
            Event::NoRoom => self.gate = Gate::NoRoom,
            Event::GateOpened => self.gate = Gate::Open,
            Event::Answered { requests, bytes } => self.answer(requests, bytes),
            Event::Postponed => self.read_pace = ReadPace::default(),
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
            if kind != Kind::Known {
                self.collecting = kind;
            }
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
        if self.collected > 0 && self.gate != Gate::NoRoom {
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
        if [self.running, self.collecting].contains(&Kind::Query) {
            self.read_pace.requests_at_once()
        } else {
            CONNECTION_REQUESTS_IN_FLIGHT_MAX
        }
    }

    /// Whether a request may join those that were collected while the others are under way.
    fn fits(&self, kind: Kind) -> bool {
        let goes_with = |other: Kind| other == Kind::Known || other == kind;
        match kind {
            Kind::Known => true,
            Kind::Propose | Kind::Query => goes_with(self.collecting) && goes_with(self.running),
            Kind::Alone => self.collected == 0 && self.under_way == 0,
        }
    }

    fn start(&mut self) {
        self.under_way += 1;
        self.run_ends.push_back(self.decoded);
        self.requests_under_way += std::mem::take(&mut self.collected);
        if self.collecting != Kind::Known {
            self.running = std::mem::replace(&mut self.collecting, Kind::Known);
        }
    }

    fn answer(&mut self, requests: usize, bytes: usize) {
        self.under_way -= 1;
        self.answered = self.run_ends.pop_front().unwrap_or(self.decoded);
        self.requests_under_way -= requests;
        if self.running == Kind::Query {
            self.read_pace.learn(requests, bytes);
        }
        if self.under_way == 0 {
            self.running = Kind::Known;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Plays a connection from a script, and logs what the pipeline makes it do.
    ///
    /// In scripts and logs, requests are letters: `k` has a known reply, `w` writes, `r` reads, `a` is a task that runs alone.
    struct Played {
        pipeline: Pipeline,
        input: VecDeque<char>,
        run: String,
        held: Option<char>,
        under_way: VecDeque<String>,
        unsent: usize,
        reply_bytes: usize,
        /// The requests that a pause holds back.
        paused: &'static str,
        has_room: bool,
        takes_replies: bool,
        log: Vec<String>,
    }

    fn kind(request: char) -> Kind {
        match request {
            'k' => Kind::Known,
            'w' => Kind::Propose,
            'r' => Kind::Query,
            'a' => Kind::Alone,
            _ => panic!("no request: {request}"),
        }
    }

    /// The log of a script whose every request is answered with so many bytes: `ww?` when two writes go to the shards, `a!` when
    /// a task begins, `kk` when known replies are ready, `>2` when two replies are written, and `close`.
    fn play(script: &str, reply_bytes: usize) -> String {
        let mut played = Played {
            pipeline: Pipeline::new(false),
            input: VecDeque::new(),
            run: String::new(),
            held: None,
            under_way: VecDeque::new(),
            unsent: 0,
            reply_bytes,
            paused: "",
            has_room: true,
            takes_replies: true,
            log: Vec::new(),
        };
        for word in script.split_whitespace() {
            played.happen(word);
            if !played.go_on() {
                break;
            }
        }
        played.log.join(" ")
    }

    impl Played {
        fn happen(&mut self, word: &str) {
            let event = match word {
                "answered" => {
                    let run = self.under_way.pop_front().expect("something is under way");
                    return self.answer(&run);
                }
                "pause" => return self.paused = "kwra",
                "pause-writes" => return self.paused = "w",
                "no-room" => return self.has_room = false,
                "takes-nothing" => return self.takes_replies = false,
                "unpause" => Event::GateOpened,
                "room" => Event::GateOpened,
                "takes-replies" => Event::SocketWritable,
                "left" => Event::Left,
                "stop" => Event::End(Ending::Drain),
                "malformed" => Event::End(Ending::Linger),
                "kill" => Event::End(Ending::Now),
                requests => {
                    self.input.extend(requests.chars());
                    Event::Input
                }
            };
            match word {
                "unpause" => self.paused = "",
                "room" => self.has_room = true,
                "takes-replies" => self.takes_replies = true,
                _ => {}
            }
            self.pipeline.observe(event);
        }

        /// Carries out what the pipeline decides until it waits. False if the connection is closed.
        fn go_on(&mut self) -> bool {
            loop {
                match self.pipeline.next(self.unsent, self.unsent == 0) {
                    Action::Decode => match self.input.pop_front() {
                        Some(request) => self.place(request),
                        None => self.pipeline.observe(Event::Starved),
                    },
                    Action::Retry => {
                        let held = self.held.take().expect("a request is held back");
                        self.place(held);
                    }
                    Action::Answer => {
                        self.pipeline.observe(Event::Started);
                        let run = std::mem::take(&mut self.run);
                        self.answer(&run);
                        self.log.push(run);
                    }
                    Action::Start if !self.has_room => self.pipeline.observe(Event::NoRoom),
                    Action::Start => {
                        self.pipeline.observe(Event::Started);
                        self.log.push(format!("{}?", self.run));
                        self.under_way.push_back(std::mem::take(&mut self.run));
                    }
                    Action::Write if !self.takes_replies => self.pipeline.observe(Event::SocketFull),
                    Action::Write => {
                        self.log.push(format!(">{}", self.unsent / self.reply_bytes));
                        self.unsent = 0;
                    }
                    Action::Wait => return true,
                    Action::Close => {
                        self.log.push("close".to_owned());
                        return false;
                    }
                }
            }
        }

        fn place(&mut self, request: char) {
            let is_paused = self.paused.contains(request);
            match (self.pipeline.admit(kind(request), is_paused), request) {
                (false, _) => self.held = Some(request),
                (true, 'a') => {
                    self.log.push("a!".to_owned());
                    self.under_way.push_back("a".to_owned());
                }
                (true, _) => self.run.push(request),
            }
        }

        fn answer(&mut self, run: &str) {
            let (requests, bytes) = (run.len(), run.len() * self.reply_bytes);
            self.unsent += bytes;
            self.pipeline.observe(Event::Answered { requests, bytes });
        }
    }

    #[test]
    fn large_requests_are_under_way_a_few_at_a_time() {
        let mut pipeline = Pipeline::new(true);
        for (bytes, next) in [(CONNECTION_BYTES_IN_FLIGHT_MAX - 1, Action::Decode), (1, Action::Wait)] {
            pipeline.observe(Event::Decoded(bytes));
            assert!(pipeline.admit(Kind::Propose, false));
            pipeline.observe(Event::Started);
            assert_eq!(pipeline.next(0, true), next);
        }
        pipeline.observe(Event::Answered { requests: 1, bytes: 5 });
        assert_eq!(pipeline.next(0, true), Action::Decode);
    }

    #[test]
    fn every_decision_keeps_the_order_of_the_requests() {
        for (script, expected) in [
            ("kk", "kk >2"),
            // Writes overtake nothing, and neither do reads.
            ("ww w answered answered", "ww? w? >2 >1"),
            ("wwr answered answered", "ww? r? >2 >1"),
            ("rrw r answered answered answered", "rr? w? >2 r? >1 >1"),
            // A reply that is known waits for those before it.
            ("w k answered answered", "w? k? >1 >1"),
            // A task runs alone.
            ("wa w answered answered answered", "w? a! >1 w? >1 >1"),
            ("a kw answered answered", "a! kw? >1 >2"),
            // CLIENT PAUSE holds back what follows, but not what came before.
            ("pause kk unpause", "kk >2"),
            ("w pause kk answered unpause", "w? >1 kk >2"),
            ("pause-writes rwr answered unpause answered answered", "r? >1 w? r? >1 >1"),
            ("no-room ww r room answered answered", "ww? r? >2 >1"),
        ] {
            assert_eq!(play(script, 1), expected, "{script}");
        }
    }

    #[test]
    fn a_connection_ends_when_its_client_has_the_last_reply() {
        for (script, expected) in [
            ("left", "close"),
            ("w left answered", "w? >1 close"),
            ("stop", "close"),
            ("wr stop answered answered", "w? r? >1 >1 close"),
            ("ww stop k answered", "ww? >2 close"),
            ("a stop answered", "a! >1 close"),
            ("w malformed answered", "w? >1 close"),
            ("takes-nothing k stop takes-replies", "k >1 close"),
            // A client that is killed gets nothing more.
            ("ww kill answered", "ww? close"),
            ("takes-nothing k kill", "k close"),
        ] {
            assert_eq!(play(script, 1), expected, "{script}");
        }
    }

    #[test]
    fn a_client_that_leaves_replies_untaken_is_not_served_further() {
        let script = "takes-nothing k k takes-replies";
        assert_eq!(play(script, 1), "k k >2");
        assert_eq!(play(script, CONNECTION_OUTPUT_BYTES_MAX), "k >1 k >1");
    }

    #[test]
    fn a_client_that_wants_no_replies_is_served_without_writing() {
        assert_eq!(play("kw r answered answered left", 0), "kw? r? close");
    }

    #[test]
    fn large_answers_are_asked_for_one_by_one() {
        let reads = "r".repeat(18);
        let log = play(&format!("{reads} answered answered answered"), CONNECTION_OUTPUT_BYTES_MAX);
        assert_eq!(log, format!("{}? >16 r? >1 r? >1", "r".repeat(16)));
    }

    #[test]
    fn the_socket_is_read_while_there_is_use_for_its_bytes() {
        let mut pipeline = Pipeline::new(false);
        assert!(pipeline.wants_input(0, 0) && pipeline.wants_input(CONNECTION_INPUT_BYTES_MAX, 0));
        assert!(!pipeline.wants_input(CONNECTION_INPUT_BYTES_MAX, CONNECTION_OUTPUT_BYTES_MAX));
        pipeline.observe(Event::Input);
        assert!(pipeline.wants_input(0, 0) && !pipeline.wants_input(CONNECTION_INPUT_BYTES_MAX, 0));
        pipeline.observe(Event::End(Ending::Drain));
        assert!(!pipeline.wants_input(0, 0));
    }
}
