//! The meaning of a request after its grammar has been applied: which part of the server must execute it, and
//! its arguments.

mod acl;
mod node;
mod script;

use bytes::Bytes;
use rivermark_commands::command::{MultiKeyWrite, SetWrite, Step, ValueWrite, XReadGroup};
use rivermark_commands::outcome::KeyType;
use rivermark_commands::query::{ValueRead, XRead};
use rivermark_commands::{Command, Query};
use rivermark_types::{ConnectionId, DatabaseIndex, KeyPosition, StreamKey};

use crate::resp::{Frame, Protocol};

pub use acl::{AclCommand, UserChange};
pub use node::{
    ClusterCommand, DebugCommand, DiskDelay, LatencyCommand, LimitCommand, MemoryCommand, NodeCommand,
    PubSubCommand, QueueRequest, Save, SentinelCommand, Shutdown, ShutdownSave, StandbyRequest, WaitReplicas,
};
pub use rivermark_commands::script::Publish;
pub use script::{Code, ScriptCommand, ScriptRequest};

/// A request with its grammar applied.
///
/// Commands and queries for several keys ([`Command::Delete`], [`Query::Exists`], XREAD, XREADGROUP) may
/// affect several shards. The server splits them by slot and merges the outcomes of the shards.
#[derive(Clone, Debug, PartialEq)]
pub enum Parsed {
    /// Changes keys. It is proposed to the shards that own the keys.
    Command(Command),
    /// Reads keys or a single slot. The shards that own them answer it.
    Query(Query),
    Read(BlockingRead),
    ReadGroup(BlockingReadGroup),
    /// BLPOP and the other blocking pops.
    Pop(Box<MultiKeyWrite>, Block),
    Script(Box<ScriptRequest>),
    /// OBJECT ENCODING, which follows from [`Query::KeyType`].
    Encoding(StreamKey),
    /// Visits one shard after another.
    KeyspaceScan(KeyspaceScan),
    /// Concerns this connection, or other connections of this node.
    Connection(ConnectionCommand),
    /// Concerns this node or the cluster.
    Node(NodeCommand),
    /// The final reply, which depends on nothing but the request (PING, ECHO, COMMAND, HELP, ...).
    Reply(Frame),
}

impl Parsed {
    /// The seed of a command that chooses random members. The grammar leaves it at 0.
    #[inline]
    pub fn seed_mut(&mut self) -> Option<&mut u64> {
        match self {
            Self::Command(Command::Value(command)) => {
                if let ValueWrite::Set(SetWrite::Pop(_, seed)) = &mut command.write {
                    Some(seed)
                } else {
                    None
                }
            }
            Self::Query(Query::Value(query)) => {
                if let ValueRead::Random(random) = &mut query.read {
                    Some(&mut random.seed)
                } else {
                    None
                }
            }
            _ => None,
        }
    }

    /// What its shard does for it in a transaction or a script, where nothing blocks.
    ///
    /// # Errors
    /// The request itself, if it is no such step.
    #[expect(clippy::result_large_err, reason = "a step is as large")]
    pub fn into_step(self) -> Result<Step, Self> {
        match self {
            Self::Command(command) => Ok(Step::Command(command)),
            Self::ReadGroup(read) => Ok(Step::Command(Command::XReadGroup(read.read))),
            Self::Pop(write, _) => Ok(Step::Command(Command::MultiKey(write))),
            Self::Query(query) => Ok(Step::Query(query)),
            Self::Read(read) => Ok(Step::Query(Query::XRead(read.read))),
            other => Err(other),
        }
    }
}

/// How long a read waits until there is something to return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Block {
    /// BLOCK 0.
    Forever,
    /// BLOCK with this number of milliseconds.
    Ms(u64),
}

/// XREAD's arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockingRead {
    pub read: XRead,
    /// `None` if BLOCK is not given.
    pub block: Option<Block>,
}

/// XREADGROUP's arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockingReadGroup {
    /// If any stream is read from its history, the command never waits.
    pub read: XReadGroup,
    /// `None` if BLOCK is not given.
    pub block: Option<Block>,
}

/// A command that visits shards in the order of their slots until it has what it needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyspaceScan {
    Scan(ScanRequest),
    /// RANDOMKEY: a key from any shard, or null.
    RandomKey(DatabaseIndex),
}

/// SCAN's arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanRequest {
    pub database: DatabaseIndex,
    /// Zero starts a new scan. The cursor's slot determines the shard.
    pub cursor: KeyPosition,
    /// COUNT; at least 1, and 10 if not given.
    pub count: u64,
    /// MATCH.
    pub pattern: Option<Bytes>,
    /// TYPE. A type that no key can have is [`KeyType::None`].
    pub key_type: Option<KeyType>,
}

/// A command for this connection or other connections of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConnectionCommand {
    Hello(Hello),
    Auth(Credentials),
    WhoAmI,
    Select(DatabaseIndex),
    /// Replies `+OK`, then closes the connection.
    Quit,
    /// Resets the connection to the state of a new one. Replies `+RESET`.
    Reset,
    Client(ClientCommand),
    Multi,
    Exec,
    Discard,
    Watch(Vec<StreamKey>),
    Unwatch,
    ReadOnly,
    ReadWrite,
    Asking,
    /// From now on, the commands that this node runs are pushed to the connection.
    Monitor,
    /// SUBSCRIBE, PSUBSCRIBE and SSUBSCRIBE.
    Subscribe(Topic, Vec<Bytes>),
    /// UNSUBSCRIBE, PUNSUBSCRIBE and SUNSUBSCRIBE; from all if the list is empty.
    Unsubscribe(Topic, Vec<Bytes>),
}

/// What a subscription is to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    Channel,
    Pattern,
    /// The names of shard channels are apart from those of other channels, and no pattern matches them.
    ShardChannel,
}

impl Topic {
    pub const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::ShardChannel];
}

/// HELLO's arguments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hello {
    /// The protocol to switch to; `None` keeps the current one.
    pub protocol: Option<Protocol>,
    /// AUTH.
    pub credentials: Option<Credentials>,
    /// SETNAME. An empty name removes the current one.
    pub name: Option<Bytes>,
}

/// The name and password with which a client authenticates. `Debug` does not show the password.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    /// `None` stands for the user `default`, as in the short form of AUTH.
    pub user: Option<Bytes>,
    pub password: Bytes,
    /// The command's name as the client sent it, for ACL LOG.
    pub command: Bytes,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

/// CLIENT's subcommands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientCommand {
    Id,
    Info,
    Clients(ClientsCommand),
    /// An empty name removes the current one.
    SetName(Bytes),
    GetName,
    SetInfo(ClientAttribute, Bytes),
    NoEvict(Switch),
    NoTouch(Switch),
    Reply(ReplyMode),
    Pause(Pause),
    Unpause,
    /// `None` stands for OFF.
    Tracking(Option<OptInTracking>),
    TrackingInfo,
    /// CLIENT GETREDIR.
    TrackingRedirect,
    /// CLIENT CACHING, with `None` for an argument that is neither YES nor NO.
    Caching(Option<Switch>),
}

/// CLIENT's subcommands that select connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientsCommand {
    List(ClientFilter),
    /// CLIENT KILL with filters: replies with the number of connections closed.
    Kill(ClientKill),
    /// CLIENT KILL with an address: replies `+OK` or fails with [`crate::ReplyError::NoSuchClient`].
    KillAddress(Bytes),
    /// Replies 1 if the connection was waiting, otherwise 0.
    Unblock(ConnectionId, UnblockReason),
}

/// CLIENT TRACKING ON OPTIN: the only mode in which no key is tracked until the client asks for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OptInTracking {
    /// NOLOOP.
    pub no_loop: bool,
}

/// Which connections CLIENT LIST returns: all of them if this is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientFilter {
    /// TYPE.
    pub kind: Option<ClientKind>,
    /// ID.
    pub ids: Vec<ConnectionId>,
}

/// CLIENT KILL's filters. A connection must match all that are given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientKill {
    pub id: Option<ConnectionId>,
    /// ADDR.
    pub address: Option<Bytes>,
    /// LADDR.
    pub local_address: Option<Bytes>,
    /// TYPE.
    pub kind: Option<ClientKind>,
    pub user: Option<Bytes>,
    /// MAXAGE: the connection must have existed for at least this many seconds.
    pub age_s_min: Option<u64>,
    /// SKIPME: whether to spare the calling connection, which is the default.
    pub caller: CallerPolicy,
}

/// Whether CLIENT KILL spares the calling connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallerPolicy {
    /// The calling connection is spared.
    Skip,
    /// The calling connection is treated like any other.
    Include,
}

/// The kinds of connections in Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientKind {
    /// An ordinary client.
    Normal,
    /// A replication link. No connection is of this kind.
    Replica,
    /// A replication link. No connection is of this kind.
    Leader,
    /// A subscriber.
    PubSub,
}

/// CLIENT SETINFO's attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAttribute {
    /// LIB-NAME.
    LibraryName,
    /// LIB-VER.
    LibraryVersion,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Switch {
    On,
    Off,
}

/// CLIENT REPLY's modes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyMode {
    /// Replies are sent. The reply to this command is `+OK`.
    On,
    /// No replies are sent, not even to this command.
    Off,
    /// No reply is sent to this command or the next one.
    Skip,
}

/// CLIENT PAUSE's arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pause {
    pub timeout_ms: u64,
    pub scope: PauseScope,
}

/// Which commands CLIENT PAUSE delays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseScope {
    All,
    /// Only commands that write.
    Writes,
}

/// How CLIENT UNBLOCK ends a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnblockReason {
    /// As if the timeout had expired.
    Timeout,
    /// With the error [`crate::ReplyError::Unblocked`].
    Error,
}
