//! Commands for the node and the cluster, with their grammar applied.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use rivermark_commands::command::{GroupRef, Rename};
use rivermark_commands::limit::Limits;
use rivermark_commands::policy::DefaultPolicy;
use rivermark_commands::script::Publish;
use rivermark_types::EntryId;
use rivermark_types::StreamKey;
use rivermark_types::{ShardId, Stamp, UnixMillis};

use super::script::ScriptCommand;
use super::{AclCommand, Block, ClientsCommand, Topic};

/// A command for the node or the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeCommand {
    /// Contains glob patterns.
    ConfigGet(Vec<Bytes>),
    /// Contains parameters and their values. Either all are set or none.
    ConfigSet(Vec<(Bytes, Bytes)>),
    ConfigResetStatistics,
    ConfigRewrite,
    /// Contains the sections in lower case; the default ones if empty.
    Info(Vec<String>),
    Time,
    /// WAIT: until this many replicas have the writes or the time has passed.
    Wait(WaitReplicas),
    /// WAITAOF.
    WaitDurable(WaitReplicas),
    Role,
    LastSave,
    /// SAVE, BGSAVE and BGREWRITEAOF.
    Save(Save),
    Shutdown(Shutdown),
    /// SHUTDOWN ABORT.
    AbortShutdown,
    Lolwut,
    /// MEMORY's subcommands, except USAGE, which is a query.
    Memory(MemoryCommand),
    Latency(LatencyCommand),
    Debug(DebugCommand),
    /// Contains the maximum number of entries; `None` means all.
    SlowLogGet(Option<u64>),
    SlowLogLength,
    SlowLogReset,
    Cluster(ClusterCommand),
    Acl(AclCommand),
    /// PUBLISH and SPUBLISH.
    Publish(Publish),
    PubSub(PubSubCommand),
    /// What a node with `client-list-scope = "cluster"` makes of these commands.
    Clients(ClientsCommand),
    Sentinel(SentinelCommand),
    Queue(QueueRequest),
    Limit(LimitCommand),
    Standby(Box<StandbyRequest>),
    /// XSTANDBY RENAME.
    FollowerRename {
        rename: Box<Rename>,
        follower: u64,
    },
    Script(ScriptCommand),
}

/// The commands about policies that no single shard can execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueRequest {
    /// XGROUP REDRIVE. `from` and `ids` choose among the group's dead-letter streams, and among their entries.
    Redrive {
        target: GroupRef,
        count: u64,
        from: Option<Bytes>,
        ids: Option<Vec<EntryId>>,
    },
    SetDefault(Box<DefaultPolicy>),
    /// Contains the pattern.
    RemoveDefault(Bytes),
    ListDefaults,
}

/// XLIMIT's subcommands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LimitCommand {
    Set(Limits),
    List,
}

/// PUBSUB's subcommands about the subscriptions of this node's clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PubSubCommand {
    /// CHANNELS and SHARDCHANNELS: contains the pattern, if one is given.
    Channels(Topic, Option<Bytes>),
    /// NUMSUB and SHARDNUMSUB: contains the channels.
    Subscribers(Topic, Vec<Bytes>),
    /// NUMPAT.
    Patterns,
}

/// SENTINEL's subcommands. A name is a master's, and has neither spaces nor control characters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SentinelCommand {
    /// GET-MASTER-ADDR-BY-NAME.
    MasterAddress(String),
    Master(String),
    Masters,
    Sentinels(String),
    CheckQuorum,
    MyId,
}

/// WAIT's arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitReplicas {
    /// How many replicas to wait for.
    pub replicas: u64,
    /// The maximum time to wait.
    pub block: Block,
}

/// CLUSTER's subcommands. KEYSLOT is a [`crate::Parsed::Reply`], and COUNTKEYSINSLOT and GETKEYSINSLOT are queries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterCommand {
    Info,
    Nodes,
    Slots,
    Shards,
    MyId,
    MyShardId,
    /// Contains the id of the node whose replicas are requested.
    Replicas(Bytes),
    Links,
}

/// The commands that save. All of them make this node's replicas take snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Save {
    /// SAVE: replies when the snapshots are finished.
    Foreground,
    /// BGSAVE.
    Background {
        /// SCHEDULE: if a save is already running, another one follows it.
        scheduled: bool,
    },
    /// BGREWRITEAOF: also purges the log up to the snapshots.
    Rewrite,
}

/// SHUTDOWN's arguments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Shutdown {
    /// SAVE or NOSAVE.
    pub save: ShutdownSave,
    /// NOW: don't transfer leadership first.
    pub now: bool,
    /// FORCE: shut down even if saving fails.
    pub force: bool,
}

/// Whether SHUTDOWN takes snapshots first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ShutdownSave {
    /// NOSAVE or neither option. Nothing is lost, because the log contains everything.
    #[default]
    No,
    /// SAVE.
    Yes,
}

/// MEMORY's subcommands for the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryCommand {
    Stats,
    Doctor,
}

/// LATENCY's subcommands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LatencyCommand {
    Latest,
    /// Contains the event.
    History(Bytes),
    /// Contains the event.
    Graph(Bytes),
    /// Contains the events to reset; all if empty.
    Reset(Vec<Bytes>),
    Doctor,
    /// Contains the commands to include; all that were called if empty.
    Histogram(Vec<Bytes>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskDelay {
    pub delay: Duration,
    pub of_reads: bool,
    /// Syncs count as writes.
    pub of_writes: bool,
    /// Only paths that contain this are delayed.
    pub path_part: Bytes,
}

/// DEBUG's subcommands. PROTOCOL is a [`crate::Parsed::Reply`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DebugCommand {
    /// For this long, the node starts no command of any client.
    Sleep(Duration),
    Object(StreamKey),
    /// DEBUG SET-CLOCK-SKEW: an offset in milliseconds for the clock that timestamps commands.
    ClockSkew(i64),
    /// DEBUG SET-DISK-DELAY: how much longer operations on the node's disk take.
    DiskDelay(DiskDelay),
    /// DEBUG LOG: contains a line for the node's log.
    Log(Bytes),
}

/// The subcommands of XSTANDBY.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StandbyRequest {
    /// Contains the log index and the stamp of each shard in the previous reply.
    Changes(BTreeMap<ShardId, (u64, Option<Stamp>)>),
    Follow {
        follower: u64,
        seen_epoch: u64,
        address: String,
        cluster_id: String,
        selection: String,
        losses: String,
    },
    Report {
        follower: u64,
        /// `None` leaves the copy as complete as it is.
        complete_at: Option<Option<UnixMillis>>,
        lag_ms: u64,
        problem: String,
        cursor: String,
        warning: String,
    },
    /// An encoded request, and the patterns of the keys that it may read.
    Point(Bytes, Vec<Bytes>),
    Read(Bytes, Vec<Bytes>),
    Stage(Bytes),
    Commit {
        request: Bytes,
        has_unfinished_restore: bool,
    },
    /// Whether the source has an archive.
    Archived(bool),
    Info,
    Promote {
        is_forced: bool,
    },
}
