//! The command line of `rivermark bench`: workloads and target servers.

use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, value_parser};
use rivermark_resp::encode;

use crate::workload::Workload;

/// A year.
const SECONDS_MAX: u64 = 365 * 86_400;

/// Measures one or more servers in turn and prints throughput, latency and ratios.
///
/// Example: rivermark bench --target redis=127.0.0.1:7000 --target rivermark=127.0.0.1:6379
///
/// `--workload` chooses what the clients do. It also sets the defaults of --shape, --streams, --fill, --maxlen and
/// --payload-bytes, which are printed below the results. The streams have names that begin with `bench:`, and stay.
///
/// With `?wait=1` after the address, each pipeline ends with WAIT 1 0, so that Redis replies only once a
/// replica has the writes too. `nats://host:port` is a NATS JetStream server, and `?replicas=3` replicates
/// its streams.
#[derive(Args, Clone, Debug)]
pub struct BenchArguments {
    /// A server to measure, as name=host:port. Several are measured in turn and compared with the last.
    #[arg(long = "target", default_value = "rivermark=127.0.0.1:6379")]
    pub targets: Vec<Target>,
    /// The kind of load.
    #[arg(long, value_enum, default_value_t = Workload::Write)]
    pub workload: Workload,
    /// Connections x commands in flight on each. For `write`: 1x1, 50x1 and 50x32.
    #[arg(long = "shape")]
    shapes: Vec<Shape>,
    /// Duration of each measurement, in seconds.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u64).range(..=SECONDS_MAX))]
    pub seconds: u64,
    /// Seconds of unmeasured load before each measurement.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u64).range(..=SECONDS_MAX))]
    pub warm_up_seconds: u64,
    /// Measurements of each target and shape; the median is compared.
    #[arg(long, default_value_t = 3)]
    pub rounds: usize,
    /// Bytes in an entry's value.
    #[arg(long)]
    payload_bytes: Option<usize>,
    /// Streams over which the entries are spread.
    #[arg(long)]
    streams: Option<usize>,
    /// Send each command to the leader of its stream, as cluster-aware clients do. Otherwise any node gets
    /// any command.
    #[arg(long)]
    pub cluster: bool,
    /// Trim each stream to about this length, so that a long run does not fill up the memory.
    #[arg(long)]
    maxlen: Option<u64>,
    /// Entries in each stream before it is measured.
    #[arg(long)]
    fill: Option<u64>,
    /// Options of XGROUP SETPOLICY for the group of `workers`, as in "ACKWAIT 30s ORDERFIELD f".
    #[arg(long, value_name = "OPTIONS")]
    pub policy: Option<String>,
    /// Fill streams with JSON whose member `key` has this many different values, for ORDERFIELD f or ORDERPATH f.key.
    #[arg(long, value_name = "COUNT")]
    order_keys: Option<std::num::NonZeroU64>,
    /// Groups of each stream that no consumer reads from.
    #[arg(long, default_value_t = 0)]
    pub groups: u64,
    /// Entries in each stream's measured group that stay pending and are never acked.
    #[arg(long, default_value_t = 0)]
    pub pending: u64,
    /// Commands per second in total, whether or not the server keeps up. Without it, each connection waits
    /// for its replies. Only for `write`, `large`, `range` and `delivery`, which uses 200 by default.
    #[arg(long)]
    pub rate: Option<u32>,
    /// Print JSON, one object per measurement.
    #[arg(long)]
    pub json: bool,
    /// Print `start` and `end` around each measurement, for a program that reads the servers' counters.
    #[arg(long, hide = true)]
    pub announce: bool,
}

impl BenchArguments {
    pub fn shapes(&self) -> Vec<Shape> {
        let usual = self.workload.defaults().shapes.iter();
        let usual = usual.map(|&(connections, pipeline)| Shape { connections, pipeline });
        if self.shapes.is_empty() { usual.collect() } else { self.shapes.clone() }
    }

    pub fn streams(&self) -> usize {
        self.streams.unwrap_or(self.workload.defaults().streams).max(1)
    }

    pub fn fill(&self) -> u64 {
        self.fill.unwrap_or(self.workload.defaults().fill)
    }

    pub fn maxlen(&self) -> u64 {
        self.maxlen.unwrap_or(self.workload.defaults().maxlen)
    }

    pub fn payload_bytes(&self) -> usize {
        self.payload_bytes.unwrap_or(self.workload.defaults().payload_bytes)
    }

    /// The value of every entry.
    pub fn value(&self) -> String {
        "x".repeat(self.payload_bytes())
    }

    /// The value of the entry with this number when a stream is filled.
    pub fn filled_value(&self, number: u64) -> String {
        match self.order_keys {
            Some(keys) => format!(r#"{{"padding":"{}","key":{}}}"#, self.value(), number % keys),
            None => self.value(),
        }
    }

    /// The name of a stream. Numbers past the last stream wrap around.
    pub fn key(&self, number: usize) -> String {
        let prefix = self.workload.defaults().prefix;
        let number = number % self.streams();
        match self.order_keys {
            // A stream keeps its entries from one run to the next, so each number of keys has its own.
            Some(keys) => format!("{prefix}{keys}-keys:{number}"),
            None => format!("{prefix}{number}"),
        }
    }

    /// The time between the starts of a connection's pipelines with `--rate`. None if each pipeline waits for
    /// replies.
    pub fn pipeline_interval(&self, shape: Shape) -> Option<Duration> {
        let commands = (shape.connections * shape.pipeline) as f64;
        self.rate.map(|rate| Duration::from_secs_f64(commands / f64::from(rate.max(1))))
    }

    /// How long the load runs before a measurement counts.
    pub fn warm_up(&self) -> Duration {
        Duration::from_secs(self.warm_up_seconds)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The Redis protocol.
    Resp,
    /// NATS with JetStream.
    JetStream,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The target's name in the report.
    pub name: String,
    pub protocol: Protocol,
    /// host:port of each of its nodes. Connections are spread over them.
    pub addresses: Vec<String>,
    /// How many replicas must have a pipeline's writes before it counts as done (WAIT); 0 sends no WAIT.
    pub wait_replicas: u32,
    /// For JetStream: how many nodes hold a stream.
    pub replicas: usize,
}

impl Target {
    /// The address for the connection of this number.
    pub fn address(&self, connection: usize) -> &str {
        &self.addresses[connection % self.addresses.len()]
    }

    /// The command at the end of a pipeline of writes; empty for most targets.
    pub fn wait(&self) -> Vec<u8> {
        match self.wait_replicas {
            0 => Vec::new(),
            replicas => encode(&["WAIT", &replicas.to_string(), "0"]),
        }
    }
}

impl FromStr for Target {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, place) = text
            .split_once('=')
            .context("expected a target of the form name=host:port[,host:port][?wait=REPLICAS]")?;
        if place.contains('@') {
            bail!("a target's address must be host:port, without a login");
        }
        let (place, option) = place.split_once('?').unwrap_or((place, ""));
        let (protocol, addresses) = match place.split_once("://") {
            Some(("nats", addresses)) => (Protocol::JetStream, addresses),
            Some(("redis", addresses)) => (Protocol::Resp, addresses.trim_end_matches('/')),
            _ => (Protocol::Resp, place),
        };
        let addresses: Vec<String> = addresses.split(',').map(str::to_owned).collect();
        if addresses.iter().any(|address| !address.contains(':')) {
            bail!("a target's address must be host:port");
        }
        let mut target = Self { name: name.to_owned(), protocol, addresses, wait_replicas: 0, replicas: 1 };
        match (protocol, option.split_once('=')) {
            (_, None) if option.is_empty() => {}
            (Protocol::Resp, Some(("wait", count))) => {
                target.wait_replicas = count.parse().context("?wait= takes a number")?;
            }
            (Protocol::JetStream, Some(("replicas", count))) => {
                target.replicas = count.parse().context("?replicas= takes a number")?;
            }
            _ => bail!("the only options are ?wait= for Redis and ?replicas= for NATS"),
        }
        Ok(target)
    }
}

/// Connections and commands in flight on each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    pub connections: usize,
    /// Commands sent before waiting for replies.
    pub pipeline: usize,
}

impl FromStr for Shape {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = |(connections, pipeline): (&str, &str)| {
            Some(Self { connections: connections.parse().ok()?, pipeline: pipeline.parse().ok()? })
        };
        let shape = text
            .split_once('x')
            .and_then(parse)
            .context("a shape must be CONNECTIONSxPIPELINE, such as 50x32")?;
        if shape.connections == 0 || shape.pipeline == 0 {
            bail!("a shape needs at least one connection and one command");
        }
        Ok(shape)
    }
}

impl std::fmt::Display for Shape {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}x{}", self.connections, self.pipeline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shapes_and_targets_parse_or_say_why() {
        assert_eq!("50x32".parse::<Shape>().expect("a shape"), Shape { connections: 50, pipeline: 32 });
        for bad in ["50", "0x1", "1x0", "ax1"] {
            assert!(bad.parse::<Shape>().is_err(), "{bad}");
        }
        let target: Target = "a=h:1,h:2".parse().expect("a target");
        assert_eq!((target.addresses, target.wait_replicas), (vec!["h:1".to_owned(), "h:2".to_owned()], 0));
        let target: Target = "a=h:1?wait=2".parse().expect("a target");
        assert_eq!((target.addresses, target.wait_replicas), (vec!["h:1".to_owned()], 2));
        let target: Target = "a=nats://h:1?replicas=3".parse().expect("a target");
        assert_eq!((target.protocol, target.replicas, target.address(7)), (Protocol::JetStream, 3, "h:1"));
        for bad in ["h:1", "a=h", "a=h:1?wait=", "a=h:1?wait=x", "a=h:1?replicas=3", "a=nats://h:1?wait=1"] {
            assert!(bad.parse::<Target>().is_err(), "{bad}");
        }
    }
}
