//! The interface between the console and its node.
//!
//! All access to streams goes through a [`User`], which applies that user's permissions. So a view that forgets a check
//! may show a useless button, but cannot show or change anything forbidden.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use futures_util::future::BoxFuture;
use rivermark_inspect::clients::ClientRef;
use rivermark_inspect::question::{AnyQuestion, Question};
use rivermark_inspect::status::{ClusterStatus, Message, Name};
use rivermark_inspect::{CommandReply, Failure, LoadBatch, Text};

pub trait Backend: Send + Sync {
    fn now(&self) -> u64;

    /// Whether a node of the cluster advertises this host name.
    fn advertises(&self, host: &str) -> bool;

    /// The other nodes, as far as this one knows without asking them.
    fn peers(&self) -> Vec<Peer>;

    /// The command line that connects to this node, such as `redis-cli -h 10.0.0.1 -p 6379`.
    fn redis_cli(&self) -> String;

    /// The enabled user of this name, without any check of a password. Fails while the node does not know its users.
    fn user(&self, name: &[u8], address: SocketAddr) -> Result<Option<Box<dyn User>>, Failure>;

    /// Checks a password as AUTH does.
    fn log_in(&self, name: &[u8], password: &[u8], address: SocketAddr) -> Result<Box<dyn User>, Failure>;

    /// Without the names that the reader may not see. `None` is a visitor without a login.
    fn cluster<'a>(&'a self, reader: Option<&'a dyn User>) -> BoxFuture<'a, Cluster>;
}

pub trait User: Send + Sync {
    fn name(&self) -> Text;

    /// Changes whenever the user's definition does. It is secret.
    fn fingerprint(&self) -> Vec<u8>;

    fn needs_password(&self) -> bool;

    fn is_unrestricted(&self) -> bool;

    /// `command` is named as in ACL SETUSER. Commands without keys ignore `db` and `stream`.
    fn may(&self, command: &str, db: u8, stream: &[u8]) -> bool;

    /// Whether any page would show this name to the user.
    fn may_see(&self, name: &Name) -> bool;

    /// Puts the answer into its place, unless it fails. Views call `ask`.
    fn answer<'a>(&'a self, question: AnyQuestion<'a>) -> BoxFuture<'a, Result<(), Failure>>;

    /// Closes a connection as CLIENT KILL does. Returns whether it was still open.
    fn close_client(&self, client: ClientRef) -> BoxFuture<'_, Result<bool, Failure>>;

    fn libraries(&self) -> Result<Vec<Library>, Failure>;

    /// Checks the permissions and the grammar of a command, without running it.
    fn check(&self, db: u8, words: &[Text]) -> Result<(), Failure>;

    /// Runs a command that changes a stream, a default policy or a user.
    fn run<'a>(&'a self, db: u8, words: &'a [Text]) -> BoxFuture<'a, Result<CommandReply, Failure>>;

    /// Runs commands on one stream as a transaction.
    fn run_all<'a>(
        &'a self,
        db: u8,
        commands: &'a [Vec<Text>],
        load: Option<LoadBatch>,
    ) -> BoxFuture<'a, Result<Vec<CommandReply>, Failure>>;

    /// The shards that an operation would change.
    fn plan(&self, operation: Operation) -> BoxFuture<'_, Result<Vec<Placement>, Failure>>;

    /// Starts an operation, which goes on in the background.
    fn operate(&self, operation: Operation) -> BoxFuture<'_, Result<(), Failure>>;
}

impl dyn User + '_ {
    /// # Errors
    /// The user may not see the answer, the question names something that does not exist, or no node can answer it.
    pub async fn ask<Q: Question>(&self, question: Q) -> Result<Q::Answer, Failure> {
        let mut answer = None;
        self.answer(question.with_answer(&mut answer)).await?;
        Ok(answer.expect("a question that does not fail is answered"))
    }
}

/// The settings of the node that concern the console.
#[derive(Clone, Copy, Debug, Default)]
pub struct Policy {
    pub node: u64,
    pub is_read_only: bool,
    /// `console-open`.
    pub is_open: bool,
    /// Whether clients must use TLS.
    pub needs_tls: bool,
}

#[derive(Clone, Debug)]
pub struct Peer {
    pub id: u64,
    pub is_up: bool,
    pub http_address: String,
}

/// The other end of an HTTP connection.
#[derive(Clone, Copy, Debug)]
pub struct Remote {
    pub address: SocketAddr,
    pub is_tls: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Lead { shard: u32, node: u64 },
    Drain { node: u64 },
}

/// The status, with what only the node of this console has observed.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    pub status: ClusterStatus,
    /// When each node last responded to this one.
    pub seen_at: BTreeMap<u64, u64>,
    /// Newest first.
    pub events: Vec<Event>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub at: u64,
    pub what: Message,
}

/// A library of Lua functions.
pub struct Library {
    pub name: String,
    pub functions: Vec<String>,
    pub code: Text,
}

/// A shard with its new nodes, the preferred leader first.
pub type Placement = (u32, Vec<u64>);
