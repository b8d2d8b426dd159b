//! The first cluster version in which all nodes support each feature.
//!
//! The metadata records the version, and the leader of each shard then copies it to the shard's log. Routers use the
//! metadata. Machines use their log, so that all replicas change their behaviour at the same entry.

/// The protocol version of this release, which nodes report to each other. Raise it once for a release that has a new message,
/// command or setting, or changes the digests of machines, and keep the former one in [`PREVIOUS`].
pub const PROTOCOL_VERSION: u32 = 13;
/// The version of the previous release. A node serves no client below it, so only machines, which replay old logs, need to know
/// the versions before it.
pub const PREVIOUS: u32 = 12;
pub const PREVIOUS_RELEASE: &str = "0.7.0";

/// The first release, which added replica numbers.
pub const FIRST: u32 = 1;
/// Backups, and the commands that restore them.
pub const BACKUPS: u32 = 2;
/// The bounds of shards, and read batches.
pub const BOUNDS: u32 = 2;
/// Transactions, RENAME and COPY over several shards.
pub const OUTBOX: u32 = 2;
/// Slices that name the next one.
pub const SLICES: u32 = 2;
/// The version is recorded in each shard's log.
pub const MACHINE_VERSION: u32 = 3;
/// Outbox messages are applied in order and count as memory, and a move reserves its target key.
pub const ORDERED_OUTBOX: u32 = 3;
/// WATCH ignores changes to groups and to a stream's metadata, as in Redis.
pub const WATCH_IGNORES_METADATA: u32 = 3;
/// The setting `pipeline-order`.
pub const PIPELINE_ORDER: u32 = 3;
/// XSETID takes FORCE, and drops the tombstones beyond the last id that it sets.
pub const FORCED_SET_ID: u32 = 4;
/// XRANGEBYSCORE in a transaction also finds times that are not strict ISO 8601.
pub const PRINTED_TIMES: u32 = 4;
/// Users that are limited to some databases.
pub const DATABASE_RULES: u32 = 4;
/// With DELREF or ACKED, `~` also trims a block that cannot be removed as a whole, as in Redis.
pub const TRIM_WITHIN_BLOCKS: u32 = 4;
/// COPY keeps idempotent ids, and XIDMPRECORD counts them as added, as in Redis.
pub const COPY_IDEMPOTENT_IDS: u32 = 4;
/// Entries are stored in history files, and snapshots refer to them. Shards can be held for lack of disk space.
pub const HISTORY: u32 = 5;
/// Policies of groups and streams, delayed entries, and the counts of what groups lose.
pub const QUEUES: u32 = 6;
/// Goals and zones are in the topology, and the id of a removed node may return.
pub const GOALS: u32 = 7;
/// Slots migrate between shards, and commands carry the slot epoch for which they were planned.
pub const RESHARDING: u32 = 8;
/// All commands and records that release 0.4.0 adds.
pub const ACCOUNTS: u32 = 9;
/// Values, locks and pub/sub.
pub const VALUES: u32 = 9;
/// ORDERFIELD, MAXQUEUED and FILTER.
pub const SELECTION: u32 = 9;
/// A shard's time can be reset.
pub const TIME_RESET: u32 = 10;
/// The metadata shard itself refuses a risky goal that is not forced.
pub const GUARDED_GOALS: u32 = 10;
/// A stream that is full refuses the whole transaction.
pub const WHOLE_REFUSALS: u32 = 10;

/// Shards remember the keys that they have removed last, for WATCH.
pub const REMOVED_KEYS: u32 = 10;

/// Leaders count their followers for WAIT.
pub const COUNTED_FOLLOWERS: u32 = 10;

/// ORDERPATH and FILTERPATH.
pub const PATHS: u32 = 10;

/// Groups count the entries that lack their fields, and the queued ones that they have not delivered.
pub const FIELD_COUNTS: u32 = 10;

/// A merge gives saved policies and cursors to groups that exist, and has a dry run.
pub const MERGED_GROUPS: u32 = 10;
/// A new cluster's only stream shard prefers the first node, and Sentinel names that shard's leader.
pub const SINGLE_SHARD: u32 = 10;
/// Leaders tell other replicas their read index.
pub const READ_INDEX: u32 = 10;

/// All commands of the five types of values, and blocking pops.
pub const WHOLE_TYPES: u32 = 10;
/// Lua scripts and functions.
pub const SCRIPTS: u32 = 10;

/// A leader decodes a large value before its RESTORE is proposed.
pub const PREPARED_RESTORE: u32 = 10;

/// Shards have a role, record their losses and list their changes. A stream has an identity, and its guards hold while an import suspends it.
pub const STANDBY: u32 = 10;

/// The setting `script-cache-size`.
pub const SCRIPT_CACHE_SIZE: u32 = 11;
/// The limits of scripts are extended, their times are distinct, they take turns, and calls name their code by its hash.
pub const LONG_SCRIPTS: u32 = 11;
/// The messages of scripts and transactions are published by their shard's leader, in the order of the log.
pub const LOGGED_MESSAGES: u32 = 11;
/// Values count for less towards `maxmemory`, most of all collections of up to 128 members.
pub const SMALLER_VALUES: u32 = 11;
/// A machine's position is a hash of its batches, so that a leader can run scripts behind batches that are not committed.
pub const CHAINED_POSITIONS: u32 = 11;
/// A source serves consistent points and their deltas, and a standby stages and commits them. No key expires on a standby.
pub const POINTS: u32 = 11;
/// A merge can add the members of a saved list or sorted set to a live one.
pub const JOINED_VALUES: u32 = 11;

/// A migration passes the last TIME of a script on to the target.
pub const MIGRATED_SCRIPT_TIME: u32 = 12;
/// Backups are read from points, and routers tell the leaders who takes a point.
pub const BACKUPS_FROM_POINTS: u32 = 12;
/// A copy lists the spans of its large collections, and takes edits that remove members by their positions.
pub const MEMBER_SPANS: u32 = 12;
/// A standby keeps what it has staged when its follower goes on with a later point.
pub const RESUMED_STAGING: u32 = 12;
/// The metadata records the standbys that have copied the cluster.
pub const KNOWN_STANDBYS: u32 = 12;
/// A shard records which collections a restore has put back, and a merge can join any collection with the live one.
pub const JOINED_COLLECTIONS: u32 = 12;
/// The metadata has the inventory of the archive, the points that it has lost, and whether the cluster should have one.
pub const ARCHIVE_INVENTORY: u32 = 12;
/// Databases and users can have limits, and shards enforce those of databases.
pub const LIMITS: u32 = 12;
/// Tools can use the RPC port with named logins.
pub const LOGINS: u32 = 12;
/// The fields of hashes can expire.
pub const FIELD_DEADLINES: u32 = 12;
/// HyperLogLogs, BITOP, BITPOS, DIGEST, INCREX, MSETEX and HGETDEL.
pub const REDIS_8_VALUES: u32 = 12;
/// A leader answers read-only scripts as queries.
pub const READ_SCRIPTS: u32 = 12;
/// A change to a group's consumers makes the group forget the skipped ids that have left the stream.
pub const TRIMMED_SKIPS: u32 = 12;

/// The dead-letter streams of a default policy do not get its retention.
pub const KEPT_DEAD_LETTERS: u32 = 13;
/// A shard records every key that a merge puts back, and a merge can rewind a group for the entries that it puts behind the cursor.
pub const RECORDED_MERGES: u32 = 13;
/// A stream remembers the loads of `rivermark add --idempotent-id`.
pub const LOADS: u32 = 13;
/// A standby records whether a restore into its source was unfinished at its point.
pub const RESTORES_OF_SOURCES: u32 = 13;
