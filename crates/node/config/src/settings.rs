//! Every setting of a node, one row each.
//!
//! The rows yield [`Config`], the keys of the file, the `RIVERMARK_…` variables, the flags of `rivermark server`, the
//! parameters of CONFIG, `deploy/rivermark.toml` and `docs/reference/settings.md`. A row reads:
//!
//! ```text
//! /// A summary in one line: the flag's help, and the text in the docs.
//! /// Details, for the sample file and `--help`.
//! "the-name" the_name: Type = default, min(1), max(9), flag("N");
//! ```
//!
//! - The type determines the possible values, and whether they are secret ([`Secret`]).
//! - `Live<…>` may change while the node runs. Code that needs the value calls `config.the_name.get()` each time.
//! - The calls after the default are methods of [`NodeSetting`].
//! - After changing a row, `UPDATE_DOCS=1 cargo test -p rivermark-config` writes the sample file and the docs.
//!
//! No setting here may influence what replicas apply. The settings of the cluster may, because they are replicated.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use rivermark_protocol::RedisVersion;
use rivermark_types::limits;
use serde::Serialize;

use super::kinds::{ClientListScope, ConsoleMode, DebugAccess, LogFormat, RedisMode, Role, Secret};
use super::live::Live;
use super::node_setting::{NodeSetting, SettingType, Unit, settings};
use super::redis_version::ReportedVersion;
use super::{AuthClients, InitialNode, List};
use crate::output_limits::OutputLimits;

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

settings! {
    ["This node"]
    /// The id of this node, unique in the cluster.
    /// Ids start at 1. A node keeps its id when it moves or loses its disk.
    "node-id" node_id: u64 = 1, min(1), flag("N");
    /// For a router: its IP address, from which it derives its id instead of `node-id`; empty: none.
    /// It is for routers that share one configuration. Two ids differ if the addresses differ only in their last 19 bits. Other
    /// IPv6 addresses share an id with a chance of 1 in 524,288.
    "node-id-from-ip" node_id_from_ip: String = String::new(), flag("IP");
    /// Whether this node holds data or only serves clients.
    /// A "replica" holds shards and serves clients. A "router" only serves clients.
    "role" role: Role = Role::Replica, flag("ROLE");
    /// The failure domain of this node, such as an availability zone or a rack; empty: none.
    /// Once every node has one, the cluster spreads the replicas of each shard over the zones.
    "zone" zone: String = String::new(), flag("NAME");
    /// The directory where this node keeps its data.
    /// Each node needs its own directory.
    "data-dir" data_dir: PathBuf = PathBuf::from("rivermark-data"), flag("DIR");
    /// The number of threads that serve clients and other nodes; 0: one for each core.
    /// The log writer has its own thread.
    "io-threads" io_threads: usize = 0;
    /// How long this node may take to stop, in milliseconds.
    /// During this time, it transfers its leadership and completes the requests in flight.
    "shutdown-ms-max" shutdown_ms_max: u64 = 10_000, unit(Unit::Milliseconds);

    ["Where clients connect"]
    /// The address that clients connect to.
    /// 0.0.0.0 stands for all addresses of this machine.
    "bind" bind: IpAddr = LOOPBACK, flag("IP");
    /// The port that clients connect to; 0: only the TLS port.
    "port" port: u16 = 6379, flag("PORT");
    /// The port that clients connect to over TLS; 0: none.
    /// Clients can use TLS 1.2 or 1.3.
    "tls-port" tls_port: u16 = 0, flag("PORT");
    /// The certificate of this node, followed by any intermediate certificates (PEM).
    /// Certificates and keys are reloaded on SIGHUP and when their files change.
    "tls-cert-file" tls_cert_file: PathBuf = PathBuf::new(), flag("FILE");
    /// The private key of the certificate (PEM).
    "tls-key-file" tls_key_file: PathBuf = PathBuf::new(), flag("FILE");
    /// The CAs that sign the certificates of clients and nodes (PEM).
    "tls-ca-cert-file" tls_ca_cert_file: PathBuf = PathBuf::new(), flag("FILE");
    /// Whether clients of the TLS port must present a certificate.
    /// With "optional", they need none, but if they present one, it must be valid.
    "tls-auth-clients" tls_auth_clients: AuthClients = AuthClients::Yes, flag("WHETHER");

    ["Where other nodes and tools connect"]
    /// Whether nodes use mutual TLS between each other.
    /// They present the same certificates as to clients. The value must be the same on all nodes, so stop all of them to
    /// change it.
    "tls-cluster" tls_cluster: bool = false, flag("BOOL");
    /// The secret with which nodes authenticate to each other, the same on every node.
    /// It needs at least 16 characters; `rivermark secret` generates one. To change it, set "OLD NEW" on one node after
    /// another, and then "NEW" in the same way.
    "cluster-secret" cluster_secret: Secret = Secret::default();
    /// A file that contains the secret, instead of `cluster-secret`.
    "cluster-secret-file" cluster_secret_file: PathBuf = PathBuf::new();
    /// Whether nodes without the secret are accepted too.
    /// This is for introducing the secret into a running cluster, node by node.
    "cluster-secret-optional" cluster_secret_optional: bool = false;
    /// Whether everybody who can reach the RPC port may act as a node, without a secret or `tls-cluster`.
    /// Otherwise such a node listens only on loopback, and admits only named logins, its own user and root. Set it only if
    /// something else guards the port, because its callers can read and write all data without a password.
    "rpc-trusted-network" rpc_trusted_network: bool = false, flag("BOOL");
    /// The address that other nodes connect to.
    "rpc-address" rpc_address: SocketAddr = SocketAddr::new(LOOPBACK, 16379), flag("IP:PORT");
    /// The address for the console, health checks, metrics and status.
    "http-address" http_address: SocketAddr = SocketAddr::new(LOOPBACK, 8379), flag("IP:PORT");

    ["Advertised addresses, if they differ: behind NAT, in containers, or with 0.0.0.0"]
    /// The address for clients, if it differs from `bind` and `port`.
    "advertise-resp-address" advertise_resp_address: String = String::new(), flag("HOST:PORT");
    /// The address for clients that use TLS.
    "advertise-resp-tls-address" advertise_resp_tls_address: String = String::new(), flag("HOST:PORT");
    /// The address for other nodes.
    "advertise-rpc-address" advertise_rpc_address: String = String::new(), flag("HOST:PORT");
    /// The address for operator tools.
    "advertise-http-address" advertise_http_address: String = String::new(), flag("HOST:PORT");
    /// A second port for clients, whose replies name nodes by `external-addresses`; 0: none.
    /// Publish or forward it for clients outside the nodes' network, while those inside use `port`. It has no TLS.
    "external-port" external_port: u16 = 0, flag("PORT");
    /// Where clients outside the nodes' network reach advertised addresses, as a list of ADVERTISED=EXTERNAL.
    /// List the RESP, RPC and HTTP addresses of all nodes, such as "node-2:6379=127.0.0.1:6380". They are given to clients of
    /// `external-port`, and to the console and subcommands when these use the external HTTP address of this node.
    "external-addresses" external_addresses: List = List::default(), flag("PAIRS");

    ["A new cluster"]
    /// The nodes that bootstrap the cluster; empty: this node bootstraps a single-node cluster.
    /// For a new cluster, the list must be the same on every node, and needs at least as many nodes as `replication` says.
    /// Later it only supplies addresses to try when a node is unreachable at its recorded one.
    /// The other nodes must be able to connect to this one, so set `bind`, `rpc-address` and
    /// `http-address` to its own address or 0.0.0.0. If you use `tls-port`, add a `resp-tls-address` to each node.
    "initial-nodes" initial_nodes: Vec<InitialNode> = Vec::new(), examples(&[
        r#"{ id = 1, rpc-address = "10.0.0.1:16379", resp-address = "10.0.0.1:6379", http-address = "10.0.0.1:8379" }"#,
        r#"{ id = 2, rpc-address = "10.0.0.2:16379", resp-address = "10.0.0.2:6379", http-address = "10.0.0.2:8379" }"#,
        r#"{ id = 3, rpc-address = "10.0.0.3:16379", resp-address = "10.0.0.3:6379", http-address = "10.0.0.3:8379" }"#,
    ]);
    /// How long a node with an empty data directory waits before it bootstraps a new cluster, in milliseconds.
    /// If the node has lost its disk, the members of its cluster contact it within that time, and it joins them instead.
    "bootstrap-delay-ms" bootstrap_delay_ms: u64 = 2000, unit(Unit::Milliseconds);
    /// A DNS name with the addresses of all nodes, and their RPC port; empty: none.
    /// A node bootstraps a new cluster only once every address of the name has answered that it belongs to none. That
    /// protects a cluster whose initial nodes have all lost their disks while the others are starting.
    "discovery-name" discovery_name: String = String::new(), flag("HOST:PORT");
    /// The number of stream shards in a new cluster.
    /// One shard behaves like one Redis, and several have the rules of Redis Cluster. An existing cluster ignores it: use
    /// `rivermark cluster reshard`.
    "shards" shards: u32 = 1, min(1), flag("N");
    /// The number of replicas of each shard in a new cluster.
    /// Three replicas survive the loss of one node, and five the loss of two. An existing cluster ignores it: use
    /// `rivermark cluster set-replication`.
    "replication" replication: u32 = 3, min(1), flag("N");
    /// A TOML file with the numbers of `nodes`, `shards` and `replication` that the cluster is to have; empty: none.
    /// It is read every second. The cluster pursues a number once it has changed in the files of all nodes that respond, but it
    /// removes no node for it.
    "goal-file" goal_file: PathBuf = PathBuf::new(), flag("FILE");

    ["Leaders and elections"]
    /// The time between a leader's heartbeats, in milliseconds.
    "heartbeat-ms" heartbeat_ms: u64 = 100, min(1), unit(Unit::Milliseconds);
    /// The shortest time without a heartbeat after which a follower starts an election, in milliseconds.
    /// Each timeout is chosen at random between this and `election-max-ms`.
    "election-min-ms" election_min_ms: u64 = 300, unit(Unit::Milliseconds);
    /// The longest time without a heartbeat after which a follower starts an election, in milliseconds.
    "election-max-ms" election_max_ms: u64 = 600, unit(Unit::Milliseconds);
    /// Whether a leader that its followers have just confirmed may answer reads without asking them again.
    /// A lease lasts for 70% of `election-min-ms`. Reads then depend on clocks: a read may miss the latest
    /// writes if the monotonic clock of one machine stops while the others keep running, as when a virtual machine is
    /// suspended. If the process of a leader dies, it is replaced about 0.6 s later than without leases. The value must be
    /// the same on all nodes, so stop all of them to change it.
    "lease-reads" lease_reads: bool = false;

    ["Memory and disk"]
    /// How many bytes of entries this node keeps in memory; 0: a quarter of the machine's or container's memory.
    /// The other entries are read from the disk, so reaching it refuses nothing. It must be at least 16mb.
    "history-memory" history_memory: Live<u64> = Live::new(0), unit(Unit::Bytes), flag("SIZE");
    /// How many bytes the data directory may take; 0: as many as its file system has.
    /// Near that limit, commands that need more are refused. Leave about 1gb for the log and the reserve.
    "maxdisk" maxdisk: Live<u64> = Live::new(0), unit(Unit::Bytes), flag("SIZE");
    /// A shard takes a snapshot and purges its log once the log has grown by this many MiB.
    "snapshot-log-mib" snapshot_log_mib: u64 = 64, min(1), unit(Unit::Mebibytes);
    /// The maximum MiB of purged log files that are kept for reuse, which is faster than creating new ones.
    "log-spare-mib" log_spare_mib: u64 = 256, unit(Unit::Mebibytes);
    /// How fast this node receives the replicas that move to it, in MiB per second; 0: no limit.
    /// It must exceed the rate at which clients write to a shard. A node that has lost its disk is filled without a limit.
    "move-mib-per-second" move_mib_per_second: Live<u64> = Live::new(64), unit(Unit::Mebibytes), flag("N");
    /// How fast the log, snapshots and history files are checked for damage, in MiB per second; 0: no checks.
    /// Damaged data is rebuilt from the other nodes. Every start checks the data as well.
    "scrub-mib-per-second" scrub_mib_per_second: u64 = 16, unit(Unit::Mebibytes);
    /// The time between checks for damage, and from startup to the first check, in seconds.
    "scrub-interval-seconds" scrub_interval_seconds: u64 = 86_400, min(1), unit(Unit::Seconds);

    ["Clients"]
    /// The maximum number of simultaneous client connections.
    "maxclients" maxclients: Live<usize> = Live::new(limits::CLIENTS_DEFAULT), min(1), live_max(1 << 20), flag("N");
    /// Whether clients on other machines are refused as long as there is no password.
    "protected-mode" protected_mode: Live<bool> = Live::new(true), flag("BOOL");
    /// The password of the user "default", as long as ACL SETUSER has not defined that user; empty: none.
    "requirepass" requirepass: Live<Secret> = Live::new(Secret::default());
    /// A file whose first line is that password, instead of `requirepass`.
    /// It is reloaded on SIGHUP and when it changes. If it becomes blank or unreadable, the password stays in force.
    "requirepass-file" requirepass_file: PathBuf = PathBuf::new(), flag("FILE");
    /// A file whose first line is a second password of "default", for the time in which clients change to a new one.
    /// It is reloaded like `requirepass-file`. While it is missing or blank, there is no second password.
    "requirepass-second-file" requirepass_second_file: PathBuf = PathBuf::new(), flag("FILE");
    /// How many bytes of its replies a client may leave unread before it is disconnected.
    /// Each class of clients has three numbers, as in Redis: a client is disconnected at once if it exceeds the first, or if
    /// it exceeds the second for as many seconds as the third says. 0: no limit. Subscribers have the class "pubsub", all others "normal".
    /// In "normal", those seconds begin again whenever the client reads.
    "client-output-buffer-limit" client_output_buffer_limit: Live<OutputLimits> = Live::new(OutputLimits::default());
    /// How many bytes of streams and values this node may hold. Above that, commands that need more are refused; 0: no limit.
    /// It counts entries on the disk too. To limit only the memory for entries, set `history-memory`.
    "maxmemory" maxmemory: Live<u64> = Live::new(0), unit(Unit::Bytes);
    /// How many bytes of replies and messages all clients together may leave unread; 0: no limit.
    /// Near that, the replies of slow clients are spooled to disk. Above it, clients that have stopped reading are disconnected.
    "maxmemory-clients" maxmemory_clients: Live<u64> = Live::new(64 << 20), unit(Unit::Bytes);
    /// How many bytes of requests a client may send ahead while it reads no replies. They wait in a temporary file in `data-dir`.
    /// A client that sends more is disconnected.
    "client-spool-limit" client_spool_limit: Live<u64> = Live::new(1 << 30), unit(Unit::Bytes);
    /// How many bytes the spooled requests and replies of all clients may take on the disk.
    /// They never take more than half of the space that is left for data. Above either limit, the client with the most is disconnected.
    "maxdisk-clients" maxdisk_clients: Live<u64> = Live::new(8 << 30), unit(Unit::Bytes);
    /// The CPU time after which a script of this node's clients fails, and writes nothing. The other writes of its shard wait meanwhile.
    /// From 1000 on, it is extended while the script works through existing data.
    "script-timeout-ms" script_timeout_ms: Live<u64> = Live::new(limits::SCRIPT_MS_DEFAULT), min(10), max(5000), unit(Unit::Milliseconds);
    /// How far `script-timeout-ms` is extended, for a script or for all scripts of a transaction.
    "script-extended-timeout-ms" script_extended_timeout_ms: Live<u64> = Live::new(60_000), max(600_000), unit(Unit::Milliseconds);
    /// A script of this node's clients that needs more memory, or stores more, fails and writes nothing.
    /// From 64 MiB on, it is extended by four times the existing data that the script reads or removes.
    "script-max-memory" script_max_memory: Live<u64> = Live::new(limits::SCRIPT_MEMORY_BYTES_DEFAULT), min(1 << 20), max(1 << 30),
        unit(Unit::Bytes);
    /// How far `script-max-memory` is extended.
    "script-extended-max-memory" script_extended_max_memory: Live<u64> = Live::new(256 << 20), max(4 << 30), unit(Unit::Bytes);
    /// The longest bulk string in a request, in bytes.
    "proto-max-bulk-len" proto_max_bulk_len: Live<usize> = Live::new(limits::REQUEST_BULK_BYTES_MAX), unit(Unit::Bytes),
        min(1024), max(limits::REQUEST_BULK_BYTES_MAX as u64);
    /// How long a command waits for its shard to have a leader, in milliseconds.
    "retry-ms-max" retry_ms_max: u64 = 10_000, unit(Unit::Milliseconds);
    /// The number of idle seconds after which a connection is closed; 0: never.
    "timeout" timeout: Live<u64> = Live::new(0), live_max(i32::MAX as u64), unit(Unit::Seconds);
    /// The time between TCP keepalive probes to clients, in seconds; 0: no probes.
    /// As in Redis, a change applies to new connections.
    "tcp-keepalive" tcp_keepalive: Live<u64> = Live::new(300), live_max(i32::MAX as u64), unit(Unit::Seconds);
    /// The version of Redis that this node reports, and whose fields its replies have.
    /// "7.2" is for clients that fail on the newer fields of XINFO STREAM, such as go-redis before 9.19. All commands work with
    /// either version.
    "redis-version" redis_version: ReportedVersion = ReportedVersion(RedisVersion::V8_10), flag("VERSION");
    /// Whether this node presents itself as a node of a Redis Cluster, or as a single Redis.
    /// "standalone" is for a cluster of one shard, and for clients that otherwise refuse commands with keys of different slots,
    /// such as rueidis and StackExchange.Redis. The node then refuses CLUSTER, and never redirects.
    "redis-mode" redis_mode: RedisMode = RedisMode::Cluster, flag("MODE");
    /// Whose connections CLIENT LIST, CLIENT KILL and CLIENT UNBLOCK cover.
    /// "cluster" covers all nodes and routers that have this value and respond, and makes their client ids unique. BullMQ needs it
    /// to find its workers.
    "client-list-scope" client_list_scope: ClientListScope = ClientListScope::Node, flag("SCOPE");
    /// The master names that Sentinel clients ask for, separated by spaces or commas.
    /// SENTINEL MASTERS lists them, which is where redis-py looks. The other SENTINEL commands accept any name.
    "sentinel-names" sentinel_names: List = List(vec!["mymaster".to_owned()]), flag("NAMES");
    /// Whether clients may use SENTINEL and subscribe to its events without logging in.
    /// It is for clients that send their password only to the master. Anybody who can connect learns the nodes' addresses.
    "sentinel-open" sentinel_open: bool = false, flag("BOOL");

    ["The console and the metrics"]
    /// Whether the HTTP port serves the console, a page that shows the cluster and its streams.
    /// "read-only" refuses all changes. "no" also turns off the routes that `rivermark streams`, `groups`, `peek` and
    /// `top` use.
    "console" console: ConsoleMode = ConsoleMode::Yes, flag("WHETHER");
    /// Whether other machines may use the console as the user "default" while that user needs no password.
    /// Set it only if something else guards the HTTP port, such as a container that publishes it on loopback.
    "console-open" console_open: bool = false, flag("BOOL");
    /// Lists and sorted sets that are no queues although clients pop from them, as a list of patterns; empty: none.
    /// They get no row, state or alert. Give every node the same patterns.
    "queues-exclude" queues_exclude: List = List::default(), flag("PATTERNS");
    /// The streams and list queues that get their own metrics, as a list of patterns; empty: none.
    /// `/metrics` needs no login, so anybody who reaches it can read the names of these keys, and of their groups.
    "metrics-streams" metrics_streams: List = List::default(), flag("PATTERNS");
    /// Like `metrics-streams`, but only for a scrape that may see all keys in the console; empty: none.
    /// Once there is a password, Prometheus needs a user and a password (`basic_auth`) for these metrics.
    "metrics-streams-private" metrics_streams_private: List = List::default(), flag("PATTERNS");
    /// The users that `/metrics` names without a login, as a list of patterns; empty: none.
    /// The other users are added up under an empty name, unless the scrape may see their names in the console.
    "metrics-users" metrics_users: List = List::default(), flag("PATTERNS");
    /// The maximum number of streams, groups and lists with their own metrics on this node. Lists come last.
    "metrics-rows-max" metrics_rows_max: usize = 2_000, min(1);

    ["Logs and diagnosis"]
    /// The slow log (SLOWLOG) records commands that took at least this many microseconds.
    /// The time is measured from submission to reply, including disk and quorum. 0: every command; negative: none.
    "slowlog-log-slower-than" slowlog_log_slower_than: Live<i64> = Live::new(100_000), unit(Unit::Microseconds);
    /// The maximum number of entries in the slow log.
    "slowlog-max-len" slowlog_max_len: Live<usize> = Live::new(128), max(limits::SLOW_LOG_ENTRIES_MAX);
    /// The latency monitor (LATENCY) records events that took at least this many milliseconds; 0: off.
    "latency-monitor-threshold" latency_monitor_threshold: Live<u64> = Live::new(0), live_max(u32::MAX as u64),
        unit(Unit::Milliseconds);
    /// The maximum number of entries in ACL LOG.
    "acllog-max-len" acllog_max_len: Live<usize> = Live::new(limits::ACL_LOG_ENTRIES_DEFAULT),
        max(limits::ACL_LOG_ENTRIES_MAX as u64);
    /// Which clients may use DEBUG.
    /// "no": none; "local": those on this machine; "yes": all.
    "enable-debug-command" enable_debug_command: DebugAccess = DebugAccess::No;
    /// The format of log lines.
    /// "text" is human-readable, "json" is machine-readable.
    "log-format" log_format: LogFormat = LogFormat::Text, flag("FORMAT");
    /// The log level: error, warn, info, debug, trace, or a filter.
    /// A filter sets levels for individual modules, as in "info,rivermark_raft=debug".
    "log-level" log_level: String = "info".to_owned(), flag("LEVEL");
}
