//! Measures consumers that work through a backlog, and finish each job by itself.

use std::time::Instant;

use anyhow::Result;
use rivermark_resp::encode;
use tokio::task::JoinSet;

use crate::arguments::{BenchArguments, Shape, Target};
use crate::connection::Connection;
use crate::measurement::{Measurement, Part, Window};
use crate::placement::Placement;
use crate::prepare::{Backlog, GROUP, make_group};
use crate::reply::entries;

const COUNT: &str = "10";
const RESULT_STREAMS: u32 = 8;

/// How a worker finishes a job.
#[derive(Clone, Copy)]
pub enum Finish {
    Acknowledge,
    /// In a transaction with an XADD to another stream.
    PassOn,
    /// With an XACK in the same pipeline as the blocking read of the next job.
    WithNextRead,
}

struct Worker {
    connection: Connection,
    key: String,
    name: String,
    finish: Finish,
    maxlen: String,
    wait: Vec<u8>,
}

/// Measures jobs per second, and the time that it takes to finish one.
pub async fn measure(
    target: &Target,
    shape: Shape,
    arguments: &BenchArguments,
    finish: Finish,
) -> Result<Measurement> {
    make_group(target, arguments, Backlog::Delivered).await?;
    let placement = Placement::of(target, arguments).await?;
    let window = Window::begin(arguments);
    let mut workers = JoinSet::new();
    for number in 0..shape.connections {
        let worker = Worker {
            connection: Connection::open(target.address(number)).await?,
            key: placement.key(number, 0).to_owned(),
            name: number.to_string(),
            finish,
            maxlen: arguments.maxlen().to_string(),
            wait: target.wait(),
        };
        match finish {
            Finish::Acknowledge | Finish::PassOn => workers.spawn(worker.run(window)),
            Finish::WithNextRead => workers.spawn(worker.run_pipelined(window)),
        };
    }
    Measurement::of_all(window, workers).await
}

impl Worker {
    async fn run(mut self, window: Window) -> Result<Part> {
        let mut part = Part::default();
        while !window.is_over() {
            let read = ["XREADGROUP", "GROUP", GROUP, &self.name, "COUNT", COUNT, "STREAMS", &self.key, ">"];
            let reply = self.connection.call_and_wait(&read, &self.wait).await?;
            let jobs = entries(&reply);
            if jobs.is_empty() {
                self.connection.call(&["XGROUP", "SETID", &self.key, GROUP, "0"]).await?;
            }
            for [id, _, value] in jobs {
                let commands = self.commands(str::from_utf8(id)?, str::from_utf8(value)?);
                let sent_at = Instant::now();
                let errors = self.connection.write(commands.concat(), commands.len(), &self.wait).await?;
                part.count(window, 1, errors, sent_at);
            }
        }
        Ok(part)
    }

    async fn run_pipelined(mut self, window: Window) -> Result<Part> {
        let read = encode(&[
            "XREADGROUP",
            "GROUP",
            GROUP,
            &self.name,
            "COUNT",
            "1",
            "BLOCK",
            "10",
            "STREAMS",
            &self.key,
            ">",
        ]);
        let mut part = Part::default();
        let mut acks: Vec<Vec<u8>> = Vec::new();
        while !window.is_over() {
            let sent_at = Instant::now();
            self.connection.send(&[&acks.concat()[..], &read, &self.wait].concat()).await?;
            let errors = self.connection.skip(acks.len()).await?;
            let reply = self.connection.reply().await?;
            self.connection.skip(usize::from(!self.wait.is_empty())).await?;
            part.count(window, acks.len() as u64, errors, sent_at);
            acks = match entries(&reply).first() {
                Some([id, _, value]) => self.commands(str::from_utf8(id)?, str::from_utf8(value)?),
                None => {
                    self.connection.call(&["XGROUP", "SETID", &self.key, GROUP, "0"]).await?;
                    Vec::new()
                }
            };
        }
        Ok(part)
    }

    fn commands(&self, id: &str, value: &str) -> Vec<Vec<u8>> {
        let ack = encode(&["XACK", &self.key, GROUP, id]);
        match self.finish {
            Finish::Acknowledge | Finish::WithNextRead => vec![ack],
            Finish::PassOn => {
                let results = format!("bench:results:{}", rand::random_range(0..RESULT_STREAMS));
                let add = encode(&["XADD", &results, "MAXLEN", "~", &self.maxlen, "*", "f", value]);
                vec![encode(&["MULTI"]), add, ack, encode(&["EXEC"])]
            }
        }
    }
}
