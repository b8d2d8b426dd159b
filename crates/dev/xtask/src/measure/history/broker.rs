//! The brokers under test, and the operations that differ between them.

use std::fmt;
use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};

use super::jetstream;
use crate::measure::process::{Process, disk_bytes};
use crate::measure::resp::{Connection, push_xadd, xadd_head};
use crate::measure::servers::{
    NATS_PORT, NatsSync, REDIS_PORT, RIVERMARK_PORT, Server, info, start_nats, start_redis, start_rivermark,
    wait_until,
};
use crate::workspace::remove_directory;

pub const HISTORY_MEMORY: &str = "64mb";
const HTTP_PORT_OFFSET: u16 = 2_000;
/// Connections that write at the same time.
const WRITERS: u64 = 6;
/// A writer waits for its replies after so many bytes.
const PIPELINE_BYTES: usize = 512 * 1024;
/// NATS drops messages if too many wait for a stream.
const JETSTREAM_PIPELINE_MAX: u64 = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Rivermark,
    Redis,
    JetStream,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Rivermark => "Rivermark",
            Self::Redis => "redis-server",
            Self::JetStream => "JetStream",
        })
    }
}

/// A running broker, which is stopped and whose data is removed when this value is dropped. Its last node is the
/// one that is killed and watched.
pub struct Broker {
    pub kind: Kind,
    pub ports: Vec<u16>,
    pub processes: Vec<Process>,
    pub directory: PathBuf,
    program: PathBuf,
    servers: Vec<Server>,
}

impl Broker {
    /// Starts a broker without data, in its own subdirectory of `data`.
    pub fn start(kind: Kind, program: &Path, data: &Path) -> Result<Self> {
        let directory = data.join(kind.to_string());
        let (servers, ports) = match kind {
            Kind::Rivermark => {
                let ports = [0, 1, 2].map(|node| RIVERMARK_PORT + node);
                (vec![start_rivermark(program, &directory, 3, 3)?], ports.to_vec())
            }
            Kind::Redis => (vec![start_redis(&directory, REDIS_PORT)?], vec![REDIS_PORT]),
            Kind::JetStream => {
                let ports = [0, 1, 2].map(|node| NATS_PORT + 2 * node);
                (
                    start_nats(|| Command::new(program), &directory, NATS_PORT, 3, NatsSync::Lazy)?.0,
                    ports.to_vec(),
                )
            }
        };
        let processes = match kind {
            Kind::Rivermark => servers[0].node_pids.iter().copied().map(Process).collect(),
            _ => servers.iter().map(|server| Process(server.pid())).collect(),
        };
        let broker = Self { kind, ports, processes, directory, program: program.to_owned(), servers };
        match kind {
            Kind::Rivermark => broker.call_all(&format!("CONFIG SET history-memory {HISTORY_MEMORY}"))?,
            Kind::Redis => {}
            Kind::JetStream => jetstream::create_stream(NATS_PORT)?,
        }
        Ok(broker)
    }

    pub fn watched(&self) -> Process {
        self.processes[self.processes.len() - 1]
    }

    /// The data directory of the watched node.
    pub fn watched_directory(&self) -> PathBuf {
        match self.kind {
            Kind::Rivermark => self.directory.join("node-3"),
            Kind::Redis => self.directory.clone(),
            Kind::JetStream => self.directory.join("2"),
        }
    }

    pub fn connect(&self) -> Result<Connection> {
        Connection::open(self.ports[0])
    }

    /// Sends a command to every node.
    pub fn call_all(&self, line: &str) -> Result<()> {
        self.ports.iter().try_for_each(|port| Connection::open(*port)?.call(line).map(drop))
    }

    /// Writes `entries` entries to each of the streams `<prefix>:<number>`, through all nodes but the watched one.
    /// `entry` gives the id and the value for the numbers of a stream and of an entry.
    pub fn fill<'a>(
        &self,
        prefix: &str,
        streams: Range<u64>,
        entries: u64,
        entry: impl Fn(u64, u64) -> (&'a str, &'a [u8]) + Sync,
    ) -> Result<()> {
        let write = |writer: u64| {
            let port = self.ports[writer as usize % (self.ports.len() - 1).max(1)];
            let mut pipeline = Pipeline::open(self.kind, port)?;
            for stream in streams.clone().skip(writer as usize).step_by(WRITERS as usize) {
                let key = format!("{prefix}:{stream}");
                let head = xadd_head(&key);
                for number in 0..entries {
                    let (id, value) = entry(stream, number);
                    pipeline.add(&key, &head, id, value)?;
                }
            }
            pipeline.flush()
        };
        in_parallel(WRITERS, write).map(drop)
    }

    /// Waits until the watched node has everything, and does no more work for it.
    pub fn wait_until_settled(&self) -> Result<()> {
        match self.kind {
            Kind::Rivermark => {
                let applied = |node| self.metric(node, "rivermark_replica_applied_index");
                let goals = applied(0)?;
                wait_until("timed out waiting for node 3 to catch up", || {
                    applied(2).is_ok_and(|own| {
                        own.len() == goals.len() && own.iter().zip(&goals).all(|(own, goal)| own >= goal)
                    })
                })
            }
            Kind::Redis => wait_until("timed out waiting for redis-server to load or save", || {
                let idle = ["\nloading:0", "aof_rewrite_in_progress:0", "aof_rewrite_scheduled:0"];
                info(REDIS_PORT, "persistence")
                    .is_ok_and(|reply| idle.iter().all(|line| reply.contains(line)))
            }),
            Kind::JetStream => jetstream::wait_for_replicas(NATS_PORT),
        }
    }

    /// Starts the watched node after it was killed, and waits until it has caught up.
    pub fn restart_watched(&mut self) -> Result<()> {
        let mut command = Command::new(&self.program);
        let server = match self.kind {
            Kind::Rivermark => {
                let log = File::options().append(true).open(self.directory.join("node-3.log"))?;
                command.args(["server", "--config"]).arg(self.directory.join("node-3.toml"));
                command.env("RIVERMARK_HISTORY_MEMORY", HISTORY_MEMORY).stdout(log.try_clone()?).stderr(log);
                Server::spawn(&mut command)?
            }
            Kind::Redis => start_redis(&self.directory, REDIS_PORT)?,
            Kind::JetStream => {
                command.arg("--config").arg(self.watched_directory().join("nats.conf"));
                Server::spawn(command.stderr(Stdio::null()))?
            }
        };
        self.processes.pop();
        self.processes.push(Process(server.pid()));
        self.servers.push(server);
        if self.kind == Kind::JetStream {
            // The leader reports a follower as current until it lacks a message.
            wait_until("timed out waiting for JetStream to elect a leader", || {
                jetstream::request(NATS_PORT, "INFO", "")
                    .is_ok_and(|info| info["cluster"]["leader"].is_string())
            })?;
            self.fill("restart", 0..1, 1, |_, _| ("*", b"1"))?;
        }
        self.wait_until_settled()
    }

    /// Makes every node write what it holds only in memory and in its log. JetStream has nothing like that.
    pub fn save(&self) -> Result<()> {
        self.wait_until_settled()?;
        if self.kind == Kind::JetStream { Ok(()) } else { self.call_all("SAVE") }
    }

    /// The disk space that the watched node uses, apart from its log.
    pub fn stored_bytes(&self) -> u64 {
        let directory = self.watched_directory();
        match self.kind {
            Kind::Rivermark => disk_bytes(&directory, &["history", "snapshot"]),
            Kind::Redis => std::fs::metadata(directory.join("dump.rdb")).map_or(0, |file| file.len()),
            Kind::JetStream => disk_bytes(&directory.join("jetstream/$G"), &[]),
        }
    }

    pub fn delete_all(&self) -> Result<()> {
        match self.kind {
            Kind::JetStream => jetstream::request(NATS_PORT, "PURGE", "").map(drop),
            Kind::Rivermark => self.connect()?.call("FLUSHALL").map(drop),
            Kind::Redis => {
                // Only `save` writes this file.
                let _ = std::fs::remove_file(self.directory.join("dump.rdb"));
                self.connect()?.call("FLUSHALL").map(drop)
            }
        }
    }

    /// The values of a metric of a Rivermark node, in the order of their labels.
    pub fn metric(&self, node: usize, name: &str) -> Result<Vec<f64>> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.ports[node] + HTTP_PORT_OFFSET))?;
        stream.set_read_timeout(Some(Duration::from_secs(30)))?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        let mut lines: Vec<&str> =
            text.lines().filter(|line| line.split([' ', '{']).next() == Some(name)).collect();
        lines.sort_unstable();
        let values: Option<Vec<f64>> =
            lines.iter().map(|line| line.rsplit(' ').next()?.parse().ok()).collect();
        values.filter(|values| !values.is_empty()).with_context(|| format!("no metric {name}"))
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.servers.clear();
        let _ = remove_directory(&self.directory);
    }
}

/// Runs `work` on so many threads, each with its number.
pub fn in_parallel<T: Send>(threads: u64, work: impl Fn(u64) -> Result<T> + Sync) -> Result<Vec<T>> {
    let work = &work;
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..threads).map(|number| scope.spawn(move || work(number))).collect();
        threads.into_iter().map(|thread| thread.join().map_err(|_| anyhow!("a client panicked"))?).collect()
    })
}

/// A connection, and the writes that it has not sent yet.
struct Pipeline {
    client: Client,
    bytes: Vec<u8>,
    count: u64,
}

enum Client {
    Resp(Connection),
    JetStream(jetstream::Client),
}

impl Pipeline {
    fn open(kind: Kind, port: u16) -> Result<Self> {
        let client = match kind {
            Kind::JetStream => Client::JetStream(jetstream::Client::open(port)?),
            _ => Client::Resp(Connection::open(port)?),
        };
        Ok(Self { client, bytes: Vec::new(), count: 0 })
    }

    fn add(&mut self, key: &str, head: &[u8], id: &str, value: &[u8]) -> Result<()> {
        self.count += 1;
        let mut is_full = false;
        match &self.client {
            Client::Resp(_) => push_xadd(&mut self.bytes, head, id, value),
            Client::JetStream(client) => {
                client.push(&mut self.bytes, key, value);
                is_full = self.count >= JETSTREAM_PIPELINE_MAX;
            }
        }
        if is_full || self.bytes.len() >= PIPELINE_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<()> {
        match &mut self.client {
            Client::Resp(connection) => {
                connection.send(&self.bytes)?;
                connection.skip_ids(self.count)?;
            }
            Client::JetStream(client) => client.publish(&self.bytes, self.count)?,
        }
        self.bytes.clear();
        self.count = 0;
        Ok(())
    }
}
