//! A trial: a few dozen requests of concurrent clients, on keys that did not exist before and that nobody else uses.

use std::fmt;

use serde::Serialize;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Key {
    /// Stands for its hash tag. See [`Layout`].
    pub shard: u32,
    /// Tells the trial's keys apart.
    pub index: u32,
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "key{}@shard{}", self.index, self.shard)
    }
}

/// A command for one stream. Ids are sequence numbers within millisecond 0, so they do not depend on any clock.
/// A stream has at most one group, whose consumers are a reader, a claimer and one that stays idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Action {
    /// Without an id, the entry gets the next one. `padding` is the size of a second field that replies leave out.
    Xadd {
        id: Option<u64>,
        payload: u64,
        max_len: Option<usize>,
        padding: usize,
    },
    Xdel(u64),
    Xdelex(u64),
    /// With an exact MAXLEN.
    Xtrim(usize),
    /// The id must be greater than any that is deleted in the trial.
    Xsetid(u64),
    /// With `~` and DELREF, which trims exactly and removes the entries from the pending list too.
    XtrimDelref(usize),
    /// Sets the last id back, below the greatest deleted one.
    XsetidForce(u64),
    /// Sets a deadline that the trial does not reach.
    Expire(ExpireForm),
    /// Sets a deadline in the past.
    ExpireNow,
    Persist,
    /// RESTORE of a stream whose only entry has id 1 and payload 0.
    Restore {
        replace: bool,
    },
    /// With the cursor at 0.
    XgroupCreate,
    XgroupDestroy,
    /// To 0.
    XgroupSetid,
    /// Creates the idle consumer.
    XgroupCreateconsumer,
    /// Deletes the reader.
    XgroupDelconsumer,
    /// Reads up to this many new entries, as the reader.
    Xreadgroup(usize),
    Xack(u64),
    Xackdel(u64),
    Xnack(u64),
    Xclaim(u64),
    Xautoclaim,
    /// Reads the whole stream.
    Xrange,
    Xlen,
    /// The ids of all pending entries.
    Xpending,
    /// Any remaining time is recorded as 1.
    Pttl,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum ExpireForm {
    Seconds,
    Millis,
    AtSeconds,
    AtMillis,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum MoveKind {
    Rename,
    Renamenx,
    Copy,
    CopyReplace,
}

/// Commands for a whole database need a database that holds the trial's keys only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Command {
    Stream(Key, Action),
    /// From one key to a different one.
    Move(MoveKind, Key, Key),
    Del(Vec<Key>),
    Unlink(Vec<Key>),
    Flushdb,
    Flushall,
    Exists(Vec<Key>),
    Dbsize,
    Keys,
    /// The number ties it to its EXEC.
    Watch(u32, Key),
    /// A whole transaction. With a WATCH, it names the watched key, and is a single step or is refused with CROSSSLOT.
    Exec {
        watch: Option<u32>,
        actions: Vec<(Key, Action)>,
    },
}

impl Command {
    /// Whether it may change a key.
    pub fn is_write(&self) -> bool {
        !matches!(
            self,
            Self::Stream(_, Action::Xrange | Action::Xlen | Action::Xpending | Action::Pttl)
                | Self::Exists(_)
                | Self::Dbsize
                | Self::Keys
                | Self::Watch(..)
        )
    }

    /// Whether it needs a single shard for keys with different hash tags.
    pub(super) fn may_cross_slots(&self) -> bool {
        matches!(self, Self::Exec { watch: Some(_), actions } if actions.iter().any(|(key, _)| key.shard != actions[0].0.shard))
    }

    /// Whether it counts or removes many keys, and this one among them.
    pub(super) fn covers(&self, key: Key) -> bool {
        match self {
            Self::Del(keys) | Self::Unlink(keys) | Self::Exists(keys) => keys.contains(&key),
            Self::Flushdb | Self::Flushall | Self::Dbsize | Self::Keys => true,
            Self::Stream(..) | Self::Move(..) | Self::Watch(..) | Self::Exec { .. } => false,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Value {
    Ok,
    /// An error that follows from the state of the keys, such as NOGROUP or an id that is too small.
    Error,
    /// A number, or the id that XADD returns.
    Integer(i64),
    Ids(Vec<u64>),
    /// Ids with their payloads.
    Entries(Vec<(u64, u64)>),
    Keys(Vec<Key>),
    /// The replies within a transaction.
    Replies(Vec<Value>),
    /// EXEC did nothing, because of its WATCH.
    Aborted,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Outcome {
    Reply(Value),
    /// An error which guarantees that nothing was applied, whatever the keys hold: CLUSTERDOWN, TRYAGAIN, OOM or CROSSSLOT.
    Refused(String),
    /// The operation may take effect at any later time or never, and DEL or a flush on some shards only.
    Unknown(String),
    /// No reply arrived. It may have been any of the above.
    Lost(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Request {
    /// Requests with the same number were sent in one write, in the order in which the trial lists them.
    pub pipeline: u64,
    pub invoked_ns: u64,
    pub ended_ns: u64,
    pub command: Command,
    pub outcome: Outcome,
}

/// The cluster's setting `pipeline-order`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum PipelineOrder {
    /// XADDs on different shards may overlap, so may XACKs, and an XACK may be held back behind later XADDs.
    #[default]
    Default,
    Strict,
    /// XTRIM with KEEPREF and a relative EXPIRE count as XADDs.
    Relaxed,
}

/// Where keys with different values of [`Key::shard`] are. Keys with the same value are always on one shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum Layout {
    /// On different shards.
    #[default]
    Fixed,
    /// Together or apart at any time, because the cluster is resharded. Only what holds for every layout is required.
    Changing,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Trial {
    pub name: String,
    /// The shards of its keys are numbered from 0 to one less than this.
    pub shards: u32,
    pub layout: Layout,
    pub pipeline_order: PipelineOrder,
    pub requests: Vec<Request>,
    /// From this time on, no transaction is in flight between shards.
    pub settled_ns: Option<u64>,
    /// Whether memory or a disk was full at some time, so that a reply which never arrived may have been OOM.
    pub may_be_full: bool,
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut requests: Vec<&Request> = self.requests.iter().collect();
        requests.sort_by_key(|request| request.invoked_ns);
        requests.into_iter().try_for_each(|Request { pipeline, invoked_ns, ended_ns, command, outcome }| {
            let from = invoked_ns / 1_000_000;
            let to = ended_ns / 1_000_000;
            writeln!(f, "  {from} to {to} ms, write {pipeline}: {command:?} -> {outcome:?}")
        })
    }
}
