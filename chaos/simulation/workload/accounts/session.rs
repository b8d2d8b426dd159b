//! A connection whose transactions have no unknown outcome.
//!
//! Each one watches a guard stream, and adds its number to it. After a lost reply, a write to the guard keeps the transaction
//! from running later, and the guard then shows whether it has run.

use std::time::Duration;

use anyhow::{Result, bail};
use rivermark_resp::Reply as Wire;
use rivermark_workload::commands::FIELD;
use rivermark_workload::replies::{entries, is_refusal};
use rivermark_workload::{RECONNECT_PAUSE, Session, Words, words};
use tokio::time::{Instant, sleep};

const RETRY_TIMEOUT: Duration = Duration::from_secs(120);

pub fn text(words: &[Vec<u8>]) -> String {
    words.iter().map(|word| str::from_utf8(word).unwrap_or("…")).collect::<Vec<_>>().join(" ")
}

pub enum Executed {
    /// With one reply for each command.
    Yes(Vec<Wire>),
    WithoutReply,
    /// EXEC has replied `FULL`.
    Full,
    No,
}

pub struct GuardedSession {
    session: Session,
    /// When the latest reply arrived.
    pub replied_ns: u64,
    transactions: u64,
}

impl GuardedSession {
    pub fn new(session: Session) -> Self {
        Self { session, replied_ns: 0, transactions: 0 }
    }

    pub async fn send(&mut self, command: &Words) -> Option<Wire> {
        self.pipeline(std::slice::from_ref(command)).await?.pop()
    }

    /// Sends a command that is safe to repeat, until it succeeds or gets one of the `accepted` errors.
    pub async fn repeat(&mut self, command: &Words, accepted: &[&str]) -> Result<Wire> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        while Instant::now() < deadline {
            match self.send(command).await {
                Some(Wire::Error(error)) if !accepted.iter().any(|code| error.starts_with(code)) => {
                    check_error(command, &error)?
                }
                Some(reply) => return Ok(reply),
                None => {}
            }
            self.move_on().await;
        }
        bail!("{}: no reply within {RETRY_TIMEOUT:?}", text(command))
    }

    /// Repeats a transaction that only reads, until it succeeds.
    pub async fn read(&mut self, commands: &[Words]) -> Result<Vec<Wire>> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        while Instant::now() < deadline {
            if let Some(Wire::Array(replies)) = self.exec(&[&[words(&["MULTI"])], commands].concat()).await? {
                return Ok(replies);
            }
            self.move_on().await;
        }
        bail!("a transaction got no reply within {RETRY_TIMEOUT:?}")
    }

    /// The guard must have the hash tag of the commands' keys.
    pub async fn execute(&mut self, guard: &str, commands: &[Words]) -> Result<Executed> {
        let opened = self.pipeline(&[words(&["WATCH", guard]), words(&["MULTI"])]).await;
        if opened.is_none_or(|replies| replies.iter().any(Wire::is_error)) {
            self.move_on().await;
            return Ok(Executed::No);
        }
        self.transactions += 1;
        let number = self.transactions.to_string();
        let mark = words(&["XADD", guard, "MAXLEN", "1", "*", FIELD, &number]);
        match self.exec(&[commands, &[mark]].concat()).await? {
            Some(Wire::Array(mut replies)) => {
                replies.pop();
                return Ok(Executed::Yes(replies));
            }
            Some(Wire::Error(error)) if error.starts_with("FULL") => return Ok(Executed::Full),
            _ => {}
        }
        self.move_on().await;
        self.repeat(&words(&["XADD", guard, "*", FIELD, "fence"]), &[]).await?;
        let marks = self.repeat(&words(&["XRANGE", guard, "-", "+"]), &[]).await?;
        let has_run = entries(&marks).into_iter().flatten().any(|mark| mark.payload == number);
        Ok(if has_run { Executed::WithoutReply } else { Executed::No })
    }

    /// Sends commands and EXEC, and returns the reply to that. `None` if the connection has failed.
    async fn exec(&mut self, commands: &[Words]) -> Result<Option<Wire>> {
        let commands = [commands, &[words(&["EXEC"])]].concat();
        let mut replies = self.pipeline(&commands).await.unwrap_or_default();
        for (command, reply) in commands.iter().zip(&replies) {
            if let Wire::Error(error) = reply {
                check_error(command, error)?;
            }
        }
        Ok(replies.pop())
    }

    async fn pipeline(&mut self, commands: &[Words]) -> Option<Vec<Wire>> {
        if !self.session.connect().await {
            return None;
        }
        let exchanges = self.session.pipeline(commands.to_vec()).await;
        self.replied_ns = exchanges.last()?.ended_ns;
        exchanges.into_iter().map(|exchange| exchange.reply.ok()).collect()
    }

    /// Changes to the next node, because the only client of a stream should not wait for one that is cut off.
    async fn move_on(&mut self) {
        self.session.close();
        self.session.home += 1;
        sleep(RECONNECT_PAUSE).await;
    }
}

fn check_error(command: &Words, error: &str) -> Result<()> {
    if is_refusal(error) && error.starts_with("ERR") {
        bail!("{}: {error}", text(command));
    }
    Ok(())
}
