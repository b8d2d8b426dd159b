//! A client of a trial: sends pipelines and records their outcomes.

use std::cell::{Cell, RefCell};
use std::io;
use std::sync::Arc;

use rivermark_oracle::keyspace::{Command, Outcome, Request, Trial};
use rivermark_tests::Reply as Wire;
use rivermark_tests::resp::encode;
use rivermark_workload::{Connection, Nodes, Recorder};

use super::wire::{self, Names};
use crate::clients::SimulatedNodes;

/// A trial sends no more after this many writes of unknown outcome, because each multiplies the orders to search.
const UNKNOWN_WRITES_MAX: usize = 3;

/// The state that the clients of one trial share.
pub struct Context {
    pub names: Names,
    database: u8,
    trial: RefCell<Trial>,
    recorder: Arc<Recorder>,
    last_ns: Cell<u64>,
    pipelines: Cell<u64>,
}

impl Context {
    pub fn new(trial: Trial, names: Names, database: u8, recorder: Arc<Recorder>) -> Self {
        let (last_ns, pipelines) = Default::default();
        Self { names, database, trial: RefCell::new(trial), recorder, last_ns, pipelines }
    }

    pub fn trial(&self) -> Trial {
        self.trial.borrow().clone()
    }

    pub fn has_unknown_writes(&self) -> bool {
        self.unknown_writes() > 0
    }

    pub fn is_too_uncertain(&self) -> bool {
        self.unknown_writes() >= UNKNOWN_WRITES_MAX
    }

    pub fn mark_settled(&self) {
        self.trial.borrow_mut().settled_ns = Some(self.now_ns());
    }

    fn unknown_writes(&self) -> usize {
        let is_unknown = |request: &&Request| {
            request.command.is_write() && matches!(request.outcome, Outcome::Unknown(_) | Outcome::Lost(_))
        };
        self.trial.borrow().requests.iter().filter(is_unknown).count()
    }

    /// Strictly increasing. Simulated time stands still between a reply and the next request, whose order matters.
    fn now_ns(&self) -> u64 {
        self.last_ns.set(self.recorder.now_ns().max(self.last_ns.get() + 1));
        self.last_ns.get()
    }
}

pub struct Session<'a> {
    context: &'a Context,
    nodes: u64,
    home: u64,
    connection: Option<Connection>,
    /// The connection's active WATCH.
    watch: Option<u32>,
}

impl<'a> Session<'a> {
    pub fn new(context: &'a Context, nodes: u64, home: u64) -> Self {
        Self { context, nodes, home, connection: None, watch: None }
    }

    /// Sends commands in one write, and returns their outcomes, or none if nothing was sent. A transaction must be alone.
    pub async fn send(&mut self, commands: &[Command]) -> Vec<Outcome> {
        let Some(mut connection) = self.prepare(commands).await else { return Vec::new() };
        let context = self.context;
        let bytes: Vec<Vec<u8>> =
            commands.iter().map(|command| encode(&context.names.words(command))).collect();
        let (pipeline, invoked_ns) =
            (context.pipelines.replace(context.pipelines.get() + 1), context.now_ns());
        let mut broken = connection.send(&bytes.concat()).await.err();
        let mut outcomes = Vec::new();
        for command in commands {
            let reply = match &broken {
                None => connection.reply().await,
                Some(error) => Err(io::Error::from(error.kind())),
            };
            let outcome = match reply {
                Ok(reply) => context.names.outcome(command, &reply),
                Err(error) => Outcome::Lost(broken.insert(error).to_string()),
            };
            if let (Command::Watch(number, _), Outcome::Reply(_)) = (command, &outcome) {
                self.watch = Some(*number);
            }
            outcomes.push(outcome.clone());
            let request = Request {
                pipeline,
                invoked_ns,
                ended_ns: context.now_ns(),
                command: command.clone(),
                outcome,
            };
            context.trial.borrow_mut().requests.push(request);
        }
        self.connection = broken.is_none().then_some(connection);
        outcomes
    }

    /// Removes the trial's keys without recording it. Returns whether they are certainly gone.
    pub async fn delete_keys(&mut self) -> bool {
        let Some(mut connection) = self.connect().await else { return false };
        let names = &self.context.names;
        let reply = connection.command(&names.words(&Command::Del(names.keys().collect()))).await;
        matches!(reply, Ok(Wire::Integer(_)))
    }

    /// Gives the trial's keys a short time to live, without recording it. Returns whether all certainly have it.
    pub async fn expire_keys(&mut self) -> bool {
        let Some(mut connection) = self.connect().await else { return false };
        for words in self.context.names.expire_soon() {
            let Ok(Wire::Integer(_)) = connection.command(&words).await else { return false };
        }
        true
    }

    /// A connection that is ready for the commands. For a transaction, everything but EXEC has been sent on it.
    async fn prepare(&mut self, commands: &[Command]) -> Option<Connection> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let [Command::Exec { watch, actions }] = commands else { return Some(connection) };
        if self.watch.take() != *watch {
            return None;
        }
        let queued =
            actions.iter().map(|(key, action)| self.context.names.words(&Command::Stream(*key, *action)));
        let requests: Vec<Vec<u8>> =
            [wire::words(&["MULTI"])].into_iter().chain(queued).map(|words| encode(&words)).collect();
        connection.send(&requests.concat()).await.ok()?;
        for _ in &requests {
            let Ok(Wire::Simple(_)) = connection.reply().await else { return None };
        }
        Some(connection)
    }

    async fn connect(&mut self) -> Option<Connection> {
        self.watch = None;
        let mut connection = SimulatedNodes(self.nodes).connect_any(self.home).await?;
        if self.context.database != 0 {
            let selected = connection.command(&["SELECT", &self.context.database.to_string()]).await;
            let Ok(Wire::Simple(_)) = selected else { return None };
        }
        Some(connection)
    }
}
