//! All limits of the product, in one place. Units are in the names.
//!
//! Limits that affect what a replica does must be the same on all nodes, so they are constants here or
//! replicated settings. Nothing local may influence apply.

/// How many databases SELECT can choose from.
pub const DATABASES: u8 = 16;

/// The largest bulk string of a request (`proto-max-bulk-len`).
pub const REQUEST_BULK_BYTES_MAX: usize = 64 * MIB;
/// The most arguments of a request, as in Redis 7.
pub const REQUEST_ARGUMENTS_MAX: usize = i32::MAX as usize;
/// The longest line of an inline request.
pub const REQUEST_INLINE_BYTES_MAX: usize = 64 * KIB;
/// The largest request with all its arguments (`client-query-buffer-limit`). The connection is closed if one
/// is larger.
pub const REQUEST_BYTES_MAX: usize = 128 * MIB;
/// The most arguments of a request before the client has authenticated.
pub const UNAUTHENTICATED_ARGUMENTS_MAX: usize = 10;
/// The largest bulk string of a request before the client has authenticated.
pub const UNAUTHENTICATED_BULK_BYTES_MAX: usize = 16 * KIB;

/// The largest encoded size of a command, or of a read that may be sent to another node. Larger ones are
/// refused with an error.
pub const COMMAND_BYTES_MAX: usize = 16 * MIB;
/// The largest payload that DUMP returns, chosen so that RESTORE can accept it.
pub const RESTORE_PAYLOAD_BYTES_MAX: usize = COMMAND_BYTES_MAX - 64 * KIB;
/// A batch takes no more commands once it has reached this size.
pub const BATCH_BYTES_TARGET: usize = MIB;
/// The most commands in a batch.
pub const BATCH_COMMANDS_MAX: usize = 4096;
/// The largest encoded size of a batch: the target plus one command of the greatest size.
pub const BATCH_BYTES_MAX: usize = BATCH_BYTES_TARGET + COMMAND_BYTES_MAX;
/// How many batches of a shard may be proposed and not yet applied.
pub const BATCHES_IN_FLIGHT_MAX: usize = 8;
/// The same for a shard that runs scripts. Its leader applies those batches to a copy of the machine before it runs the next scripts.
pub const SCRIPT_BATCHES_IN_FLIGHT_MAX: usize = 4;

/// A log entry that takes more steps than this is applied on a thread of its own. A step is the work for one entry or key.
pub const LIGHT_STEPS_MAX: u64 = 16 * 1024;
/// A command that may handle more entries than this is executed in slices of this size, with a log entry for each.
pub const SLICE_ENTRIES: u64 = 1024;
/// A connection that has queued more commands than this is served by another thread until its transaction is over.
pub const LIGHT_TRANSACTION_COMMANDS_MAX: usize = 4096;
/// How many expired keys a batch removes, besides those that its commands name. Each command adds one, so that removing
/// keeps up with clients that create such keys.
pub const EXPIRED_PER_BATCH: usize = 96;
/// The same for the expired fields of hashes. That takes about a millisecond.
pub const EXPIRED_FIELDS_PER_BATCH: usize = 1024;
/// As in Redis, no field expires after this Unix millisecond.
pub const FIELD_DEADLINE_MS_MAX: i64 = (1 << 46) - 1;
/// How many bytes of responses a leader returns for a run of reads at once. A single read that is larger waits for
/// capacity in `maxmemory-clients`, and is answered on a thread of its own.
pub const LIGHT_ANSWERS_BYTES_MAX: usize = MIB;
/// A read with a larger reply does not share the commit of the writes in its pipeline.
pub const SMALL_ANSWER_BYTES_MAX: usize = 64 * 1024;

/// How many bytes of encoded parts may wait for a shard's proposer. More are refused as overload.
pub const PROPOSE_QUEUE_BYTES_MAX: usize = 64 * MIB;
/// How many commands may wait for a shard's proposer.
pub const PROPOSE_QUEUE_COMMANDS_MAX: usize = 256 * 1024;
/// How much log to keep behind a snapshot, per shard, for followers that were briefly away.
pub const LOG_TAIL_BYTES: u64 = 16 * MIB as u64;

/// How many bytes of responses to another node's reads may be queued for the link to it. Beyond that, its reads are
/// refused as overload, and it retries.
pub const LINK_ANSWERS_BYTES_MAX: usize = 64 * MIB;

/// The free disk space that a node needs to start again after it has stopped: two files of its log.
pub const DISK_FREE_BYTES_MIN: u64 = 128 * MIB as u64;

/// The largest message between nodes.
pub const PEER_MESSAGE_BYTES_MAX: usize = 64 * MIB;
/// A message on a link between nodes takes no more requests or responses once it has reached this size.
pub const LINK_MESSAGE_BYTES_TARGET: usize = 4 * MIB;
/// Larger responses are sent over a link in chunks of this size.
pub const LINK_CHUNK_BYTES_MAX: usize = MIB;

/// How long a group's entries are reserved for the blocked reader that they woke, unless it finishes earlier.
pub const GRANT_MS_MAX: u64 = 1000;
/// The blocked pops of one key that are woken and not served yet. An outage leaves the outcome of these unknown.
pub const POPS_WOKEN_MAX: u64 = 256;
/// How long a read that expects to block may wait at the leader before it makes its first attempt.
pub const FIRST_ATTEMPT_DELAY_MS_MAX: u64 = 50;

/// The most entries in a block, unless `stream-node-max-entries` says otherwise.
pub const BLOCK_ENTRIES_DEFAULT: u32 = 100;
/// The most bytes in a block, unless `stream-node-max-bytes` says otherwise.
pub const BLOCK_BYTES_DEFAULT: u32 = 4096;

/// The most blocks in a section.
pub const SECTION_BLOCKS_MAX: usize = 256;
/// A log entry that needs more cold entries than this is applied on a thread of its own, which reads them as it goes.
pub const LIGHT_FETCH_BYTES_MAX: u64 = 16 * MIB as u64;
/// When a group's read needs a block from the disk, this much of what follows is fetched with it.
pub const READ_AHEAD_BYTES: u64 = 256 * KIB as u64;

/// How long a stream remembers an idempotent id, unless `stream-idmp-duration` or XCFGSET says otherwise.
pub const IDEMPOTENT_S_DEFAULT: u32 = 100;
/// The greatest value of `stream-idmp-duration` and IDMP-DURATION.
pub const IDEMPOTENT_S_MAX: u32 = 86_400;
/// How many idempotent ids a stream remembers per producer, unless `stream-idmp-maxsize` or XCFGSET says
/// otherwise.
pub const IDEMPOTENT_PAIRS_DEFAULT: u32 = 100;
/// The greatest value of `stream-idmp-maxsize` and IDMP-MAXSIZE.
pub const IDEMPOTENT_PAIRS_MAX: u32 = 10_000;
/// How many loads of `rivermark add --idempotent-id` a stream remembers.
pub const LOADS_MAX: usize = 1000;

/// How many bytes of entries one XREAD or XREADGROUP may return. It ends there as if MAXSIZE had been
/// reached. The outcome of an XREADGROUP stays in memory until its router has received it.
pub const READ_BYTES_MAX: usize = 64 * MIB;
/// How many bytes one XRANGE, XREVRANGE or command on a value may return. A larger reply is refused, because a part of
/// it would be mistaken for the whole.
pub const RANGE_BYTES_MAX: usize = 256 * MIB;
/// A blocked XREADGROUP with CLAIM checks idle times no more often than this.
pub const CLAIM_RECHECK_MS_MIN: u64 = 10;

/// How many field indexes a stream may have (for XRANGEBYSCORE). A read of one more field drops the index that was read
/// least recently. Building it again takes a scan of the stream.
pub const FIELD_INDEXES_MAX: usize = 8;
/// A field index that is not read is dropped after this many changes of the stream, or after as many as it
/// has entries if that is more.
pub const FIELD_INDEX_UNREAD_CHANGES_MIN: u64 = 65_536;
/// A field index may have this many entries, however small `history-memory` is. Reads of a field with more than either allows
/// scan the stream.
pub const FIELD_INDEX_ENTRIES_MIN: u64 = 65_536;
/// The longest value that is read as a number or a time.
pub const SCORE_BYTES_MAX: usize = 128;

/// The shortest ACKWAIT.
pub const ACK_WAIT_MS_MIN: u64 = 100;
/// The greatest value of ACKWAIT, CLOSEWAIT, PAUSE and a step of BACKOFF: 30 days.
pub const POLICY_MS_MAX: u64 = 30 * DAY_MS;
/// The most steps of BACKOFF.
pub const BACKOFF_STEPS_MAX: usize = 16;
/// The greatest value of MAXDELIVER, MAXPENDING, PREFETCH and MAXQUEUED.
pub const POLICY_COUNT_MAX: u64 = 1_000_000;
pub const MAX_QUEUED_DEFAULT: u64 = 100_000;
/// Setting ORDERFIELD reads every pending entry, so it is refused above this many.
pub const PENDING_TO_ORDER_MAX: u64 = 100_000;
/// Or above this many bytes of them. They may be on the disk, and the shard's other writes wait.
pub const PENDING_TO_ORDER_BYTES_MAX: u64 = 128 << 20;
/// How many entries a read may queue or filter before it gives up finding one to deliver.
pub const UNDELIVERED_SCAN_MAX: u64 = 128 * SLICE_ENTRIES;
/// And how many bytes of them. They may be on the disk, and the shard's other writes wait for the read.
pub const UNDELIVERED_SCAN_BYTES_MAX: usize = 16 * MIB;
/// The greatest value of RETAIN-AGE: 100 years.
pub const RETAIN_AGE_S_MAX: u64 = 36_500 * DAY_MS / 1000;
/// The longest DEADLETTER, DELAY-FIELD, ORDERFIELD, FILTER and pattern of a default policy.
pub const POLICY_NAME_BYTES_MAX: usize = 4 * KIB;
/// How many default policies a cluster may have.
pub const DEFAULT_POLICIES_MAX: usize = 256;
/// A smaller number in a DELAY-FIELD is probably seconds, which would make the entry due at once.
pub const DUE_MS_MIN: u64 = 100_000_000_000;
/// A greater one is after the year 9999, and probably microseconds.
pub const DUE_MS_MAX: u64 = 253_402_300_799_999;
/// The years 2001 to 2286 in Unix milliseconds. Other ids and numbers are counters, or times in another unit.
pub const PLAUSIBLE_TIMES_MS: std::ops::Range<u64> = 1_000_000_000_000..10_000_000_000_000;
/// The fields of trimmed jobs that a group keeps until they are dead letters, and separately those of redriven jobs.
pub const KEPT_JOBS_BYTES_MAX: usize = 256 * MIB;
/// The limit for trimmed jobs while a node is short of memory or disk space.
pub const KEPT_JOBS_BYTES_MAX_WHEN_SHORT: usize = 16 * MIB;
/// The REASON of an XNACK.
pub const NACK_REASON_BYTES_MAX: usize = 16 * 1024;
/// How many pairs of a stream name and a DEADLETTER a group remembers, to find its dead letters.
pub const DEAD_LETTER_ORIGINS_MAX: usize = 64;
/// After a change of leader, no lease ends for this long, so that workers can reconnect and acknowledge.
pub const LEASE_HOLD_MS: u64 = 15_000;
/// About how many entries a batch handles for each kind of timer. Each of its commands adds one, so that timers keep up with
/// clients.
pub const TIMER_STEPS_PER_BATCH: u64 = 1000;
/// A group with a policy deletes a consumer that has no pending entries and was not seen for this long.
pub const CONSUMER_IDLE_MS_MAX: u64 = DAY_MS;
/// For how many pairs of stream and consumer a connection's close is reported (CLOSEWAIT).
pub const CONNECTION_CONSUMERS_MAX: usize = 4096;

/// A session that sends nothing for this long (in stamped time) is forgotten.
pub const SESSION_IDLE_MS_MAX: u64 = 60 * 60 * 1000;
/// How often an idle router refreshes its sessions.
pub const SESSION_REFRESH_MS: u64 = 10 * 60 * 1000;

/// How many clients may be connected to a node, unless `maxclients` says otherwise.
pub const CLIENTS_DEFAULT: usize = 10_000;
/// How many TLS handshakes a listener runs at once. Other connections wait to be accepted.
pub const TLS_HANDSHAKES_MAX: usize = 512;
/// The longest time that a TLS handshake may take.
pub const TLS_HANDSHAKE_MS_MAX: u64 = 5_000;
/// How many connections the HTTP port keeps open, if the limit of open files allows it.
pub const HTTP_CONNECTIONS_MAX: usize = 1024;
/// How long a client may take to send an HTTP request: its headers and its body, and before the first one the TLS handshake.
pub const HTTP_REQUEST_MS_MAX: u64 = 30_000;
/// How long an HTTP client may send no further request, or read nothing of a response. Load balancers commonly reuse a
/// connection for 60 s.
pub const HTTP_IDLE_MS_MAX: u64 = 75_000;
/// How long an HTTP connection must have waited for its client before a new one may evict it.
pub const HTTP_EVICTION_MS_MIN: u64 = 100;
/// After how many idle seconds TCP keepalive probes an HTTP connection.
pub const HTTP_KEEPALIVE_S: u64 = 30;
/// How many requests of a connection may be in progress. No more are decoded until some finish.
pub const CONNECTION_REQUESTS_IN_FLIGHT_MAX: usize = 16 * 1024;
/// How many bytes of commands a connection may have in flight. The commands of other clients queue up behind them.
pub const CONNECTION_BYTES_IN_FLIGHT_MAX: usize = MIB;
/// How much input of a connection is read ahead of decoding, unless a single request needs more.
pub const CONNECTION_INPUT_BYTES_MAX: usize = MIB;
/// How many bytes of replies a client may leave unread before no more of its requests are decoded.
pub const CONNECTION_OUTPUT_BYTES_MAX: usize = 4 * MIB;
/// How many bytes of replies a client may leave unread for [`OUTPUT_SOFT_S_DEFAULT`] before it is
/// disconnected, unless `client-output-buffer-limit` says otherwise.
pub const OUTPUT_SOFT_BYTES_DEFAULT: u64 = 32 * MIB as u64;
/// For how many seconds a client may leave [`OUTPUT_SOFT_BYTES_DEFAULT`] of replies unread.
pub const OUTPUT_SOFT_S_DEFAULT: u64 = 60;
/// How many refusals ACL LOG keeps, unless `acllog-max-len` says otherwise.
pub const ACL_LOG_ENTRIES_DEFAULT: usize = 128;
/// The greatest value of `acllog-max-len`.
pub const ACL_LOG_ENTRIES_MAX: usize = 65_536;
/// How much of a key or a name an entry of ACL LOG holds. The rest is truncated.
pub const ACL_LOG_TEXT_BYTES_MAX: usize = KIB;
/// The most bytes that the commands of a transaction may take. This holds for their arguments between MULTI and
/// EXEC, and for their encoding at EXEC, because a transaction is one command of a log entry.
pub const TRANSACTION_BYTES_MAX: usize = COMMAND_BYTES_MAX;

/// How long APPEND, SETRANGE, SETBIT and BITFIELD may make a string together with its key. It must fit a command to be restored.
pub const STRING_BYTES_MAX: usize = RESTORE_PAYLOAD_BYTES_MAX;

/// The most members that SRANDMEMBER, HRANDFIELD and ZRANDMEMBER return with repeats.
pub const RANDOM_MEMBERS_MAX: u64 = 1_000_000;

/// The source of one script or library.
pub const SCRIPT_BYTES_MAX: usize = MIB;

/// The sources of all libraries.
pub const LIBRARIES_BYTES_MAX: usize = 4 * MIB;

/// The sources of all cached scripts, unless `script-cache-size` says otherwise. Those from EVAL are evicted to stay below it.
pub const SCRIPT_CACHE_BYTES_DEFAULT: usize = 32 * MIB;
/// The greatest value of `script-cache-size`. Each snapshot of the metadata shard has the whole cache.
pub const SCRIPT_CACHE_BYTES_MAX: usize = 256 * MIB;

/// How many scripts from EVAL are cached, as in Redis 7.4.
pub const EVAL_SCRIPTS_MAX: usize = 500;

/// The writes, the messages and the reply of one script. They become one command of a log entry.
pub const SCRIPT_OUTPUT_BYTES_MAX: usize = COMMAND_BYTES_MAX - MIB;
/// The same for a script whose limits are extended.
pub const EXTENDED_OUTPUT_BYTES_MAX: usize = 56 * MIB;
/// The largest encoded size of a batch with such a script. It must fit a segment of the log.
pub const EXTENDED_BATCH_BYTES_MAX: usize = EXTENDED_OUTPUT_BYTES_MAX + 3 * MIB;
/// The default of `script-timeout-ms`. A lower value is never extended.
pub const SCRIPT_MS_DEFAULT: u64 = 1000;
/// The default of `script-max-memory`. A lower value is never extended.
pub const SCRIPT_MEMORY_BYTES_DEFAULT: u64 = 64 * MIB as u64;
/// For how long a script that has failed beyond its initial limits gets only those.
pub const EXTENSION_WITHHELD_MS: u64 = 10 * 60 * 1000;

/// How deep the tables in a script's reply may be nested.
pub const SCRIPT_REPLY_DEPTH_MAX: usize = 128;

/// How many removed keys a shard remembers. If more are written and removed while a missing key is watched, EXEC aborts.
pub const REMOVED_KEYS_MAX: usize = 65_536;
/// The largest part of a transaction in an outbox message. It must fit into a command together with the message's id.
pub const OUTBOX_MESSAGE_BYTES_MAX: usize = COMMAND_BYTES_MAX - 64;
/// A shard with this many bytes of transactions in its outbox for another one refuses further transactions with it.
pub const SHARD_PAIR_BYTES_MAX: usize = 256 * MIB;
/// How long a shard keeps the outcome of an outbox message for a router that is late (in stamped time).
pub const RECEIPT_MS_MAX: u64 = 10 * 60 * 1000;
/// How long a cross-shard deletion or read blocks RENAME and COPY of its keys (in stamped time).
pub const MOVE_LEASE_MS: u64 = 3_000;

/// How many arguments an entry of the slow log has, as in Redis. The last one says how many more there were.
pub const SLOW_LOG_ARGUMENTS_MAX: usize = 32;
/// How many bytes of an argument the slow log holds, as in Redis. A note after them says how many more there
/// were.
pub const SLOW_LOG_ARGUMENT_BYTES_MAX: usize = 128;
/// A request larger than this is clipped for the slow log before it runs, so that its bytes are not kept
/// until it finishes.
pub const SLOW_LOG_REQUEST_BYTES_KEPT: usize = 4 * KIB;
/// The greatest value of `slowlog-max-len`.
pub const SLOW_LOG_ENTRIES_MAX: u64 = 100_000;
/// How many samples the latency monitor keeps per event, as in Redis.
pub const LATENCY_SAMPLES_MAX: usize = 160;
/// How many channels and patterns a connection may subscribe to.
pub const SUBSCRIPTIONS_MAX: usize = 65_536;
/// How many bytes of messages may wait for a subscriber, unless `client-output-buffer-limit` says otherwise.
pub const SUBSCRIBER_BYTES_DEFAULT: u64 = 32 * MIB as u64;
/// The longest channel or pattern.
pub const CHANNEL_BYTES_MAX: usize = 4 * KIB;
/// The longest name for SENTINEL, and the longest channel or pattern that stands for its events.
pub const SENTINEL_NAME_BYTES_MAX: usize = 128;
/// How many names a node remembers for Sentinel's events, besides those of `sentinel-names`.
pub const SENTINEL_NAMES_MAX: usize = 64;
/// With `sentinel-open`, the most arguments of a request before the client has authenticated. Lettuce subscribes to more than
/// ten events at once.
pub const SENTINEL_ARGUMENTS_MAX: usize = 32;
/// How many bytes of lines a MONITOR connection may leave unread before it is disconnected.
pub const MONITOR_BYTES_MAX: usize = 8 * MIB;
/// How many bytes of an argument a MONITOR line shows, before escaping. A note after them says how many more
/// there were.
pub const MONITOR_ARGUMENT_BYTES_MAX: usize = 4 * KIB;
/// How many arguments a MONITOR line shows. A note after them says how many more there were.
pub const MONITOR_ARGUMENTS_MAX: usize = 256;
/// The greatest number of seconds that DEBUG SLEEP accepts.
pub const DEBUG_SLEEP_S_MAX: u64 = 60;
/// How far DEBUG SET-CLOCK-SKEW may offset a clock, in either direction.
pub const DEBUG_CLOCK_SKEW_MS_MAX: u64 = 60 * 60 * 1000;

/// How many history files a node keeps open.
pub const HISTORY_FILES_OPEN_MAX: usize = 128;

/// The largest chunk of a snapshot, both in its file and on its way to another node.
pub const SNAPSHOT_CHUNK_BYTES_MAX: usize = MIB;
/// The largest metadata of a snapshot: log position and membership.
pub const SNAPSHOT_META_BYTES_MAX: usize = MIB;

/// The largest value in the rebuildable cache. Larger ones would not be stored in the one file that it syncs.
pub const CACHE_VALUE_BYTES_MAX: usize = 64 * KIB - 1;
/// The largest key in the rebuildable cache.
pub const CACHE_KEY_BYTES_MAX: usize = KIB;

/// The most nodes in a cluster, including those that run no replicas.
pub const NODES_MAX: usize = 256;
/// The longest name of a zone.
pub const ZONE_BYTES_MAX: usize = 255;
/// The most shards that hold streams.
pub const SHARDS_MAX: usize = 1024;
/// The most replicas of a shard.
pub const SHARD_REPLICAS_MAX: usize = 9;
/// The longest `host:port` of a node: a DNS host name, brackets, a colon and a port.
pub const ADDRESS_BYTES_MAX: usize = 262;

/// The largest definition of a user: its name, passwords, patterns and rules. Every node compiles them. The
/// rules of a single ACL SETUSER must not be longer than this either.
pub const USER_BYTES_MAX: usize = 64 * KIB;
/// The largest size of all users' definitions together. They are part of the topology, which nodes send each
/// other as a whole.
pub const USERS_BYTES_MAX: usize = 4 * MIB;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

const _: () = assert!(BATCH_BYTES_MAX + MIB < PEER_MESSAGE_BYTES_MAX, "a batch fits a peer message");
const _: () = assert!(EXTENDED_BATCH_BYTES_MAX + 2 * MIB < PEER_MESSAGE_BYTES_MAX);
const _: () = assert!(SESSION_REFRESH_MS * 4 < SESSION_IDLE_MS_MAX, "a live router keeps its sessions");
const _: () = assert!(UNAUTHENTICATED_BULK_BYTES_MAX < REQUEST_BULK_BYTES_MAX);
const _: () = assert!(REQUEST_BULK_BYTES_MAX < REQUEST_BYTES_MAX);
const _: () = assert!(SNAPSHOT_CHUNK_BYTES_MAX + MIB < PEER_MESSAGE_BYTES_MAX, "a chunk fits a peer message");
const _: () = assert!(USER_BYTES_MAX < USERS_BYTES_MAX && USERS_BYTES_MAX * 4 < PEER_MESSAGE_BYTES_MAX);
const _: () = assert!(LINK_MESSAGE_BYTES_TARGET + BATCH_BYTES_MAX + MIB < PEER_MESSAGE_BYTES_MAX);

/// The most that the transactions in transit at a standby's point may change. A point with more is not used.
pub const COMPLETION_BYTES_MAX: usize = 8 << 20;
/// How long a source keeps a point that nobody reads. A follower that is away for longer compares all keys.
pub const POINT_IDLE_MS_MAX: u64 = 60_000;
/// How many standbys a cluster remembers, so that an erasure can name them.
pub const KNOWN_STANDBYS_MAX: usize = 32;
