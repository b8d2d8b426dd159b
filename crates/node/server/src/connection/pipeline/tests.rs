use std::collections::VecDeque;

use rivermark_cluster::settings::PipelineOrder;
use rivermark_protocol::commands::resolve;
use rivermark_protocol::{Parsed, Request};
use rivermark_types::{DatabaseIndex, ShardId};

use super::*;

/// Simulates a connection from a script, and logs the actions that the pipeline returns.
///
/// In scripts and logs, requests are letters: `k` has a known reply, `w` is XADD, `t` XADD with ACKED, `c` XACK, `j` XADD to its stream, `d`
/// DEL, `r` reads, `n` is XADD under a newer slot map, and `a` is a task that runs alone. Capitals go to another shard.
struct ScriptedConnection {
    pipeline: Pipeline,
    input: VecDeque<char>,
    run: String,
    held: Option<char>,
    in_flight: VecDeque<String>,
    unsent: usize,
    reply_bytes: usize,
    /// The requests that a pause holds back.
    paused: &'static str,
    order: PipelineOrder,
    has_room: bool,
    takes_replies: bool,
    log: Vec<String>,
}

fn kind(request: char, order: PipelineOrder) -> Kind {
    let shard = ShardId::new(if request.is_uppercase() { 2 } else { 1 });
    let slot_map = u64::from(request.eq_ignore_ascii_case(&'n'));
    let write = |line: &str| {
        let request = Request::from_arguments(line.split(' ').map(str::as_bytes));
        let parsed = resolve(&request).and_then(|spec| spec.parse(&request, DatabaseIndex::default()));
        let Ok(Parsed::Command(command)) = parsed else { panic!("no command: {line}") };
        Kind::Propose(OrderScope::of_write(shard, &command, order).under(slot_map))
    };
    match request.to_ascii_lowercase() {
        'k' => Kind::Known,
        'w' | 'n' => write("XADD s * f v"),
        'c' => write("XACK jobs g 1"),
        'j' => write("XADD jobs * f v"),
        't' => write("XADD s ACKED MAXLEN 1 * f v"),
        'd' => write("DEL s"),
        'r' => Kind::Query(OrderScope::of_read([shard].into_iter(), order)),
        'a' => Kind::Exclusive,
        _ => panic!("no request: {request}"),
    }
}

/// The log of a script whose every request is answered with so many bytes: `ww?` when two writes go to the shards, `a!` when
/// a task begins, `kk` when known replies are ready, `>2` when two replies are written, and `close`.
fn play(script: &str, reply_bytes: usize) -> String {
    let mut connection = ScriptedConnection {
        pipeline: Pipeline::new(false),
        input: VecDeque::new(),
        run: String::new(),
        held: None,
        in_flight: VecDeque::new(),
        unsent: 0,
        reply_bytes,
        paused: "",
        order: PipelineOrder::Default,
        has_room: true,
        takes_replies: true,
        log: Vec::new(),
    };
    for word in script.split_whitespace() {
        connection.handle(word);
        if !connection.run_until_wait() {
            break;
        }
    }
    connection.log.join(" ")
}

impl ScriptedConnection {
    fn handle(&mut self, word: &str) {
        let event = match word {
            "answered" => {
                let run = self.in_flight.pop_front().expect("something is in flight");
                return self.answer(&run);
            }
            "strict" => return self.order = PipelineOrder::Strict,
            "pause" => return self.paused = "kwra",
            "pause-writes" => return self.paused = "w",
            "no-room" => return self.has_room = false,
            "takes-nothing" => return self.takes_replies = false,
            "unpause" => Event::GateOpened,
            "room" => Event::GateOpened,
            "takes-replies" => Event::SocketWritable,
            "left" => Event::InputClosed,
            "stop" => Event::End(CloseMode::Drain),
            "malformed" => Event::End(CloseMode::Linger),
            "kill" => Event::End(CloseMode::Now),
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
    fn run_until_wait(&mut self) -> bool {
        loop {
            match self.pipeline.next(self.unsent, self.unsent == 0) {
                Action::Decode => match self.input.pop_front() {
                    Some(request) => self.place(request),
                    None => self.pipeline.observe(Event::NeedsInput),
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
                Action::Start if !self.has_room => self.pipeline.observe(Event::Backpressure),
                Action::Start => {
                    self.pipeline.observe(Event::Started);
                    self.log.push(format!("{}?", self.run));
                    self.in_flight.push_back(std::mem::take(&mut self.run));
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
        match (self.pipeline.admit(kind(request, self.order), is_paused), request) {
            (false, _) => self.held = Some(request),
            (true, 'a') => {
                self.log.push("a!".to_owned());
                self.in_flight.push_back("a".to_owned());
            }
            (true, _) => self.run.push(request),
        }
    }

    fn answer(&mut self, run: &str) {
        let requests = run.len();
        let bytes = run.len() * self.reply_bytes;
        self.unsent += bytes;
        self.pipeline.observe(Event::Answered { requests, bytes });
    }
}

#[test]
fn few_large_requests_are_in_flight_at_a_time() {
    let mut pipeline = Pipeline::new(true);
    for (bytes, next) in [(CONNECTION_BYTES_IN_FLIGHT_MAX - 1, Action::Decode), (1, Action::Wait)] {
        pipeline.observe(Event::Decoded(bytes));
        assert!(pipeline.admit(kind('w', PipelineOrder::Default), false));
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
fn a_client_that_does_not_read_replies_is_throttled() {
    let script = "takes-nothing k k takes-replies";
    assert_eq!(play(script, 1), "k k >2");
    assert_eq!(play(script, CONNECTION_OUTPUT_BYTES_MAX), "k >1 k >1");
}

#[test]
fn a_client_that_wants_no_replies_is_served_without_writing() {
    assert_eq!(play("kw r answered answered left", 0), "kw? r? close");
}

#[test]
fn large_answers_are_fetched_one_by_one() {
    let reads = "r".repeat(18);
    let log = play(&format!("{reads} answered answered answered"), CONNECTION_OUTPUT_BYTES_MAX);
    assert_eq!(log, format!("{}? >16 r? >1 r? >1", "r".repeat(16)));
}

#[test]
fn the_socket_is_read_only_while_input_is_wanted() {
    let mut pipeline = Pipeline::new(false);
    assert!(pipeline.wants_input(0, 0) && pipeline.wants_input(CONNECTION_INPUT_BYTES_MAX, 0));
    assert!(!pipeline.wants_input(CONNECTION_INPUT_BYTES_MAX, CONNECTION_OUTPUT_BYTES_MAX));
    pipeline.observe(Event::Input);
    assert!(pipeline.wants_input(0, 0) && !pipeline.wants_input(CONNECTION_INPUT_BYTES_MAX, 0));
    pipeline.observe(Event::End(CloseMode::Drain));
    assert!(!pipeline.wants_input(0, 0));
}

#[test]
fn requests_for_different_shards_overlap_only_if_their_order_does_not_matter() {
    for (script, expected) in [
        ("wW W", "wW? W?"),
        ("cC c", "cC? c?"),
        ("rR r answered", "rR? r? >2"),
        // One shard keeps the order by itself.
        ("cwd dw", "cwd? dw?"),
        // But an XACK depends on whether an XADD before it is refused.
        ("w c answered", "w? c? >1"),
        ("wcdwc dw answered", "wcdwc? dw? >5"),
        // A run holds its XACKs back, so it takes any number of pairs. The next one collects meanwhile.
        ("wCwCWc wC wC answered", "wCwCWc? wCwC? >6"),
        // No XADD overtakes an XACK of its own stream.
        ("Wjc", "Wjc?"),
        ("Wcj answered", "Wc? j? >2"),
        ("w C answered", "w? C? >1"),
        ("C w answered", "C? w? >1"),
        ("wD answered", "w? D? >1"),
        ("dW answered", "d? W? >1"),
        ("wW d answered", "wW? d? >2"),
        ("Ct answered", "C? t? >1"),
        ("strict wwW answered", "ww? W? >2"),
        ("strict wc w cC answered answered answered", "wc? wc? >2 C? >2 >1"),
        ("strict rrR answered", "rr? R? >2"),
    ] {
        assert_eq!(play(script, 1), expected, "{script}");
    }
}

#[test]
fn requests_under_a_newer_slot_map_wait_for_all_earlier_ones() {
    for (script, expected) in
        [("wN", "w?"), ("w n", "w?"), ("w W N answered", "w? W? >1"), ("w nN answered n", "w? nN? >1 n?")]
    {
        assert_eq!(play(script, 1), expected, "{script}");
    }
}

#[test]
fn a_failure_concerns_the_requests_that_were_received_before_it() {
    let mut pipeline = Pipeline::new(true);
    pipeline.observe(Event::Decoded(10));
    pipeline.observe(Event::WriteFailed { unread: 15 });
    // The second request had begun to arrive, and the third had not.
    for is_behind in [true, true, false] {
        pipeline.observe(Event::Decoded(10));
        assert_eq!((pipeline.is_behind_failure(), pipeline.close_mode()), (is_behind, CloseMode::No));
    }
    pipeline.observe(Event::WriteFailed { unread: CONNECTION_INPUT_BYTES_MAX - 1 });
    assert_eq!(pipeline.close_mode(), CloseMode::No);
    pipeline.observe(Event::WriteFailed { unread: CONNECTION_INPUT_BYTES_MAX });
    assert_eq!(pipeline.close_mode(), CloseMode::Linger);
}
