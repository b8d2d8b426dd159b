//! Commands for the node and the cluster.

use super::super::connection;
use super::super::spec::{AclCategories, Audit, CommandFlags, CommandGroup, CommandSpec, Parse};
use crate::commands::admin::{
    cluster, command, config, debug, latency, module, node, save, shutdown, xlimit,
};

const FAILOVER_FLAGS: CommandFlags =
    CommandFlags::ADMIN.with(CommandFlags::NOSCRIPT).with(CommandFlags::STALE);
const ANYTIME: CommandFlags = CommandFlags::LOADING.with(CommandFlags::STALE);
const STALE: CommandFlags = CommandFlags::STALE;
const FAST: CommandFlags = CommandFlags::FAST;
const SAVE_FLAGS: CommandFlags =
    CommandFlags::ADMIN.with(CommandFlags::NOSCRIPT).with(CommandFlags::NO_ASYNC_LOADING);
const REPLICAOF_FLAGS: CommandFlags = SAVE_FLAGS.with(STALE);
const ADMIN_ONLY: CommandFlags = ANYTIME.with(CommandFlags::ADMIN);
const ADMIN_NO_SCRIPT: CommandFlags = ADMIN_ONLY.with(CommandFlags::NOSCRIPT);
const LIMIT_FLAGS: CommandFlags =
    CommandFlags::ADMIN.with(CommandFlags::NOSCRIPT).with(CommandFlags::NO_MULTI);
const OWN_0_7: &str = "Rivermark 0.7";
const NONDETERMINISTIC: &[&str] = &["nondeterministic_output"];
const ANY_ORDER: &[&str] = &["nondeterministic_output_order"];
const ALL_NODES: &[&str] = &["request_policy:all_nodes", "response_policy:all_succeeded"];
const LATENCY_TIPS: &[&str] =
    &["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"];

const fn row(name: &'static str, arity: i32, flags: CommandFlags, parse: Parse) -> CommandSpec {
    CommandSpec::new(name, arity, CommandGroup::Server, parse).flags(flags)
}

const fn cluster_row(name: &'static str, arity: i32, parse: Parse) -> CommandSpec {
    CommandSpec::new(name, arity, CommandGroup::Cluster, parse).flags(STALE)
}

const fn command_row(name: &'static str, arity: i32, parse: Parse) -> CommandSpec {
    row(name, arity, ANYTIME, parse).also(AclCategories::CONNECTION)
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row("bgrewriteaof", 1, SAVE_FLAGS, save::rewrite).doc(
        "1.0.0",
        "O(1)",
        "Takes snapshots, so that the log before them can be purged.",
    ),
    row("bgsave", -1, SAVE_FLAGS, save::background).doc(
        "1.0.0",
        "O(1)",
        "Starts to take snapshots of the node's replicas.",
    ),
    CommandSpec::new("cluster", -2, CommandGroup::Cluster, super::super::container)
        .doc("3.0.0", "Depends on the subcommand", "Describes the cluster.")
        .subcommands(CLUSTER),
    command_row("command", -1, command::all).tips(ANY_ORDER).subcommands(COMMAND).doc(
        "2.8.13",
        "O(N) for N commands",
        "Describes every command.",
    ),
    CommandSpec::new("config", -2, CommandGroup::Server, super::super::container)
        .doc("2.0.0", "Depends on the subcommand", "Reads and changes parameters.")
        .subcommands(CONFIG),
    row("debug", -2, ADMIN_NO_SCRIPT, debug::parse).doc(
        "1.0.0",
        "Depends on the subcommand",
        "Helps to test clients, if `enable-debug-command` allows it.",
    ),
    row("failover", -1, FAILOVER_FLAGS, node::failover).doc("6.2.0", "O(1)", "Refused: leaders are elected."),
    row("info", -1, ANYTIME, node::info)
        .also(AclCategories::DANGEROUS)
        .tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"])
        .doc("1.0.0", "O(1)", "Describes the server."),
    row("lastsave", 1, ANYTIME.with(FAST), node::last_save)
        .also(AclCategories::ADMIN.with(AclCategories::DANGEROUS))
        .tips(NONDETERMINISTIC)
        .doc("1.0.0", "O(1)", "Returns the Unix time in seconds of the last save."),
    CommandSpec::new("latency", -2, CommandGroup::Server, super::super::container)
        .doc("2.8.13", "Depends on the subcommand", "Describes slow events.")
        .subcommands(LATENCY),
    row("lolwut", -1, CommandFlags::READONLY.with(FAST), node::lolwut).doc(
        "5.0.0",
        "O(1)",
        "Returns the version.",
    ),
    CommandSpec::new("module", -2, CommandGroup::Server, super::super::container)
        .doc("4.0.0", "Depends on the subcommand", "Describes modules, of which there are none.")
        .subcommands(MODULE),
    row("monitor", 1, ADMIN_NO_SCRIPT, connection::monitor).doc(
        "1.0.0",
        "O(1)",
        "Shows the commands of this node's clients while they run.",
    ),
    row("replicaof", 3, REPLICAOF_FLAGS, node::replica_of).doc(
        "5.0.0",
        "O(1)",
        "Refused: replicas follow the leader of their shard.",
    ),
    row("role", 1, ANYTIME.with(FAST).with(CommandFlags::NOSCRIPT), node::role)
        .also(AclCategories::ADMIN.with(AclCategories::DANGEROUS))
        .doc("2.8.12", "O(1)", "Returns the node's role in replication."),
    row("save", 1, SAVE_FLAGS.with(CommandFlags::NO_MULTI), save::foreground).doc(
        "1.0.0",
        "O(N) for N keys and blocks of entries",
        "Takes snapshots of the node's replicas.",
    ),
    row(
        "shutdown",
        -1,
        ADMIN_NO_SCRIPT.with(CommandFlags::NO_MULTI).with(CommandFlags::ALLOW_BUSY),
        shutdown::parse,
    )
    .doc("1.0.0", "O(1); with SAVE, the same as SAVE", "Stops this node."),
    row("slaveof", 3, REPLICAOF_FLAGS, node::replica_of).doc(
        "1.0.0",
        "O(1)",
        "Refused: replicas follow the leader of their shard.",
    ),
    CommandSpec::new("slowlog", -2, CommandGroup::Server, super::super::container)
        .doc("2.2.12", "Depends on the subcommand", "Describes slow commands.")
        .subcommands(SLOWLOG),
    row("time", 1, ANYTIME.with(FAST), node::time).tips(NONDETERMINISTIC).doc(
        "2.6.0",
        "O(1)",
        "Returns the node's time as Unix seconds and microseconds.",
    ),
    CommandSpec::new("wait", 3, CommandGroup::Generic, node::wait)
        .flags(CommandFlags::NOSCRIPT)
        .also(AclCategories::CONNECTION)
        .doc("3.0.0", "O(1)", "Waits until the given number of replicas have this connection's writes."),
    CommandSpec::new("waitaof", 4, CommandGroup::Generic, node::wait_durable)
        .flags(CommandFlags::NOSCRIPT)
        .also(AclCategories::CONNECTION)
        .doc("7.2.0", "O(1)", "Waits until the given number of nodes have this connection's writes on disk."),
    CommandSpec::new("xlimit", -2, CommandGroup::Server, super::super::container)
        .doc(OWN_0_7, "Depends on the subcommand", "Manages the limits of databases and users.")
        .subcommands(XLIMIT),
];

const XLIMIT: &[CommandSpec] = &[
    row("xlimit|help", 2, ANYTIME, xlimit::help).doc(OWN_0_7, "O(1)", "Lists the subcommands."),
    row("xlimit|list", 2, LIMIT_FLAGS, xlimit::list).audit(Audit::Never).doc(
        OWN_0_7,
        "O(N) for N limits",
        "Lists the limits.",
    ),
    row("xlimit|set", -6, LIMIT_FLAGS, xlimit::set).doc(
        OWN_0_7,
        "O(N) for N shards",
        "Sets or removes limits of a database or a user.",
    ),
];

const CLUSTER: &[CommandSpec] = &[
    cluster_row("cluster|countkeysinslot", 3, cluster::count_keys_in_slot).doc(
        "3.0.0",
        "O(N) for N keys in the slot",
        "Returns the number of keys in a slot.",
    ),
    cluster_row("cluster|getkeysinslot", 4, cluster::keys_in_slot).tips(NONDETERMINISTIC).doc(
        "3.0.0",
        "O(N) for N keys returned",
        "Returns keys in a slot.",
    ),
    cluster_row("cluster|help", 2, cluster::help).flags(ANYTIME).doc(
        "5.0.0",
        "O(1)",
        "Lists the subcommands.",
    ),
    cluster_row("cluster|info", 2, cluster::info).tips(NONDETERMINISTIC).doc(
        "3.0.0",
        "O(1)",
        "Describes the cluster.",
    ),
    cluster_row("cluster|keyslot", 3, cluster::key_slot).doc(
        "3.0.0",
        "O(N) for N bytes in the key",
        "Returns the slot of a key.",
    ),
    cluster_row("cluster|links", 2, cluster::links).tips(NONDETERMINISTIC).doc(
        "7.0.0",
        "O(N) for N nodes",
        "Describes the node's links to its peers.",
    ),
    cluster_row("cluster|myid", 2, cluster::my_id).doc("3.0.0", "O(1)", "Returns the node's id."),
    cluster_row("cluster|myshardid", 2, cluster::my_shard_id).tips(NONDETERMINISTIC).doc(
        "7.2.0",
        "O(1)",
        "Returns the id of the shard that the node is listed under.",
    ),
    cluster_row("cluster|nodes", 2, cluster::nodes).tips(NONDETERMINISTIC).doc(
        "3.0.0",
        "O(N) for N nodes",
        "Describes the nodes.",
    ),
    cluster_row("cluster|replicas", 3, cluster::replicas)
        .flags(STALE.with(CommandFlags::ADMIN))
        .tips(NONDETERMINISTIC)
        .audit(Audit::Never)
        .doc("5.0.0", "O(N) for N nodes", "Describes the nodes that follow a node."),
    cluster_row("cluster|shards", 2, cluster::shards).tips(NONDETERMINISTIC).doc(
        "7.0.0",
        "O(N) for N nodes",
        "Returns the shards with their slots and nodes.",
    ),
    cluster_row("cluster|slaves", 3, cluster::replicas)
        .flags(STALE.with(CommandFlags::ADMIN))
        .tips(NONDETERMINISTIC)
        .audit(Audit::Never)
        .doc("3.0.0", "O(N) for N nodes", "Does the same as CLUSTER REPLICAS, which is its new name."),
    cluster_row("cluster|slots", 2, cluster::slots).tips(NONDETERMINISTIC).doc(
        "3.0.0",
        "O(N) for N nodes",
        "Returns the ranges of slots with their nodes.",
    ),
];

const COMMAND: &[CommandSpec] = &[
    command_row("command|count", 2, command::count).doc("2.8.13", "O(1)", "Returns the number of commands."),
    command_row("command|docs", -2, command::docs).tips(ANY_ORDER).doc(
        "7.0.0",
        "O(N) for N commands",
        "Returns the documentation of commands.",
    ),
    command_row("command|getkeys", -3, command::get_keys).doc(
        "2.8.13",
        "O(N) for N arguments",
        "Returns the keys of a command.",
    ),
    command_row("command|getkeysandflags", -3, command::get_keys_and_flags).doc(
        "7.0.0",
        "O(N) for N arguments",
        "Returns the keys of a command and what it does with them.",
    ),
    command_row("command|help", 2, command::help).doc("5.0.0", "O(1)", "Lists the subcommands."),
    command_row("command|info", -2, command::info).tips(ANY_ORDER).doc(
        "2.8.13",
        "O(N) for N commands",
        "Describes commands.",
    ),
    command_row("command|list", -2, command::list).tips(ANY_ORDER).doc(
        "7.0.0",
        "O(N) for N commands",
        "Returns the names of commands.",
    ),
];

const CONFIG: &[CommandSpec] = &[
    row("config|get", -3, ADMIN_NO_SCRIPT, config::get).audit(Audit::Never).doc(
        "2.0.0",
        "O(N) for N parameters",
        "Returns the parameters that match, with their values.",
    ),
    row("config|help", 2, ANYTIME, config::help).doc("5.0.0", "O(1)", "Lists the subcommands."),
    row("config|resetstat", 2, ADMIN_NO_SCRIPT, config::reset_statistics).tips(ALL_NODES).doc(
        "2.0.0",
        "O(1)",
        "Resets the counters of INFO to zero.",
    ),
    row("config|rewrite", 2, ADMIN_NO_SCRIPT, config::rewrite).tips(ALL_NODES).doc(
        "2.8.0",
        "O(1)",
        "Writes the configuration to its file.",
    ),
    row("config|set", -4, ADMIN_NO_SCRIPT, config::set).tips(ALL_NODES).doc(
        "2.0.0",
        "O(N) for N parameters",
        "Sets all given parameters, or none.",
    ),
];

const LATENCY: &[CommandSpec] =
    &[
        row("latency|doctor", 2, ADMIN_NO_SCRIPT, latency::doctor)
            .tips(LATENCY_TIPS)
            .audit(Audit::Never)
            .doc("2.8.13", "O(1)", "Returns a report about slow events."),
        row("latency|graph", 3, ADMIN_NO_SCRIPT, latency::graph).tips(LATENCY_TIPS).audit(Audit::Never).doc(
            "2.8.13",
            "O(1)",
            "Returns a graph of an event's latencies.",
        ),
        row("latency|help", 2, ANYTIME, latency::help).doc("2.8.13", "O(1)", "Lists the subcommands."),
        row("latency|histogram", -2, ADMIN_NO_SCRIPT, latency::histogram)
            .tips(LATENCY_TIPS)
            .audit(Audit::Never)
            .doc("7.0.0", "O(N) for N commands", "Returns the distribution of how long commands take."),
        row("latency|history", 3, ADMIN_NO_SCRIPT, latency::history)
            .tips(LATENCY_TIPS)
            .audit(Audit::Never)
            .doc("2.8.13", "O(1)", "Returns the time and latency of each sample of an event."),
        row("latency|latest", 2, ADMIN_NO_SCRIPT, latency::latest)
            .tips(LATENCY_TIPS)
            .audit(Audit::Never)
            .doc("2.8.13", "O(1)", "Returns the latest sample of each event."),
        row("latency|reset", -2, ADMIN_NO_SCRIPT, latency::reset).tips(ALL_NODES).doc(
            "2.8.13",
            "O(1)",
            "Deletes the samples of events.",
        ),
    ];

const MODULE: &[CommandSpec] = &[
    row("module|help", 2, ANYTIME, module::help).doc("5.0.0", "O(1)", "Lists the subcommands."),
    row("module|list", 2, CommandFlags::ADMIN.with(CommandFlags::NOSCRIPT), module::list)
        .tips(ANY_ORDER)
        .audit(Audit::Never)
        .doc("4.0.0", "O(1)", "Returns the loaded modules, of which there are none."),
];

const SLOWLOG: &[CommandSpec] = &[
    row("slowlog|get", -2, ADMIN_ONLY, node::slow_log_get)
        .tips(&["request_policy:all_nodes", "nondeterministic_output"])
        .audit(Audit::Never)
        .doc("2.2.12", "O(N) for N entries returned", "Returns the latest entries of the slow log."),
    row("slowlog|help", 2, ANYTIME, node::slow_log_help).doc("6.2.0", "O(1)", "Lists the subcommands."),
    row("slowlog|len", 2, ADMIN_ONLY, node::slow_log_length)
        .tips(&["request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"])
        .audit(Audit::Never)
        .doc("2.2.12", "O(1)", "Returns the number of entries in the slow log."),
    row("slowlog|reset", 2, ADMIN_ONLY, node::slow_log_reset).tips(ALL_NODES).doc(
        "2.2.12",
        "O(1)",
        "Empties the slow log.",
    ),
];
