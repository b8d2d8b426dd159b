//! Fills streams, and compares them without the import's own check.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use rivermark_tests::{Cluster, Connection, RedisServer, Reply};

pub struct Client {
    pub port: u16,
    pub connection: Connection,
}

impl Client {
    pub fn open(port: u16) -> Self {
        Self { port, connection: Connection::open(port).expect("the server listens") }
    }

    /// The reply may be an error.
    pub fn send(&mut self, line: &str) -> Reply {
        self.connection.command(&line.split(' ').collect::<Vec<_>>()).expect("the server answers")
    }

    pub fn text(&mut self, line: &str) -> String {
        self.send(line).text().unwrap_or_default()
    }

    pub fn number(&mut self, line: &str) -> i64 {
        number(&self.send(line))
    }

    /// Runs commands that are separated by semicolons and must succeed.
    pub fn run(&mut self, script: &str) {
        self.run_all(script.split(';').map(|line| line.trim().to_owned()));
    }

    pub fn run_all(&mut self, lines: impl Iterator<Item = String>) {
        let commands: Vec<Vec<Vec<u8>>> =
            lines.map(|line| line.split(' ').map(Vec::from).collect()).collect();
        for commands in commands.chunks(1000) {
            for (command, reply) in commands.iter().zip(self.connection.pipeline(commands).expect("replies"))
            {
                assert!(!reply.is_error(), "{}: {reply:?}", command.join(&b' ').escape_ascii());
            }
        }
    }

    /// Adds entries of 100 bytes with the ids `N-0`.
    pub fn fill(&mut self, key: &str, ids: RangeInclusive<u64>) {
        self.run_all(ids.map(|id| format!("XADD {key} {id}-0 n {id:0100}")));
    }

    pub fn is_at_least(&mut self, major: u32, minor: u32) -> bool {
        let info = self.text("INFO server");
        let version = info.lines().find_map(|line| line.strip_prefix("redis_version:")).expect("a version");
        version.split('.').map(|part| part.parse::<u32>().expect("a number")).ge([major, minor])
    }

    /// Everything that a client can read about a stream, except for times.
    fn properties(&mut self, key: &str) -> BTreeMap<String, Reply> {
        let mut properties = fields(&self.send(&format!("XINFO STREAM {key}")));
        // The layout in memory and idempotent ids are not copied.
        properties.retain(|name, _| !name.starts_with("radix") && !name.contains("ids-"));
        properties.insert("entries".to_owned(), self.send(&format!("XRANGE {key} - +")));
        for group in self.send(&format!("XINFO GROUPS {key}")).items().iter().map(fields) {
            let name = group["name"].text().expect("a name");
            // The rules for the lag differ by version, so compare the values from which it is computed.
            let stored = group.into_iter().filter(|(field, _)| field != "lag");
            properties.extend(stored.map(|(field, value)| (format!("{name} {field}"), value)));
            for row in self.send(&format!("XPENDING {key} {name} - + 1000000")).items() {
                let [id, owner, _, deliveries] = row.items() else { panic!("{row:?}") };
                properties.insert(format!("{name} {id:?} of {owner:?}"), deliveries.clone());
            }
            for consumer in self.send(&format!("XINFO CONSUMERS {key} {name}")).items().iter().map(fields) {
                properties.insert(format!("{name} {:?}", consumer["name"]), consumer["pending"].clone());
            }
        }
        properties
    }

    /// The first fact about a stream that the copy lacks. Newer versions may know more facts.
    pub fn difference(&mut self, copy: &mut Self, key: &str) -> Option<String> {
        let copied = copy.properties(key);
        let (name, value) =
            self.properties(key).into_iter().find(|(name, value)| copied.get(name) != Some(value))?;
        Some(format!(
            "{key}, {name}: {:.300} became {:.300}",
            format!("{value:?}"),
            format!("{:?}", copied.get(&name))
        ))
    }

    #[track_caller]
    pub fn assert_copied(&mut self, copy: &mut Self, keys: &str) {
        for key in keys.split(' ') {
            assert_eq!(self.text(&format!("TYPE {key}")), "stream", "{key}");
            assert_eq!(self.difference(copy, key), None);
        }
    }
}

pub fn fields(reply: &Reply) -> BTreeMap<String, Reply> {
    reply.items().chunks(2).map(|pair| (pair[0].text().expect("a name"), pair[1].clone())).collect()
}

pub fn number(reply: &Reply) -> i64 {
    let Reply::Integer(number) = reply else { panic!("not a number: {reply:?}") };
    *number
}

/// A client for a redis-server, a client for a Rivermark node, and the handles that keep both servers running.
pub fn both_sides() -> (Client, Client, (RedisServer, Cluster)) {
    let server = RedisServer::start(&[]);
    let cluster = Cluster::start(1, 2);
    (Client::open(server.port()), Client::open(cluster.port(0)), (server, cluster))
}

#[track_caller]
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting for: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}
