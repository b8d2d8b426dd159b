//! A client of a trial: sends pipelines and records their outcomes.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use rivermark_checkers::keyspace::{Command, Outcome, Request, Trial};
use rivermark_tests::Reply as Wire;
use rivermark_workload::{Recorder, Session, words};

use crate::clients::SimulatedNodes;
use crate::trials::wire::Names;

/// A trial sends no more after this many writes of unknown outcome, because each multiplies the orders to search.
const UNKNOWN_WRITES_MAX: usize = 3;

/// The state that the clients of one trial share.
pub struct Context {
    pub names: Names,
    database: u8,
    trial: RefCell<Trial>,
    recorder: Arc<Recorder>,
}

impl Context {
    pub fn new(trial: Trial, names: Names, database: u8, recorder: Arc<Recorder>) -> Self {
        Self { names, database, trial: RefCell::new(trial), recorder }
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
        self.trial.borrow_mut().settled_ns = Some(self.recorder.now_ns());
    }

    fn unknown_writes(&self) -> usize {
        let is_unknown = |request: &&Request| {
            request.command.is_write() && matches!(request.outcome, Outcome::Unknown(_) | Outcome::Lost(_))
        };
        self.trial.borrow().requests.iter().filter(is_unknown).count()
    }
}

pub struct TrialClient<'a> {
    context: &'a Context,
    session: Session,
    /// The connection's active WATCH.
    watch: Option<u32>,
}

impl<'a> TrialClient<'a> {
    pub fn new(context: &'a Context, nodes: u64, home: u64) -> Self {
        Self {
            context,
            session: Session::new(&context.recorder, Rc::new(SimulatedNodes(nodes)), home),
            watch: None,
        }
    }

    /// Sends commands in one write, and returns their outcomes, or none if nothing was sent. A transaction must be alone.
    pub async fn send(&mut self, commands: &[Command]) -> Vec<Outcome> {
        if !self.prepare(commands).await {
            self.session.close();
            return Vec::new();
        }
        let context = self.context;
        let exchanges = self
            .session
            .pipeline(commands.iter().map(|command| context.names.words(command)).collect())
            .await;
        let mut outcomes = Vec::new();
        for (command, exchange) in commands.iter().zip(&exchanges) {
            let outcome = match &exchange.reply {
                Ok(reply) => context.names.outcome(command, reply),
                Err(reason) => Outcome::Lost(reason.clone()),
            };
            if let (Command::Watch(number, _), Outcome::Reply(_)) = (command, &outcome) {
                self.watch = Some(*number);
            }
            outcomes.push(outcome.clone());
            context.trial.borrow_mut().requests.push(Request {
                pipeline: exchanges[0].number as u64,
                invoked_ns: exchange.invoked_ns,
                ended_ns: exchange.ended_ns,
                command: command.clone(),
                outcome,
            });
        }
        outcomes
    }

    /// Removes the trial's keys, outside the trial. Returns whether they are certainly gone.
    pub async fn delete_keys(&mut self) -> bool {
        if !self.reconnect().await {
            return false;
        }
        let names = &self.context.names;
        let reply = self.session.call(&names.words(&Command::Del(names.keys().collect()))).await.reply;
        matches!(reply, Ok(Wire::Integer(_)))
    }

    /// Gives the trial's keys a short time to live, outside the trial. Returns whether all certainly have it.
    pub async fn expire_keys(&mut self) -> bool {
        if !self.reconnect().await {
            return false;
        }
        for words in self.context.names.expire_soon() {
            let Ok(Wire::Integer(_)) = self.session.call(&words).await.reply else { return false };
        }
        true
    }

    /// Returns whether the connection is ready for the commands. For a transaction, it sends everything but EXEC.
    async fn prepare(&mut self, commands: &[Command]) -> bool {
        if !self.session.is_connected() && !self.reconnect().await {
            return false;
        }
        let [Command::Exec { watch, actions }] = commands else { return true };
        if self.watch.take() != *watch {
            return false;
        }
        let queued =
            actions.iter().map(|(key, action)| self.context.names.words(&Command::Stream(*key, *action)));
        let exchanges = self.session.pipeline([words(&["MULTI"])].into_iter().chain(queued).collect()).await;
        exchanges.iter().all(|exchange| matches!(exchange.reply, Ok(Wire::Simple(_))))
    }

    async fn reconnect(&mut self) -> bool {
        self.watch = None;
        self.session.close();
        if self.session.connect().await && self.context.database != 0 {
            let selected = self.session.call(&["SELECT", &self.context.database.to_string()]).await;
            if selected.success().is_none() {
                self.session.close();
            }
        }
        self.session.is_connected()
    }
}
