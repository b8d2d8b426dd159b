//! One clock and one history for all clients and all checkers.
//!
//! The history is a list of [exchanges](Exchange). A checker's input says what some of them mean, and takes its replies and times
//! from them. The clock is tokio's, which is simulated in the simulation.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use parking_lot::Mutex;
use rivermark_oracle::{Event, EventKind, History, Operation};
use rivermark_resp::Reply as Wire;
use tokio::time::Instant;

use crate::exchange::{Exchange, Words};
use crate::replies::parse_reply;

pub struct Recorder {
    origin: Instant,
    is_discarding: bool,
    log: Mutex<Log>,
}

#[derive(Default)]
struct Log {
    exchanges: Vec<Exchange>,
    operations: Vec<SentOperation>,
    last_ns: u64,
    processes: u64,
    connections: u64,
    file: Option<BufWriter<File>>,
    /// The first failure to write the file, which is reported at the end.
    failure: Option<io::Error>,
}

/// What an exchange means to the checker of streams.
pub(crate) struct SentOperation {
    pub exchange: usize,
    pub process: u64,
    pub operation: Operation,
    /// If the exchange is an EXEC: the operation's position in the transaction.
    pub step: Option<usize>,
    /// `None` while the client waits.
    pub completion: Option<EventKind>,
}

impl Recorder {
    /// Also writes each exchange to a file when it ends, so that an interrupted run leaves most of its history behind.
    pub fn create(path: &Path) -> io::Result<Self> {
        let recorder = Self::in_memory();
        recorder.log.lock().file = Some(BufWriter::new(File::create(path)?));
        Ok(recorder)
    }

    /// An empty history whose clock starts now.
    pub fn in_memory() -> Self {
        Self::starting_at(Instant::now())
    }

    pub fn starting_at(origin: Instant) -> Self {
        Self { origin, is_discarding: false, log: Mutex::default() }
    }

    /// A history that stays empty, for clients that a proxy records.
    pub fn discarding() -> Self {
        Self { is_discarding: true, ..Self::in_memory() }
    }

    /// No two readings are equal, so the order of events shows even where simulated time stands still.
    pub fn now_ns(&self) -> u64 {
        let mut log = self.log.lock();
        let elapsed =
            u64::try_from(self.origin.elapsed().as_nanos()).expect("a run is shorter than centuries");
        log.last_ns = elapsed.max(log.last_ns + 1);
        log.last_ns
    }

    pub(crate) fn new_process(&self) -> u64 {
        let mut log = self.log.lock();
        log.processes += 1;
        log.processes
    }

    pub(crate) fn new_connection(&self) -> u64 {
        let mut log = self.log.lock();
        log.connections += 1;
        log.connections
    }

    /// Records commands that are about to be sent in one write.
    pub(crate) fn begin(&self, connection: u64, commands: Vec<Words>) -> Vec<Exchange> {
        let invoked_ns = self.now_ns();
        let mut log = self.log.lock();
        let open = |(number, command)| Exchange {
            number,
            connection,
            command,
            invoked_ns,
            ended_ns: u64::MAX,
            reply: Err("still waiting".to_owned()),
        };
        let exchanges: Vec<_> = (log.exchanges.len()..).zip(commands).map(open).collect();
        if !self.is_discarding {
            log.exchanges.extend_from_slice(&exchanges);
        }
        exchanges
    }

    pub(crate) fn end(&self, exchange: &mut Exchange, reply: Result<Wire, String>) {
        exchange.ended_ns = self.now_ns();
        exchange.reply = reply;
        if self.is_discarding {
            return;
        }
        let mut log = self.log.lock();
        log.exchanges[exchange.number].clone_from(exchange);
        if let Some(file) = &mut log.file
            && let Err(error) = writeln!(file, "{exchange}")
        {
            log.failure.get_or_insert(error);
        }
    }

    pub(crate) fn add_operation(&self, sent: SentOperation) {
        if !self.is_discarding {
            self.log.lock().operations.push(sent);
        }
    }

    /// Parses the reply to an operation, for its client and for the checker.
    pub(crate) fn complete_operation(
        &self,
        operation: &Operation,
        step: Option<usize>,
        exchange: &Exchange,
    ) -> EventKind {
        let completion = completion(operation, step, exchange);
        let mut log = self.log.lock();
        let is_own = |sent: &&mut SentOperation| sent.exchange == exchange.number && sent.step == step;
        if let Some(sent) = log.operations.iter_mut().rfind(is_own) {
            sent.completion = Some(completion.clone());
        }
        completion
    }

    /// Gives access to the exchanges so far, each at the position of its number.
    pub fn read<T>(&self, read: impl FnOnce(&[Exchange]) -> T) -> T {
        read(&self.log.lock().exchanges)
    }

    /// The input of the checker of streams.
    pub fn operations(&self) -> History {
        let log = self.log.lock();
        let mut events = Vec::new();
        for sent in &log.operations {
            let exchange = &log.exchanges[sent.exchange];
            let event = |time_ns, kind| Event { time_ns, process: sent.process, kind };
            events.push(event(exchange.invoked_ns, EventKind::Invoke { operation: sent.operation.clone() }));
            if sent.step.is_some() {
                events.push(event(
                    exchange.invoked_ns,
                    EventKind::Joined { transaction: sent.exchange as u64 },
                ));
            }
            if let Some(completion) = &sent.completion {
                events.push(event(exchange.ended_ns, completion.clone()));
            }
        }
        events.sort_by_key(|event| event.time_ns);
        History { events }
    }

    /// Completes the file.
    ///
    /// # Errors
    /// If the file could not be written.
    pub fn flush(&self) -> io::Result<()> {
        let mut log = self.log.lock();
        if let Some(file) = &mut log.file {
            file.flush()?;
        }
        log.failure.take().map_or(Ok(()), Err)
    }
}

/// The event that ends an operation.
fn completion(operation: &Operation, step: Option<usize>, exchange: &Exchange) -> EventKind {
    if let Some(error) = exchange.refusal() {
        return EventKind::Fail { error: error.to_owned() };
    }
    let wire = match &exchange.reply {
        Ok(Wire::Error(reason)) | Err(reason) => return EventKind::Unknown { reason: reason.clone() },
        Ok(wire) => wire,
    };
    let own = match step {
        Some(step) => wire.items().get(step),
        None => Some(wire),
    };
    match own.and_then(|own| parse_reply(operation, own)) {
        Some(reply) => EventKind::Ok { reply },
        None => EventKind::Unknown { reason: format!("unexpected reply: {wire:?}") },
    }
}
