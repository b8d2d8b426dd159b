//! A client that tells the failures that faults cause from the replies that Redis would give too.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rivermark_checkers::values::Reply;
use rivermark_resp::Reply as Wire;
use rivermark_workload::replies::is_refusal;
use rivermark_workload::{Exchange, Session, to_words};
use tokio::time::sleep;

/// The codes of errors that no fault explains.
const ANSWERS: &[&str] = &["ERR", "WRONGTYPE", "EXECABORT", "BUSYKEY", "NOSCRIPT", "CROSSSLOT"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Or not sent at all.
    Refused,
    Unknown,
}

pub type Outcome = Result<Wire, Failure>;

pub struct Caller {
    pub session: Session,
    /// When the latest commands were sent.
    pub invoked_ns: u64,
    /// When the last of them ended.
    pub ended_ns: u64,
    pub random: StdRng,
}

impl Caller {
    pub fn new(session: Session, random: StdRng) -> Self {
        Self { session, invoked_ns: 0, ended_ns: 0, random }
    }

    pub async fn pause(&mut self, ms_max: u64) {
        sleep(Duration::from_millis(self.random.random_range(1..=ms_max))).await;
    }

    pub async fn call<A: AsRef<[u8]>>(&mut self, words: &[A]) -> Outcome {
        self.pipeline(&[words]).await.pop().unwrap_or(Err(Failure::Unknown))
    }

    /// Returns one outcome for each command.
    pub async fn pipeline<A: AsRef<[u8]>>(&mut self, commands: &[&[A]]) -> Vec<Outcome> {
        if !self.session.connect().await {
            return vec![Err(Failure::Refused); commands.len()];
        }
        let mut outcomes = Vec::new();
        for exchange in self.session.pipeline(commands.iter().map(|words| to_words(words)).collect()).await {
            outcomes.push(self.finish(exchange));
        }
        outcomes
    }

    /// Closes the connection if the outcome is unknown.
    pub fn finish(&mut self, exchange: Exchange) -> Outcome {
        self.invoked_ns = exchange.invoked_ns;
        self.ended_ns = exchange.ended_ns;
        let outcome = match exchange.reply {
            Ok(reply) => failure(&reply).map_or(Ok(reply), Err),
            Err(_) => Err(Failure::Unknown),
        };
        if outcome == Err(Failure::Unknown) {
            self.session.close();
        }
        outcome
    }

    /// Returns the reply to EXEC.
    pub async fn transact<A: AsRef<[u8]>>(&mut self, commands: &[&[A]]) -> Outcome {
        // The commands must not follow a MULTI that has failed, or they would run one by one.
        let is_queued =
            self.call(&["MULTI"]).await.is_ok() && self.pipeline(commands).await.iter().all(Result::is_ok);
        if !is_queued {
            self.session.close();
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
