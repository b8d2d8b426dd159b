//! The interface between the console and its node.
//!
//! All access to streams goes through a [`User`], which applies that user's permissions. So a view that forgets a check
//! may show a useless button, but cannot show or change anything forbidden.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use futures_util::future::BoxFuture;
use rivermark_inspect::clients::{ClientListing, ClientRef, ClientsRequest};
use rivermark_inspect::keys::{Channels, KeyListing, KeysRequest, ValuePage, ValueRequest};
use rivermark_inspect::peek::{Detail, DetailRequest, DryRun, DryRunRequest};
use rivermark_inspect::policy::{
    DeadLetters, DeadLettersRequest, DefaultPolicies, PolicyReport, PolicyTarget, Removal, RemovalRequest,
    TrialRequest, TrialWarning,
};
use rivermark_inspect::search::{SearchRequest, SearchResults};
use rivermark_inspect::{
    CommandReply, Entries, EntriesRequest, Failure, GroupColumn, GroupRow, Id, ListRequest, Listing, Series,
    SeriesRequest, StreamColumn, StreamRow, Text, UserRow,
};
use rivermark_wire::peer::NodeStatus;
use serde::{Deserialize, Serialize};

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

    fn cluster(&self) -> BoxFuture<'_, Cluster>;
}

pub trait User: Send + Sync {
    fn name(&self) -> Text;

    /// Changes whenever the user's definition does. It is secret.
    fn fingerprint(&self) -> Vec<u8>;

    fn needs_password(&self) -> bool;

    fn is_unrestricted(&self) -> bool;

    /// `command` is named as in ACL SETUSER. Commands without keys ignore `db` and `stream`.
    fn may(&self, command: &str, db: u8, stream: &[u8]) -> bool;

    fn streams(
        &self,
        request: ListRequest<StreamColumn>,
    ) -> BoxFuture<'_, Result<Listing<StreamRow>, Failure>>;

    fn groups(&self, request: ListRequest<GroupColumn>) -> BoxFuture<'_, Result<Listing<GroupRow>, Failure>>;

    fn detail(&self, request: DetailRequest) -> BoxFuture<'_, Result<Detail, Failure>>;

    fn entries(&self, request: EntriesRequest) -> BoxFuture<'_, Result<Entries, Failure>>;

    fn series(&self, request: SeriesRequest) -> BoxFuture<'_, Result<Series, Failure>>;

    /// The ids that XPENDING lists with these arguments.
    fn pending_ids<'a>(&'a self, db: u8, words: &'a [Text]) -> BoxFuture<'a, Result<Vec<Id>, Failure>>;

    fn search(&self, request: SearchRequest) -> BoxFuture<'_, Result<SearchResults, Failure>>;

    fn clients(&self, request: ClientsRequest) -> BoxFuture<'_, Result<ClientListing, Failure>>;

    /// Closes a connection as CLIENT KILL does. Returns whether it was still open.
    fn close_client(&self, client: ClientRef) -> BoxFuture<'_, Result<bool, Failure>>;

    /// The logs of each node; `None` for a node that does not respond.
    fn logs(&self) -> BoxFuture<'_, Vec<(u64, Option<NodeLogs>)>>;

    fn users(&self) -> Result<Vec<UserRow>, Failure>;

    /// Without a group in `target`, the report has up to `groups_max` of the stream's groups.
    fn policy(&self, target: PolicyTarget, groups_max: usize)
    -> BoxFuture<'_, Result<PolicyReport, Failure>>;

    /// A group's dead letters in the dead-letter stream `stream`.
    fn dead_letters(
        &self,
        stream: Text,
        request: DeadLettersRequest,
    ) -> BoxFuture<'_, Result<DeadLetters, Failure>>;

    fn removal(&self, request: RemovalRequest) -> BoxFuture<'_, Result<Removal, Failure>>;

    fn keys(&self, request: KeysRequest) -> BoxFuture<'_, Result<KeyListing, Failure>>;

    fn value(&self, request: ValueRequest) -> BoxFuture<'_, Result<ValuePage, Failure>>;

    fn dry_run(&self, request: DryRunRequest) -> BoxFuture<'_, Result<DryRun, Failure>>;

    fn trial(&self, request: TrialRequest) -> BoxFuture<'_, Result<Vec<TrialWarning>, Failure>>;

    fn channels(&self, pattern: Option<Text>) -> BoxFuture<'_, Result<Channels, Failure>>;

    fn default_policies(&self) -> Result<DefaultPolicies, Failure>;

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
    ) -> BoxFuture<'a, Result<Vec<CommandReply>, Failure>>;

    /// The shards that an operation would change, each with its new nodes, the preferred leader first.
    fn plan(&self, operation: Operation) -> BoxFuture<'_, Result<Vec<(u32, Vec<u64>)>, Failure>>;

    /// Starts an operation, which goes on in the background.
    fn operate(&self, operation: Operation) -> BoxFuture<'_, Result<(), Failure>>;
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

#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// `healthy`, `degraded` or `down`.
    pub health: &'static str,
    pub since: u64,
    /// What is wrong, and what to do about it. Unreachable nodes and missing leaders are left to the fields below.
    pub findings: Vec<(String, String)>,
    /// What is not wrong but could be better, and what to do about it.
    pub hints: Vec<(String, String)>,
    /// The goal that the cluster is carrying out: what it is and how much is left, then what blocks it and its migrations.
    pub goal: Option<(String, Vec<String>)>,
    pub nodes: Vec<NodeStatus>,
    /// When each node last responded to this one.
    pub seen_at: BTreeMap<u64, u64>,
    pub shards: Vec<Shard>,
    /// Newest first.
    pub events: Vec<Event>,
    /// By type, as TYPE names it.
    pub values: BTreeMap<String, ValueTotals>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct ValueTotals {
    pub keys: u64,
    pub bytes: u64,
}

impl Cluster {
    /// The shards that clients depend on.
    pub(crate) fn active_shards(&self) -> impl Iterator<Item = &Shard> {
        self.shards.iter().filter(|shard| shard.inactive.is_none())
    }
}

#[derive(Clone, Debug, Default)]
pub struct Shard {
    pub id: u32,
    pub leader: Option<u64>,
    pub replicas: Vec<Replica>,
    /// `forming` or `retired`, if no client depends on the shard.
    pub inactive: Option<&'static str>,
}

#[derive(Clone, Debug, Default)]
pub struct Replica {
    pub node: u64,
    /// As in `/v1/status`.
    pub role: String,
    /// In log entries.
    pub lag: Option<u64>,
    pub is_behind: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub at: u64,
    pub what: String,
}

/// A node's slow log, command latencies and ACL log. Parts that the user may not see are empty.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeLogs {
    pub slow: Vec<SlowCommand>,
    pub timings: Vec<Timing>,
    pub refusals: Vec<AclDenial>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SlowCommand {
    pub at: u64,
    pub micros: u64,
    pub words: Vec<Text>,
    pub client: String,
    /// How many more commands of the same pipeline were slow. Earlier releases list each of them instead.
    #[serde(default)]
    pub others: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Timing {
    pub command: String,
    pub calls: u64,
    pub p50_micros: u64,
    pub p99_micros: u64,
}

/// An entry of ACL LOG.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AclDenial {
    pub at: u64,
    pub user: Text,
    pub reason: String,
    pub object: Text,
    pub count: u64,
}

/// A library of Lua functions.
pub struct Library {
    pub name: String,
    pub functions: Vec<String>,
    pub code: Text,
}
