//! A connection whose transactions have no unknown outcome.
//!
//! Each one watches a guard stream, and adds its number to it. After a lost reply, a write to the guard keeps the transaction
//! from running later, and the guard then shows whether it has run.

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, bail};
use rivermark_resp::{Reply as Wire, encode};
use tokio::time::{Instant, sleep};

use crate::client::RECONNECT_PAUSE;
use crate::commands::{FIELD, entries, is_refusal};
use crate::connection::{Connection, Nodes};

const RETRY_TIMEOUT: Duration = Duration::from_secs(120);

pub type Words = Vec<Vec<u8>>;

pub fn words(words: &[&str]) -> Words {
    words.iter().map(|word| word.as_bytes().to_vec()).collect()
}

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

pub struct Session {
    nodes: Rc<dyn Nodes>,
    home: u64,
    connection: Option<Connection>,
    transactions: u64,
}

impl Session {
    pub fn new(nodes: Rc<dyn Nodes>, home: u64) -> Self {
        Self { nodes, home, connection: None, transactions: 0 }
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
        let mut connection = match self.connection.take() {
            Some(open) => open,
            None => self.nodes.connect_any(self.home).await?,
        };
        connection
            .send(&commands.iter().map(|command| encode(command)).collect::<Vec<_>>().concat())
            .await
            .ok()?;
        let mut replies = Vec::new();
        for _ in commands {
            replies.push(connection.reply().await.ok()?);
        }
        self.connection = Some(connection);
        Some(replies)
    }

    /// Changes to the next node, because the only client of a stream should not wait for one that is cut off.
    async fn move_on(&mut self) {
        (self.connection, self.home) = (None, self.home + 1);
        sleep(RECONNECT_PAUSE).await;
    }
}

fn check_error(command: &Words, error: &str) -> Result<()> {
    if is_refusal(error) && error.starts_with("ERR") {
        bail!("{}: {error}", text(command));
    }
    Ok(())
}
