//! How commands differ from the Redis commands of the same name, and why. `docs/reference/commands.md` lists
//! these differences. Every command must be in one of the two lists, so that a new one cannot be added
//! without deciding which.

const OWN: &str = "This command is Rivermark's own. Redis does not have it.";
const ARGUMENTS_FIRST: &str = "Arguments are checked before the key is looked up.";
const SCRIPTS: &str =
    "Has limits, and needs its keys on one shard: see [scripts](../programming/scripts.md).";
const KILL: &str = "Ends the scripts and functions of all shards that have run for 200 ms, even if they have written. Their writes are undone.";
const MOVES_WHEN_FULL: &str = "Also works at `maxmemory`.";
const REPEATS: &str = "A negative count may ask for at most a million members.";
const SUBSCRIPTION: &str = "Is refused in a transaction. A subscriber that [may have missed a message](../programming/values.md#pubsub) is disconnected.";
const PUBLICATION: &str = "Counts the receivers in the whole cluster, and needs a majority of its nodes.";
const SUBSCRIBERS: &str = "Covers the whole cluster, or with `cluster-redirects` the node.";

/// Full names of commands, and how they differ.
pub(super) const DIFFERENCES: &[(&str, &str)] = &[
    // Streams.
    (
        "xack",
        "Ids are checked before the key is looked up, so an invalid id is an error even if the key does not \
         exist.",
    ),
    (
        "xadd",
        "An entry larger than 16 MiB is refused, because it must reach the followers within an election \
         timeout. With a DELAY-FIELD, an entry can be [delayed](policies.md#delayed-entries).",
    ),
    (
        "xcfgset",
        "RETAIN-AGE, RETAIN-BYTES, RETAIN-ACKED, DELAY-FIELD, GAP-ERROR and FULL-ERROR are Rivermark's own: see [policies](policies.md).",
    ),
    ("xclaim", ARGUMENTS_FIRST),
    ("xdefault|del", OWN),
    ("xdefault|help", OWN),
    ("xdefault|list", OWN),
    ("xdefault|set", OWN),
    ("xlimit|help", OWN),
    ("xlimit|list", OWN),
    ("xlimit|set", OWN),
    ("xgroup|redrive", OWN),
    ("xgroup|setpolicy", OWN),
    ("ximport|begin", OWN),
    ("ximport|end", OWN),
    ("ximport|help", OWN),
    ("ximport|identity", OWN),
    ("ximport|set", OWN),
    ("ximport|write", OWN),
    ("xstandby|archived", OWN),
    ("xstandby|changes", OWN),
    ("xstandby|commit", OWN),
    ("xstandby|follow", OWN),
    ("xstandby|help", OWN),
    ("xstandby|info", OWN),
    ("xstandby|point", OWN),
    ("xstandby|promote", OWN),
    ("xstandby|read", OWN),
    ("xstandby|rename", OWN),
    ("xstandby|report", OWN),
    ("xstandby|stage", OWN),
    ("xinfo|count", OWN),
    ("xinfo|export", OWN),
    ("xinfo|identity", OWN),
    ("xinfo|policy", OWN),
    ("xdel", "Like XACK."),
    ("xnack", "DELAY and REASON are Rivermark's own: see [policies](policies.md#failures)."),
    (
        "xrange",
        "A range of more than 256 MiB is refused, not truncated: use COUNT. DELAYED is Rivermark's own.",
    ),
    (
        "xread",
        "Streams on several shards can be read together: the part of each shard is atomic, the whole is \
         not. A reply has at most 64 MiB of entries.",
    ),
    (
        "xreadgroup",
        "Like XREAD. The group's existence is checked on all shards before any entry is delivered.",
    ),
    ("xrevrange", "Like XRANGE."),
    (
        "xsetid",
        "With FORCE before it, MAXDELETEDID may be greater than the last id, as Redis 7.0 allows. \
         `rivermark import` uses that.",
    ),
    ("xgroup|create", "Arguments are checked before the key is looked up."),
    (
        "xgroup|setid",
        "Wakes blocked readers, because moving the group back makes entries available to them. \
         Arguments are checked before the key is looked up.",
    ),
    (
        "xinfo|stream",
        "With FULL, more than 256 MiB are refused, not truncated: use COUNT. `radix-tree-keys` and \
         `radix-tree-nodes` count blocks of entries.",
    ),
    ("xdeldamaged", OWN),
    ("xrangebyscore", OWN),
    (
        "xtrim",
        "A block that a trim has emptied is removed, so later trims with `~` can stop at different entries than in Redis.",
    ),
    // Keys, and their memory.
    (
        "hexpire",
        "At a memory limit, it is refused unless it has XX or GT, or deletes at once: a first deadline takes memory.",
    ),
    ("hexpireat", "Like HEXPIRE."),
    ("hpexpire", "Like HEXPIRE."),
    ("hpexpireat", "Like HEXPIRE."),
    ("hgetex", "At a memory limit, it is refused if it has a time."),
    ("msetex", "Needs its keys on one shard."),
    ("pfcount", "Is a read: it does not store the count in the string."),
    ("sunioncard", "Counts exactly, also with APPROX."),
    ("mget", "Keys on several shards are read shard by shard."),
    ("hscan", ARGUMENTS_FIRST),
    ("sscan", ARGUMENTS_FIRST),
    ("lindex", ARGUMENTS_FIRST),
    ("lset", ARGUMENTS_FIRST),
    ("zadd", "A score is a decimal number or `inf`, and -0 is stored as 0."),
    ("zscan", ARGUMENTS_FIRST),
    ("getex", ARGUMENTS_FIRST),
    ("lmove", MOVES_WHEN_FULL),
    ("blmove", MOVES_WHEN_FULL),
    ("rpoplpush", MOVES_WHEN_FULL),
    ("brpoplpush", MOVES_WHEN_FULL),
    ("hrandfield", REPEATS),
    ("srandmember", REPEATS),
    ("zrandmember", REPEATS),
    ("eval", SCRIPTS),
    ("evalsha", SCRIPTS),
    ("fcall", SCRIPTS),
    ("eval_ro", SCRIPTS),
    ("evalsha_ro", SCRIPTS),
    ("fcall_ro", SCRIPTS),
    ("script|kill", KILL),
    ("function|kill", KILL),
    ("mset", "Keys on several shards are set as by a transaction."),
    (
        "function|load",
        "Loading the very same code again is no error, because cluster clients send it to every node.",
    ),
    ("function|stats", "Never names a running function."),
    ("copy", "Like RENAME. DB accepts any database."),
    (
        "dbsize",
        "Returns the sum over all shards. They are queried in parallel, so the sum is not a point-in-time count.",
    ),
    ("del", "Keys on several shards are deleted shard by shard: each part is atomic, the whole is not."),
    (
        "dump",
        "The format is Rivermark's own. The result is at most as large as RESTORE accepts (just under 16 \
         MiB).",
    ),
    ("exists", "Keys on several shards are looked up shard by shard."),
    ("flushall", "Deletes the keys shard by shard. ASYNC and SYNC do the same."),
    ("flushdb", "Like FLUSHALL."),
    ("keys", "Queries each shard, and returns the keys in no particular order."),
    ("memory|doctor", "The report has its own wording, and is about what Rivermark measures."),
    (
        "memory|malloc-stats",
        "Replies like a Redis without jemalloc, because the allocator has no statistics.",
    ),
    (
        "memory|purge",
        "Refused: the allocator returns unused memory automatically, and has no call to force it.",
    ),
    (
        "memory|stats",
        "Has fewer fields, only those that are measured. `total.allocated` is the resident memory.",
    ),
    (
        "memory|usage",
        "SAMPLES is checked but has no effect, because blocks of entries are counted, not sampled.",
    ),
    ("object|encoding", "Depends only on the type."),
    ("object|freq", "Refused: accesses to keys are not tracked."),
    ("object|idletime", "Refused: accesses to keys are not tracked."),
    ("randomkey", "Chooses from the keys of the whole cluster."),
    (
        "rename",
        "Between two shards, commands for the new key wait until it has arrived, and it is refused inside a transaction.",
    ),
    ("renamenx", "Like RENAME."),
    (
        "restore",
        "Accepts what was dumped here, and streams and values that were dumped by Redis 5.0 or later, or by Valkey. \
         IDLETIME and FREQ are checked, because tools that copy keys send them, but they have no \
         effect: nothing is evicted here.",
    ),
    ("restore-asking", "Like RESTORE."),
    ("scan", "The cursor must be a decimal number. An empty string is an error."),
    ("touch", "Like EXISTS, because there is no last access time to update."),
    ("unlink", "Like DEL, which frees the memory at once."),
    // Connections and transactions.
    ("asking", "Has no effect, because any node answers for any key."),
    (
        "auth",
        "Replies LOADING while the node starts, because the node does not know yet which users were revoked.",
    ),
    (
        "client|caching",
        "Refused: keys are not tracked. A MULTI directly after it is aborted, so that no client caches its replies.",
    ),
    ("client|info", "Like CLIENT LIST."),
    (
        "client|kill",
        "Covers this node, or with `client-list-scope` the cluster. Connections have the type `normal` or `pubsub`.",
    ),
    (
        "client|list",
        "Covers this node, or with `client-list-scope` the cluster. `argv-mem`, `rbs`, `rbp` and `io-thread` are missing, because \
         there are no such statistics.",
    ),
    (
        "client|no-evict",
        "It exempts the connection from `maxmemory-clients`, which counts only unread replies and messages.",
    ),
    (
        "client|no-touch",
        "CLIENT LIST shows it, but it has no other effect: accesses to keys are not tracked.",
    ),
    ("client|pause", "Pauses only the clients of this node."),
    ("client|tracking", "ON is accepted only with OPTIN, and without REDIRECT: keys are not tracked."),
    ("client|unblock", "Covers this node, or with `client-list-scope` the cluster."),
    (
        "exec",
        "Over several shards it is all or nothing, but others may see one shard's part before another's; with WATCH \
         the reply is CROSSSLOT. Its commands may take 16 MiB together. Commands about connections and nodes are not part of the log entry.",
    ),
    ("hello", "`mode` is `cluster`, and `role` is always `master`, because any node accepts writes."),
    ("psubscribe", SUBSCRIPTION),
    ("ssubscribe", SUBSCRIPTION),
    ("subscribe", SUBSCRIPTION),
    ("publish", PUBLICATION),
    ("spublish", PUBLICATION),
    ("pubsub|channels", SUBSCRIBERS),
    ("pubsub|numpat", SUBSCRIBERS),
    ("pubsub|numsub", SUBSCRIBERS),
    ("pubsub|shardchannels", SUBSCRIBERS),
    ("pubsub|shardnumsub", SUBSCRIBERS),
    ("readonly", "Has no effect: any node answers for any key, and reads see every acknowledged write."),
    ("readwrite", "Like READONLY."),
    ("select", "Is allowed in a cluster, because the number of the database is part of a key's identity."),
    (
        "watch",
        "If the key is missing, EXEC also aborts after over 65,536 other keys of its shard were written and removed, or over 1,024 were flushed.",
    ),
    // Users.
    (
        "acl|deluser",
        "Deletes the users from the whole cluster. A blocked read gets the reply NOAUTH before its \
         connection is closed.",
    ),
    ("acl|load", "Refused: users are stored by the cluster, not in a file."),
    ("acl|log", "Lists only the denials on this node."),
    ("acl|save", "Like ACL LOAD."),
    (
        "acl|setuser",
        "Changes the user permanently on every node. `%R` without `~` and a selector within another are \
         errors, because they make no sense.",
    ),
    // The node and the cluster.
    (
        "bgrewriteaof",
        "Takes snapshots as BGSAVE does. The log before them is then purged, which is the purpose of \
         rewriting it.",
    ),
    (
        "bgsave",
        "Takes a snapshot of each replica on this node. Acknowledged writes are on disk even without it.",
    ),
    ("cluster|countkeysinslot", "Any node answers for any slot."),
    ("cluster|getkeysinslot", "Any node answers for any slot."),
    (
        "cluster|info",
        "The counters of the cluster bus are 0, because there is no such bus. `cluster_enabled` is added at \
         the end.",
    ),
    ("cluster|links", "Is always empty, because nodes talk over their RPC ports and not over a cluster bus."),
    (
        "cluster|myshardid",
        "A node has replicas of several shards. The reply is a shard that the node leads, or else one that \
         it holds.",
    ),
    (
        "cluster|nodes",
        "Slots are listed with the leader of their shard, so a node may have the slots of several shards.",
    ),
    (
        "cluster|replicas",
        "As in CLUSTER NODES, a node that leads any shard counts as a leader and follows nobody.",
    ),
    (
        "cluster|shards",
        "A node that leads any shard is not listed as a follower of others. `replication-offset` is 0; \
         `rivermark cluster status` shows the positions in the logs.",
    ),
    ("cluster|slaves", "Like CLUSTER REPLICAS."),
    (
        "cluster|slots",
        "A node that leads any shard is not listed as a follower of others, because clients remember one role for \
         each node.",
    ),
    ("command|docs", "The reply has neither arguments nor history."),
    ("command|list", "There are no modules, so FILTERBY MODULE finds nothing."),
    (
        "config|get",
        "Returns the settings of the cluster, the parameters of this node, and fixed values that clients \
         ask for. The other parameters of Redis are missing.",
    ),
    ("config|resetstat", "Affects only this node."),
    (
        "config|rewrite",
        "Writes the parameters of this node to its TOML file. The settings of the cluster are replicated \
         and need no file.",
    ),
    (
        "config|set",
        "Changes settings of the cluster on all nodes, and other parameters only on this node. All values \
         are checked before any is set.",
    ),
    (
        "debug",
        "Has only HELP, LOG, OBJECT, PROTOCOL, SET-CLOCK-SKEW, SET-DISK-DELAY, SLEEP and SET-ACTIVE-EXPIRE 1. SLEEP pauses \
         the clients of this node but not its replicas, because the other nodes would elect new \
         leaders.",
    ),
    (
        "failover",
        "Refused, as in Redis Cluster: each shard elects its leader, and SHUTDOWN transfers leadership.",
    ),
    (
        "info",
        "Has only the fields that are measured. RDB stands for snapshots, AOF for the log, and `used_memory` for \
         resident memory. The key count is cluster-wide, and everything else is about this node. XREAD \
         looks up each key once, where Redis does so twice.",
    ),
    (
        "lastsave",
        "Returns the time of the last SAVE or BGSAVE, or the node's start time. Replicas also take snapshots when \
         their log has grown.",
    ),
    (
        "latency|doctor",
        "The report has its own wording, and gives advice about disks and quorums instead of a single \
         thread.",
    ),
    (
        "latency|graph",
        "The events are `command` and `fast-command` (from submission to reply), `log-sync` (fdatasync of \
         the log) and `raft-commit` (from proposal to apply).",
    ),
    (
        "latency|histogram",
        "Durations run from submission to reply, including disk and quorum. The bounds are powers of two.",
    ),
    (
        "latency|history",
        "The events are `command` and `fast-command` (from submission to reply), `log-sync` (fdatasync of \
         the log) and `raft-commit` (from proposal to apply).",
    ),
    (
        "latency|latest",
        "The events are `command` and `fast-command` (from submission to reply), `log-sync` (fdatasync of \
         the log) and `raft-commit` (from proposal to apply).",
    ),
    ("latency|reset", "Affects only this node."),
    ("lolwut", "Returns only the version, without a picture."),
    (
        "monitor",
        "Shows at most 256 arguments of a command, and at most 4 KiB of each. A connection that does not \
         read its lines is closed once 8 MiB of them are waiting.",
    ),
    ("replicaof", "Refused, as in Redis Cluster: replicas follow the leader of their shard."),
    (
        "role",
        "Is always `master` without replicas, because any node accepts writes. The offset is the number of \
         log entries that this node has applied.",
    ),
    ("sentinel|ckquorum", "Every node counts as a sentinel."),
    (
        "sentinel|get-master-addr-by-name",
        "Accepts any name. The master is the node that leads the only stream shard, or else the metadata shard.",
    ),
    ("sentinel|master", "Accepts any name. The times of pings and the settings of Sentinel are missing."),
    ("sentinel|masters", "Lists the same node under each name of the setting `sentinel-names`."),
    ("sentinel|replicas", "Is always empty, as in ROLE: every node is a master."),
    ("sentinel|sentinels", "Lists the other nodes, but no routers."),
    ("sentinel|slaves", "Like SENTINEL REPLICAS."),
    ("save", "Takes snapshots of this node's replicas while the node keeps serving requests."),
    (
        "shutdown",
        "Like SIGTERM: the node transfers leadership, completes the requests in flight and exits. NOW \
         waits neither for the transfer nor for workers to record their jobs. ABORT is refused once the \
         shutdown has begun.",
    ),
    ("slaveof", "Like REPLICAOF."),
    (
        "slowlog|get",
        "Durations run from submission to reply, including disk and quorum, but without the time that a \
         read blocks. This is why the default of `slowlog-log-slower-than` is 100,000. A transaction is a \
         single entry, EXEC.",
    ),
    ("slowlog|len", "Counts only the entries of this node."),
    ("slowlog|reset", "Affects only this node."),
    ("time", "Returns the time of this node. Ids and deadlines follow the clock of their shard's leader."),
    (
        "wait",
        "A quorum already has every acknowledged write. So it waits for further replicas only if they are following, and for a second at most.",
    ),
    (
        "waitaof",
        "Like WAIT: every acknowledged write is already on the disks of a quorum. The leader's disk counts \
         as the local one.",
    ),
];
