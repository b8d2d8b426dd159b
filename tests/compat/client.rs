//! A client of a sequence, with a second connection that shows whether the first one is blocked.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use rivermark_tests::{Connection, Reply};

/// How long any expected event may take on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// The polling interval.
const PAUSE: Duration = Duration::from_micros(200);

/// The outcome of a command.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    Reply(Reply),
    /// The server holds the reply back, because the command blocks.
    Waits,
    Closed,
    /// No reply arrived within the client's timeout.
    TimedOut,
}

/// A client of one server.
pub struct Client {
    connection: Connection,
    watcher: Connection,
    id: String,
    /// How many replies to the commands of [`Self::prepare`] are still to come.
    preparing: usize,
    timeout: Duration,
}

impl Client {
    pub fn open(port: u16, timeout: Duration) -> Self {
        let connect = || Connection::open(port).expect("the server listens");
        let mut connection = connect();
        let watcher = connect();
        let id = connection.command(&["CLIENT", "ID"]).expect("the server returns an id");
        let Reply::Integer(id) = id else { panic!("{id:?} is no id") };
        connection.stream().set_read_timeout(Some(timeout)).expect("a socket takes a timeout");
        Self { connection, watcher, id: id.to_string(), preparing: 0, timeout }
    }

    /// The connection's id, according to CLIENT ID.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Resets the connection to a new state. [`Self::is_prepared`] reads the replies.
    pub fn prepare(&mut self, database: &str, resp3: bool, empties: bool) {
        let mut commands = vec![vec!["RESET"], vec!["SELECT", database]];
        if empties {
            commands.push(vec!["FLUSHDB"]);
        }
        if resp3 {
            commands.push(vec!["HELLO", "3"]);
        }
        self.preparing = commands.len();
        self.send(&commands);
    }

    /// Waits until the connection is prepared. False if the server is too busy for that.
    pub fn is_prepared(&mut self) -> bool {
        let replies = std::mem::take(&mut self.preparing);
        (0..replies).all(|_| matches!(self.connection.reply(), Ok(reply) if !reply.is_error()))
    }

    /// Whether the server replies quickly, so that a reply that has not come by now never will.
    pub fn is_prompt(&mut self) -> bool {
        let quick = self.timeout / 10;
        (0..3).all(|_| {
            let sent_at = Instant::now();
            let reply = self.watcher.command(&["DEL", "nothing"]);
            reply.is_ok_and(|reply| !reply.is_error()) && sent_at.elapsed() < quick
        })
    }

    /// Sends commands at once. Errors show in the replies.
    pub fn send<A: AsRef<[u8]>>(&mut self, commands: &[Vec<A>]) {
        let bytes: Vec<u8> =
            commands.iter().flat_map(|command| rivermark_tests::resp::encode(command)).collect();
        let _ = self.connection.send(&bytes);
    }

    /// The outcome of the oldest command without a reply. Whether it blocks is checked only if `may_wait` is set.
    pub fn next_outcome(&mut self, may_wait: bool) -> Outcome {
        if may_wait && self.waits() {
            return Outcome::Waits;
        }
        match self.connection.reply() {
            Ok(reply) => Outcome::Reply(reply),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                Outcome::TimedOut
            }
            Err(_) => Outcome::Closed,
        }
    }

    fn waits(&mut self) -> bool {
        let deadline = Instant::now() + self.timeout;
        while !self.connection.has_input() && Instant::now() < deadline {
            if self.is_blocked() && !self.connection.has_input() {
                return true;
            }
            std::thread::sleep(PAUSE);
        }
        false
    }

    /// Whether the server lists the client as blocked.
    pub fn is_blocked(&mut self) -> bool {
        let listed = self.watcher.command(&["CLIENT", "LIST", "ID", &self.id]);
        let line = listed.ok().and_then(|reply| reply.text()).unwrap_or_default();
        line.split(' ').any(|field| field.strip_prefix("flags=").is_some_and(|flags| flags.contains('b')))
    }

    /// Unblocks the client. A reply that arrived before is kept.
    pub fn unblock(&mut self) {
        while !self.connection.has_input() {
            match self.watcher.command(&["CLIENT", "UNBLOCK", &self.id]) {
                Ok(Reply::Integer(0)) => std::thread::sleep(PAUSE),
                _ => break,
            }
        }
    }

    /// Closes the connection, whatever it is doing.
    pub fn abandon(mut self) {
        let _ = self.watcher.command(&["CLIENT", "KILL", "ID", &self.id]);
    }
}
