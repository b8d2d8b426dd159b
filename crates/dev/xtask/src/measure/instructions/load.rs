//! A fixed number of the writes that `rivermark bench` sends, so that every run does the same work.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::measure::resp::{Connection, command};

pub const NODES: u16 = 3;
const STREAMS: u32 = 16;
const VALUE_BYTES: usize = 100;

/// Connections, and commands in flight on each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    connections: u32,
    pipeline: u32,
}

impl Shape {
    pub const SINGLE: Self = Self { connections: 1, pipeline: 1 };

    /// About how long a release build takes on two cores for a round, in which each connection sends one pipeline.
    pub fn round_time(self) -> Duration {
        Duration::from_micros(u64::from(1000 + 50 * self.connections + 5 * self.writes_per_round()))
    }

    pub fn writes_per_round(self) -> u32 {
        self.connections * self.pipeline
    }

    /// The rounds that take at least this long in a normal run. With that many, each node receives the same
    /// writes, so it does not matter which node leads which shard.
    pub fn rounds_in(self, time: Duration) -> u32 {
        let cycle = u32::from(NODES) * STREAMS.div_ceil(self.writes_per_round());
        (time.div_duration_f64(self.round_time()).ceil() as u32).next_multiple_of(cycle)
    }

    fn request(self, connection: u32, round: u32) -> Vec<u8> {
        let value = "x".repeat(VALUE_BYTES);
        let streams = (0..self.pipeline)
            .map(|position| (connection + round * self.writes_per_round() + position) % STREAMS);
        streams
            .flat_map(|stream| command(&format!("XADD bench:{stream} MAXLEN ~ 100000 * f {value}")))
            .collect()
    }
}

impl FromStr for Shape {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let number = |text: &str| text.parse().ok().filter(|number| (1..=10_000).contains(number));
        let parse = |(connections, pipeline)| {
            Some(Self { connections: number(connections)?, pipeline: number(pipeline)? })
        };
        text.split_once('x')
            .and_then(parse)
            .context("a shape must be CONNECTIONSxPIPELINE, each from 1 to 10000, such as 50x32")
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}x{}", self.connections, self.pipeline)
    }
}

/// Clients that are spread over the nodes, and move to the next node after each third of a run.
pub struct Load {
    shape: Shape,
    /// Each client's connection to each node.
    clients: Vec<Vec<Connection>>,
}

impl Load {
    pub fn connect(first_port: u16, shape: Shape) -> Result<Self> {
        let client = |_| (first_port..first_port + NODES).map(Connection::open).collect();
        Ok(Self { shape, clients: (0..shape.connections).map(client).collect::<Result<_>>()? })
    }

    /// Returns the number of writes. After each reply to a pipeline, `on_reply` gets that pipeline's share of the
    /// time of a round.
    pub fn run(&mut self, rounds: u32, on_reply: impl Fn(Duration) -> Result<()> + Sync) -> Result<u64> {
        let shape = self.shape;
        let nodes = u32::from(NODES);
        let on_reply = &on_reply;
        let run_client = move |number: u32, connections: &mut [Connection]| {
            (0..rounds).try_for_each(|round| {
                let connection = &mut connections[((number + round * nodes / rounds) % nodes) as usize];
                connection.send(&shape.request(number, round))?;
                connection.skip_ids(shape.pipeline.into())?;
                on_reply(shape.round_time() / shape.connections)
            })
        };
        std::thread::scope(|scope| {
            let clients = (0..).zip(&mut self.clients);
            let threads: Vec<_> =
                clients.map(|(number, client)| scope.spawn(move || run_client(number, client))).collect();
            threads.into_iter().try_for_each(|thread| thread.join().expect("no client panics"))
        })?;
        Ok(u64::from(rounds) * u64::from(shape.writes_per_round()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_give_each_node_every_stream_equally_often() {
        for (shape, expected) in [("1x1", 96), ("4x1", 84), ("50x1", 27), ("50x32", 9)] {
            let rounds = shape.parse::<Shape>().expect("a shape").rounds_in(Duration::from_millis(100));
            assert_eq!(rounds, expected, "{shape}");
        }
    }

    #[test]
    fn bad_shapes_are_rejected() {
        for bad in ["50", "0x1", "1x0", "ax1", "99999x99999"] {
            assert!(bad.parse::<Shape>().is_err(), "{bad}");
        }
    }
}
