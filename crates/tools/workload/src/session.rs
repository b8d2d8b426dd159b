//! A client's connection, through which all workloads send their commands and have them recorded.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rivermark_resp::encode;

use crate::connection::{Connection, Nodes};
use crate::exchange::{Exchange, Words, to_words};
use crate::recorder::Recorder;

pub const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

pub struct Session {
    recorder: Arc<Recorder>,
    nodes: Rc<dyn Nodes>,
    /// The index of the preferred node, which wraps around. The other nodes are used while that one is down.
    pub home: u64,
    /// The open connection and its number.
    connection: Option<(Connection, u64)>,
}

impl Session {
    pub fn new(recorder: &Arc<Recorder>, nodes: Rc<dyn Nodes>, home: u64) -> Self {
        Self { recorder: Arc::clone(recorder), nodes, home, connection: None }
    }

    pub fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    /// Connects if need be. Returns false if no node can be reached.
    pub async fn connect(&mut self) -> bool {
        if !self.is_connected()
            && let Some(connection) = self.nodes.connect_any(self.home).await
        {
            self.connection = Some((connection, self.recorder.new_connection()));
        }
        self.is_connected()
    }

    /// The number of the open connection.
    pub fn connection_number(&self) -> Option<u64> {
        self.connection.as_ref().map(|(_, number)| *number)
    }

    pub fn close(&mut self) {
        self.connection = None;
    }

    /// Sends one command, as [`Self::pipeline`] does.
    pub async fn call<A: AsRef<[u8]>>(&mut self, command: &[A]) -> Exchange {
        self.call_noting(command, |_| {}).await
    }

    /// `note` gets the exchange before the command is sent. A checker must know of a command whose client never ends.
    pub async fn call_noting<A: AsRef<[u8]>>(
        &mut self,
        command: &[A],
        note: impl FnOnce(&Exchange),
    ) -> Exchange {
        self.send(vec![to_words(command)], |open| note(&open[0])).await.remove(0)
    }

    /// Sends commands in one write, and returns one exchange for each. A connection that breaks is closed.
    ///
    /// # Panics
    /// If the session is not connected. It never reconnects by itself, because WATCH, MULTI and SELECT end with their connection.
    pub async fn pipeline(&mut self, commands: Vec<Words>) -> Vec<Exchange> {
        self.send(commands, |_| {}).await
    }

    async fn send(&mut self, commands: Vec<Words>, note: impl FnOnce(&[Exchange])) -> Vec<Exchange> {
        let (mut connection, number) = self.connection.take().expect("the session is connected");
        let requests: Vec<Vec<u8>> = commands.iter().map(|command| encode(command)).collect();
        let mut exchanges = self.recorder.begin(number, commands);
        note(&exchanges);
        let mut failure = connection.send(&requests.concat()).await.err().map(|error| error.to_string());
        for exchange in &mut exchanges {
            let reply = match failure {
                Some(reason) => Err(reason),
                None => connection.reply().await.map_err(|error| error.to_string()),
            };
            failure = reply.as_ref().err().cloned();
            self.recorder.end(exchange, reply);
        }
        if failure.is_none() {
            self.connection = Some((connection, number));
        }
        exchanges
    }
}
