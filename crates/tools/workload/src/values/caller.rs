//! A client that tells the failures that faults cause from the replies that Redis would give too.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rivermark_oracle::values::Reply;
use rivermark_resp::{Reply as Wire, encode};
use tokio::time::sleep;

use crate::commands::is_refusal;
use crate::connection::{Connection, Nodes};

/// The codes of errors that no fault explains.
const ANSWERS: &[&str] = &["ERR", "WRONGTYPE", "EXECABORT", "BUSYKEY", "NOSCRIPT", "CROSSSLOT"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Or not sent at all.
    Refused,
    Unknown,
}

pub type Outcome = Result<Wire, Failure>;

pub struct Caller<'a> {
    nodes: &'a dyn Nodes,
    home: u64,
    connection: Option<Connection>,
    /// How often it has connected.
    pub connections: u64,
    pub random: StdRng,
}

impl<'a> Caller<'a> {
    pub fn new(nodes: &'a dyn Nodes, home: u64, random: StdRng) -> Self {
        Self { nodes, home, connection: None, connections: 0, random }
    }

    pub async fn pause(&mut self, ms_max: u64) {
        sleep(Duration::from_millis(self.random.random_range(1..=ms_max))).await;
    }

    /// Returns whether it has a connection.
    pub async fn connect(&mut self) -> bool {
        if self.connection.is_none() {
            self.connection = self.nodes.connect_any(self.home).await;
            self.connections += 1;
        }
        self.connection.is_some()
    }

    pub async fn call<A: AsRef<[u8]>>(&mut self, words: &[A]) -> Outcome {
        self.pipeline(&[words]).await.pop().unwrap_or(Err(Failure::Unknown))
    }

    /// Returns one outcome for each command.
    pub async fn pipeline<A: AsRef<[u8]>>(&mut self, commands: &[&[A]]) -> Vec<Outcome> {
        self.connect().await;
        let Some(connection) = &mut self.connection else {
            return vec![Err(Failure::Refused); commands.len()];
        };
        let mut outcomes = Vec::new();
        if connection.send(&commands.iter().flat_map(|words| encode(words)).collect::<Vec<_>>()).await.is_ok()
        {
            while outcomes.len() < commands.len()
                && let Ok(reply) = connection.reply().await
            {
                outcomes.push(failure(&reply).map_or(Ok(reply), Err));
            }
        }
        outcomes.resize(commands.len(), Err(Failure::Unknown));
        if outcomes.contains(&Err(Failure::Unknown)) {
            self.connection = None;
        }
        outcomes
    }

    /// Returns the reply to EXEC.
    pub async fn transact<A: AsRef<[u8]>>(&mut self, commands: &[&[A]]) -> Outcome {
        // The commands must not follow a MULTI that has failed, or they would run one by one.
        let is_queued =
            self.call(&["MULTI"]).await.is_ok() && self.pipeline(commands).await.iter().all(Result::is_ok);
        if !is_queued {
            self.connection = None;
            return Err(Failure::Refused);
        }
        let reply = self.call(&["EXEC"]).await?;
        if reply.items().iter().any(|item| failure(item).is_some()) {
            Err(Failure::Unknown)
        } else {
            Ok(reply)
        }
    }
}

fn failure(reply: &Wire) -> Option<Failure> {
    let Wire::Error(error) = reply else { return None };
    if ANSWERS.contains(&code(error)) && !is_internal(error) {
        return None;
    }
    Some(if is_refusal(error) { Failure::Refused } else { Failure::Unknown })
}

fn is_internal(error: &str) -> bool {
    code(error) == "ERR" && !is_refusal(error)
}

fn code(error: &str) -> &str {
    error.split(' ').next().unwrap_or_default()
}

/// A reply of RESP2 as the oracle has it.
pub fn reply(wire: &Wire) -> Reply {
    match wire {
        Wire::Integer(number) => Reply::Integer(*number),
        Wire::Error(error) => Reply::Error(code(error).to_owned()),
        Wire::Array(items) => Reply::Array(items.iter().map(reply).collect()),
        _ => wire.text().map_or(Reply::Nil, Reply::Text),
    }
}
