//! Commands for the node and the cluster.

use std::time::Duration;

use crate::commands::parsed::{
    Block, ClusterCommand, DebugCommand, LatencyCommand, MemoryCommand, NodeCommand, Save, Shutdown,
    ShutdownSave, WaitReplicas,
};
use crate::{Frame, Parsed};
use rivermark_commands::Query;
use rivermark_commands::query::KeysInSlot;
use rivermark_types::Slot;
use rivermark_types::limits::DEBUG_SLEEP_S_MAX;

use crate::tests::check::{SYNTAX, accept, key, query, refuse, reply};

fn node(line: &str, expected: NodeCommand) {
    accept(line, Parsed::Node(expected));
}

#[test]
fn config() {
    node("CONFIG GET a*", NodeCommand::ConfigGet(vec!["a*".into()]));
    node("CONFIG GET a b", NodeCommand::ConfigGet(vec!["a".into(), "b".into()]));
    node("CONFIG SET a 1", NodeCommand::ConfigSet(vec![("a".into(), "1".into())]));
    node(
        "CONFIG SET a 1 b 2",
        NodeCommand::ConfigSet(vec![("a".into(), "1".into()), ("b".into(), "2".into())]),
    );
    node("config resetstat", NodeCommand::ConfigResetStatistics);
    node("CONFIG REWRITE", NodeCommand::ConfigRewrite);
    refuse("CONFIG SET a b c", SYNTAX);
    refuse(
        "CONFIG SET maxmemory 0 MAXMEMORY 1",
        "ERR CONFIG SET failed (possibly related to argument 'MAXMEMORY') - duplicate parameter",
    );
}

#[test]
fn node_commands() {
    node("INFO", NodeCommand::Info(Vec::new()));
    node("INFO Server CPU", NodeCommand::Info(vec!["server".into(), "cpu".into()]));
    node("TIME", NodeCommand::Time);
    node("ROLE", NodeCommand::Role);
    node("LASTSAVE", NodeCommand::LastSave);
    node("SLOWLOG GET", NodeCommand::SlowLogGet(Some(10)));
    node("SLOWLOG GET 0", NodeCommand::SlowLogGet(Some(0)));
    node("SLOWLOG GET -1", NodeCommand::SlowLogGet(None));
    node("SLOWLOG LEN", NodeCommand::SlowLogLength);
    node("SLOWLOG RESET", NodeCommand::SlowLogReset);
    for count in ["-2", "x"] {
        refuse(&format!("SLOWLOG GET {count}"), "ERR count should be greater than or equal to -1");
    }
    node("LOLWUT VERSION 5", NodeCommand::Lolwut);
    for line in ["REPLICAOF NO ONE", "SLAVEOF host 1"] {
        refuse(line, "ERR REPLICAOF not allowed in cluster mode.");
    }
}

#[test]
fn module_and_pubsub() {
    reply("MODULE LIST", Frame::Array(Vec::new()));
    refuse("MODULE LOAD x", "ERR unknown subcommand 'LOAD'. Try MODULE HELP.");
}

#[test]
fn latency() {
    let check = |line: &str, expected: LatencyCommand| node(line, NodeCommand::Latency(expected));
    check("LATENCY LATEST", LatencyCommand::Latest);
    check("latency history command", LatencyCommand::History("command".into()));
    check("LATENCY GRAPH log-sync", LatencyCommand::Graph("log-sync".into()));
    check("LATENCY RESET", LatencyCommand::Reset(Vec::new()));
    check("LATENCY RESET a b", LatencyCommand::Reset(vec!["a".into(), "b".into()]));
    check("LATENCY DOCTOR", LatencyCommand::Doctor);
    check("LATENCY HISTOGRAM xadd", LatencyCommand::Histogram(vec!["xadd".into()]));
}

#[test]
fn memory() {
    node("MEMORY STATS", NodeCommand::Memory(MemoryCommand::Stats));
    node("MEMORY DOCTOR", NodeCommand::Memory(MemoryCommand::Doctor));
    reply("MEMORY MALLOC-STATS", Frame::literal("Stats not supported for the current allocator"));
}

#[test]
fn save_and_shutdown() {
    node("SAVE", NodeCommand::Save(Save::Foreground));
    node("BGSAVE", NodeCommand::Save(Save::Background { scheduled: false }));
    node("BGSAVE schedule", NodeCommand::Save(Save::Background { scheduled: true }));
    node("BGREWRITEAOF", NodeCommand::Save(Save::Rewrite));
    let plain = Shutdown::default();
    node("SHUTDOWN", NodeCommand::Shutdown(plain));
    node("SHUTDOWN NOSAVE", NodeCommand::Shutdown(plain));
    node(
        "SHUTDOWN now SAVE force",
        NodeCommand::Shutdown(Shutdown { save: ShutdownSave::Yes, now: true, force: true }),
    );
    node("SHUTDOWN ABORT", NodeCommand::AbortShutdown);
    for line in ["SHUTDOWN FOO", "SHUTDOWN SAVE NOSAVE", "SHUTDOWN NOW ABORT"] {
        refuse(line, SYNTAX);
    }
}

#[test]
fn debug() {
    let check = |line: &str, expected: DebugCommand| node(line, NodeCommand::Debug(expected));
    check("DEBUG SLEEP 0.5", DebugCommand::Sleep(Duration::from_millis(500)));
    check("debug sleep 60", DebugCommand::Sleep(Duration::from_secs(DEBUG_SLEEP_S_MAX)));
    for seconds in ["60.1", "-1", "nan", "inf"] {
        refuse(&format!("DEBUG SLEEP {seconds}"), "ERR DEBUG SLEEP takes from 0 to 60 seconds");
    }
    refuse("DEBUG SLEEP x", "ERR value is not a valid float");
    let delay = Duration::from_secs(3600);
    let reads = crate::commands::parsed::DiskDelay {
        delay,
        of_reads: true,
        of_writes: false,
        path_part: "log".into(),
    };
    check("DEBUG SET-DISK-DELAY 3600000 read log", DebugCommand::DiskDelay(reads));
    for arguments in ["3600001", "-1", "1 SYNC"] {
        let error =
            "ERR DEBUG SET-DISK-DELAY takes from 0 to 3600000 milliseconds, and then ALL, READ or WRITE";
        refuse(&format!("DEBUG SET-DISK-DELAY {arguments}"), error);
    }
    check("DEBUG SET-CLOCK-SKEW -3600000", DebugCommand::ClockSkew(-3_600_000));
    refuse(
        "DEBUG SET-CLOCK-SKEW 3600001",
        "ERR DEBUG SET-CLOCK-SKEW takes from -3600000 to 3600000 milliseconds",
    );
    check("DEBUG OBJECT k", DebugCommand::Object(key("k")));
    check("DEBUG LOG hello", DebugCommand::Log("hello".into()));
    reply("DEBUG SET-ACTIVE-EXPIRE 1", Frame::OK);
    refuse(
        "DEBUG SET-ACTIVE-EXPIRE 0",
        "ERR expiry cannot be switched off: deadlines pass by the stamps of a shard's leader",
    );
    reply("DEBUG PROTOCOL true", Frame::Boolean(true));
    reply("DEBUG PROTOCOL array", Frame::Array((0..3).map(Frame::Integer).collect()));
    refuse(
        "DEBUG SEGFAULT",
        "ERR unknown subcommand or wrong number of arguments for 'SEGFAULT'. Try DEBUG HELP.",
    );
}

#[test]
fn waiting_for_replicas() {
    let wait = |replicas, block| WaitReplicas { replicas, block };
    node("WAIT 1 0", NodeCommand::Wait(wait(1, Block::Forever)));
    node("WAIT -1 5", NodeCommand::Wait(wait(0, Block::Ms(5))));
    node("WAITAOF 1 2 5", NodeCommand::WaitDurable(wait(2, Block::Ms(5))));
}

#[test]
fn cluster() {
    let check = |line: &str, expected: ClusterCommand| node(line, NodeCommand::Cluster(expected));
    check("CLUSTER INFO", ClusterCommand::Info);
    check("cluster nodes", ClusterCommand::Nodes);
    check("CLUSTER SLOTS", ClusterCommand::Slots);
    check("CLUSTER SHARDS", ClusterCommand::Shards);
    check("CLUSTER MYID", ClusterCommand::MyId);
    check("CLUSTER MYSHARDID", ClusterCommand::MyShardId);
    check("CLUSTER LINKS", ClusterCommand::Links);
    check("CLUSTER REPLICAS abc", ClusterCommand::Replicas("abc".into()));
    reply("CLUSTER KEYSLOT foo", Frame::Integer(12182));
    reply("CLUSTER KEYSLOT {foo}bar", Frame::Integer(12182));
    let slot = Slot::new(7).expect("below 16384");
    query("CLUSTER COUNTKEYSINSLOT 7", Query::CountKeysInSlot(slot));
    query("CLUSTER GETKEYSINSLOT 7 9", Query::KeysInSlot(KeysInSlot { slot, count: 9 }));
    refuse("CLUSTER GETKEYSINSLOT 16384 1", "ERR Invalid slot or number of keys");
    refuse("CLUSTER MEET a 1", "ERR unknown subcommand 'MEET'. Try CLUSTER HELP.");
}
