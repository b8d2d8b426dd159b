//! The servers a script runs against, and its connections to them.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{ErrorKind, Result};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use rivermark_tests::notation::matching::Protocol;
use rivermark_tests::{Cluster, Connection, Flavor, RedisServer, Reply};

/// How long any expected event may take.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// The polling interval.
pub const PAUSE: Duration = Duration::from_millis(5);

const NODES: u16 = 3;
const SHARDS: u16 = 3;
/// No script fails a node. With the default heartbeats, nine unoptimised nodes take a whole core while they are idle.
const SLOW_HEARTBEATS: &str = "heartbeat-ms = 500\nelection-min-ms = 1500\nelection-max-ms = 3000";

/// A server that is started when it is first needed. Every script empties it, so it runs one script at a time.
struct Shared<T> {
    server: OnceLock<T>,
    turn: Mutex<()>,
}

impl<T> Default for Shared<T> {
    fn default() -> Self {
        Self { server: OnceLock::new(), turn: Mutex::new(()) }
    }
}

impl<T> Shared<T> {
    fn reserve(&self, start: impl FnOnce() -> T, ports: impl FnOnce(&T) -> Vec<u16>) -> Reserved<'_> {
        // After a script that has panicked, the next one empties the server as usual.
        let turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        Reserved { ports: ports(self.server.get_or_init(start)), _turn: turn }
    }
}

/// A server that no other script uses until this is dropped.
pub struct Reserved<'a> {
    /// The ports that the script's commands go to.
    pub ports: Vec<u16>,
    _turn: MutexGuard<'a, ()>,
}

/// Each protocol has a cluster of its own, so that one computes while the other waits for its disk or for a timeout.
#[derive(Clone, Default)]
pub struct Servers {
    redis: Arc<Shared<RedisServer>>,
    newest_redis: Arc<Shared<RedisServer>>,
    for_resp2: Arc<Shared<Cluster>>,
    for_resp3: Arc<Shared<Cluster>>,
    without_cache: Arc<Shared<Cluster>>,
}

impl Servers {
    /// Waits until the target's server is free.
    pub fn reserve(&self, target: Target, protocol: Protocol) -> Reserved<'_> {
        let cluster = if protocol == Protocol::Resp2 { &self.for_resp2 } else { &self.for_resp3 };
        let start = || Cluster::start_with(NODES, SHARDS, SLOW_HEARTBEATS);
        let first_port = |cluster: &Cluster| vec![cluster.port(0)];
        let redis_port = |server: &RedisServer| vec![server.port()];
        match target {
            Target::Redis => self.redis.reserve(|| RedisServer::start(&[]), redis_port),
            Target::NewestRedis => {
                self.newest_redis.reserve(|| RedisServer::start_flavor(Flavor::Newest, &[]), redis_port)
            }
            Target::OneNode => cluster.reserve(start, first_port),
            Target::EveryNode => cluster.reserve(start, |it| (0..NODES).map(|node| it.port(node)).collect()),
            Target::WithoutCache => self.without_cache.reserve(start_without_cache, first_port),
        }
    }

    /// How often the nodes without a cache have read a blob that they had not fetched before the command.
    pub fn unforeseen_reads(&self) -> f64 {
        let cluster = self.without_cache.server.get_or_init(start_without_cache);
        (0..NODES).map(|node| cluster.metric(node, "rivermark_history_unforeseen_reads_total")).sum()
    }
}

fn start_without_cache() -> Cluster {
    let settings = format!("{SLOW_HEARTBEATS}\nhistory-memory = 1\nenable-debug-command = 'local'");
    let cluster = Cluster::start_with(NODES, SHARDS, &settings);
    let mut connection = cluster.connect(0);
    cluster.wait_until("entries are read from files", |cluster| {
        connection.command(&["XADD", "s", "*", "f", "v"]).expect("a reply");
        cluster.metric(0, "rivermark_history_cache_misses_total") > 0.0
    });
    cluster
}

/// Where a script runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The reference redis-server.
    Redis,
    /// The newest redis-server, for features that the reference server lacks.
    NewestRedis,
    /// One node of a Rivermark cluster.
    OneNode,
    /// Each command on the next node of a Rivermark cluster.
    EveryNode,
    /// One node of a Rivermark cluster that keeps no entries in memory.
    WithoutCache,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Redis => "redis",
            Self::NewestRedis => "newest_redis",
            Self::OneNode => "one node",
            Self::EveryNode => "every node",
            Self::WithoutCache => "without cache",
        })
    }
}

/// A section's named connections, and the runner's own.
pub struct Connections {
    ports: Vec<u16>,
    protocol: Protocol,
    named: BTreeMap<String, Client>,
    watchers: Vec<Connection>,
}

impl Connections {
    /// Empties the server, once no client is blocked on it.
    pub fn open(ports: Vec<u16>, protocol: Protocol) -> Result<Self> {
        let watchers = ports.iter().map(|port| Connection::open(*port)).collect::<Result<_>>()?;
        let mut connections = Self { ports, protocol, named: BTreeMap::new(), watchers };
        connections.wait_for_blocked(0)?;
        // On a busy machine a shard may be electing a leader. Emptying it twice does no harm.
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let reply = connections.watchers[0].command(&["FLUSHALL"])?;
            if !reply.is_error() {
                return Ok(connections);
            }
            assert!(Instant::now() < deadline, "FLUSHALL: {reply:?}");
            std::thread::sleep(PAUSE);
        }
    }

    /// The connection with this name, opened on first use.
    pub fn named(&mut self, name: &str) -> Result<&mut Client> {
        if !self.named.contains_key(name) {
            // Each starts at a different node.
            let client = Client::open(&self.ports, self.protocol, self.named.len())?;
            self.named.insert(name.to_owned(), client);
        }
        Ok(self.named.get_mut(name).expect("just entered"))
    }

    /// Waits until the server counts as blocked every connection that waits for a reply.
    ///
    /// # Errors
    /// `TimedOut` if it does not.
    pub fn wait_until_blocked(&mut self) -> Result<()> {
        let waiting = self.named.values().filter(|client| client.unanswered > 0).count();
        self.wait_for_blocked(waiting)
    }

    fn wait_for_blocked(&mut self, count: usize) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let blocked = self.watchers.iter_mut().map(blocked_clients).sum::<Result<usize>>()?;
            if blocked == count {
                return Ok(());
            }
            if Instant::now() > deadline {
                let what = format!("{blocked} clients are blocked, expected {count}");
                return Err(std::io::Error::new(ErrorKind::TimedOut, what));
            }
            std::thread::sleep(PAUSE);
        }
    }
}

fn blocked_clients(connection: &mut Connection) -> Result<usize> {
    let info = connection.command(&["INFO", "clients"])?.text().unwrap_or_default();
    let number = info.lines().find_map(|line| line.strip_prefix("blocked_clients:"));
    let number = number.and_then(|number| number.trim().parse().ok());
    number.ok_or_else(|| std::io::Error::new(ErrorKind::InvalidData, "INFO has no blocked_clients field"))
}

/// A script's logical connection: one to each node, used round-robin until a command pins it to one.
pub struct Client {
    connections: Vec<Connection>,
    next: usize,
    is_pinned: bool,
    /// The index of the connection that has the unanswered commands.
    current: usize,
    unanswered: usize,
    /// The connection's current protocol.
    pub protocol: Protocol,
}

/// Commands that change the connection's state, so that later commands must use the same connection.
const PINNING_COMMANDS: &[&str] = &[
    "ASKING",
    "AUTH",
    "CLIENT",
    "HELLO",
    "MONITOR",
    "MULTI",
    "PSUBSCRIBE",
    "QUIT",
    "READONLY",
    "READWRITE",
    "RESET",
    "SELECT",
    "SSUBSCRIBE",
    "SUBSCRIBE",
    "WATCH",
];

impl Client {
    fn open(ports: &[u16], protocol: Protocol, first: usize) -> Result<Self> {
        let connections = ports.iter().map(|port| connect(*port, protocol)).collect::<Result<Vec<_>>>()?;
        let next = first % connections.len();
        Ok(Self { connections, next, is_pinned: false, current: next, unanswered: 0, protocol })
    }

    /// Sends a command.
    pub fn send(&mut self, command: &[Vec<u8>]) -> Result<()> {
        let name = command.first().map(|name| name.to_ascii_uppercase()).unwrap_or_default();
        self.is_pinned |= PINNING_COMMANDS.iter().any(|pinning| pinning.as_bytes() == name);
        if self.unanswered == 0 {
            self.current = self.next;
        }
        if !self.is_pinned {
            self.next = (self.next + 1) % self.connections.len();
        }
        self.unanswered += 1;
        self.connections[self.current].send(&rivermark_tests::resp::encode(command))
    }

    /// Reads the reply of the oldest command without one.
    pub fn reply(&mut self) -> Result<Reply> {
        let reply = self.connections[self.current].reply()?;
        self.unanswered = self.unanswered.saturating_sub(1);
        Ok(reply)
    }

    /// Stops expecting a reply to the newest command.
    pub fn expect_none(&mut self) {
        self.unanswered = self.unanswered.saturating_sub(1);
    }

    /// Whether there is unread input from the server.
    pub fn has_input(&self) -> bool {
        self.connections[self.current].has_input()
    }
}

fn connect(port: u16, protocol: Protocol) -> Result<Connection> {
    let mut connection = Connection::open(port)?;
    connection.stream().set_read_timeout(Some(TIMEOUT))?;
    if protocol == Protocol::Resp3 {
        let reply = connection.command(&["HELLO", protocol.number()])?;
        assert!(matches!(reply, Reply::Map(_)), "HELLO 3: {reply:?}");
    }
    Ok(connection)
}
