//! Measures round trips between two clients, each of which is blocked on a stream that the other writes to.

use std::time::Instant;

use anyhow::Result;
use rivermark_resp::encode;
use tokio::task::JoinSet;

use crate::arguments::{BenchArguments, Shape, Target};
use crate::connection::Connection;
use crate::measurement::{Measurement, Part, Window};
use crate::prepare::GROUP;
use crate::reply::entries;

/// After the window, one side of a pair waits this long for an entry that never comes.
const BLOCK_MS: &str = "200";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Acks {
    /// The reads have NOACK.
    None,
    /// A side acknowledges what it has received behind its next XADD, in the same pipeline.
    Sent,
}

struct Side {
    connection: Connection,
    inbox: String,
    add: Vec<u8>,
    acks: Acks,
    /// The XACK for the last entry, or nothing.
    ack: Vec<u8>,
    wait: Vec<u8>,
}

/// Each connection of the shape sends requests, and another one on the next node replies.
pub async fn measure(
    target: &Target,
    shape: Shape,
    arguments: &BenchArguments,
    acks: Acks,
) -> Result<Measurement> {
    let mut pairs = Vec::new();
    for pair in 0..shape.connections {
        let requests = format!("bench:requests:{pair}");
        let replies = format!("bench:replies:{pair}");
        let client = Side::open(target, 2 * pair, arguments, acks, &replies, &requests).await?;
        pairs.push((client, Side::open(target, 2 * pair + 1, arguments, acks, &requests, &replies).await?));
    }
    let window = Window::begin(arguments);
    let mut tasks = JoinSet::new();
    for (client, server) in pairs {
        tasks.spawn(client.request(window));
        tasks.spawn(server.reply(window));
    }
    Measurement::of_all(window, tasks).await
}

impl Side {
    async fn open(
        target: &Target,
        number: usize,
        arguments: &BenchArguments,
        acks: Acks,
        inbox: &str,
        outbox: &str,
    ) -> Result<Self> {
        let mut connection = Connection::open(target.address(number)).await?;
        connection.call(&["DEL", inbox]).await?;
        connection.call(&["XGROUP", "CREATE", inbox, GROUP, "$", "MKSTREAM"]).await?;
        let maxlen = arguments.maxlen().to_string();
        let add = encode(&["XADD", outbox, "MAXLEN", "~", &maxlen, "*", "f", &arguments.value()]);
        Ok(Self { connection, inbox: inbox.to_owned(), add, acks, ack: Vec::new(), wait: target.wait() })
    }

    async fn request(mut self, window: Window) -> Result<Part> {
        let mut part = Part::default();
        while !window.is_over() {
            let sent_at = Instant::now();
            self.send().await?;
            let is_answered = self.receive(window).await?;
            part.count(window, is_answered.into(), 0, sent_at);
        }
        Ok(part)
    }

    async fn reply(mut self, window: Window) -> Result<Part> {
        while self.receive(window).await? {
            self.send().await?;
        }
        Ok(Part::default())
    }

    async fn send(&mut self) -> Result<()> {
        let ack = std::mem::take(&mut self.ack);
        self.connection.send(&[&self.add[..], &ack, &self.wait].concat()).await?;
        self.connection.reply().await?;
        if !ack.is_empty() {
            self.connection.reply().await?;
        }
        self.connection.skip(usize::from(!self.wait.is_empty())).await.map(drop)
    }

    /// Returns false if the window has ended without an entry.
    async fn receive(&mut self, window: Window) -> Result<bool> {
        let mut read = vec!["XREADGROUP", "GROUP", GROUP, "only", "BLOCK", BLOCK_MS];
        read.extend((self.acks == Acks::None).then_some("NOACK"));
        read.extend(["STREAMS", &self.inbox, ">"]);
        while !window.is_over() {
            let reply = self.connection.call_and_wait(&read, &self.wait).await?;
            if let Some([id, ..]) = entries(&reply).first() {
                if self.acks == Acks::Sent {
                    self.ack = encode(&["XACK", &self.inbox, GROUP, str::from_utf8(id)?]);
                }
                return Ok(true);
            }
        }
        Ok(false)
    }
}
