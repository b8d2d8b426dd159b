//! The settings `redis-version` and `redis-mode`.

use rivermark_tests::{Cluster, Connection, Flavor, RedisServer, Reply};

use crate::protocol::{ask, router_with};

/// The names of all fields in a reply of RESP3, also in nested maps.
fn field_names(reply: &Reply) -> Vec<String> {
    match reply {
        Reply::Map(pairs) => {
            pairs.iter().flat_map(|(name, value)| name.text().into_iter().chain(field_names(value))).collect()
        }
        other => other.items().iter().flat_map(field_names).collect(),
    }
}

fn with_pending_entry(port: u16) -> Connection {
    let mut connection = Connection::open(port).expect("the server listens");
    for command in ["HELLO 3", "XADD s 1-1 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >"] {
        assert!(!ask(&mut connection, command).is_error(), "{command}");
    }
    connection
}

/// Valkey was forked from Redis 7.2, and has added nothing to XINFO since.
#[test]
#[ignore = "needs Valkey: `cargo xtask test` runs it"]
fn with_7_2_replies_have_the_fields_of_valkey() {
    let mut cluster = Cluster::start(1, 1);
    let valkey = RedisServer::start_flavor(Flavor::Valkey, &[]);
    let port = router_with(&mut cluster, "redis-version", "7.2".into());
    let mut ours = with_pending_entry(port);
    let mut theirs = with_pending_entry(valkey.port());
    for command in ["XINFO STREAM s", "XINFO STREAM s FULL", "XINFO GROUPS s", "XINFO CONSUMERS s g"] {
        let expected = field_names(&ask(&mut theirs, command));
        assert_eq!(field_names(&ask(&mut ours, command)), expected, "{command}");
        let in_transaction = ["MULTI", command, "EXEC"].map(|line| ask(&mut ours, line));
        assert_eq!(field_names(&in_transaction[2]), expected, "{command} in a transaction");
    }
    let Reply::Map(hello) = ask(&mut ours, "HELLO") else { panic!("no map") };
    assert_eq!(hello[1].1.text().as_deref(), Some("7.2.0"));
    let mut text = |command| ask(&mut ours, command).text().expect("a text");
    assert!(text("INFO server").contains("redis_version:7.2.0\r\n"));
    assert!(text("INFO keyspace").contains("db0:keys=1,expires=0,avg_ttl=0\r\n"));
    assert!(text("LOLWUT").contains("Redis ver. 7.2.0"));
    let line = text("CLIENT INFO");
    assert!(line.contains(" multi=-1 qbuf=") && line.ends_with(" lib-ver=\n"), "{line}");
    assert_eq!(ask(&mut ours, "XNACK s g FAIL IDS 1 1-1"), Reply::Integer(1), "newer commands still work");
    assert!(
        ask(&mut cluster.connect(0), "XINFO STREAM s").items().contains(&Reply::Bulk("idmp-duration".into()))
    );
}

#[test]
fn a_standalone_node_shows_no_sign_of_a_cluster() {
    let mut cluster = Cluster::start(1, 1);
    let port = router_with(&mut cluster, "redis-mode", "standalone".into());
    for (port, mode, is_enabled) in [(port, "standalone", 0), (cluster.port(0), "cluster", 1)] {
        let mut connection = Connection::open(port).expect("the node listens");
        let info = ask(&mut connection, "INFO").text().expect("a text");
        assert!(info.contains(&format!("redis_mode:{mode}\r\n")), "{info}");
        assert!(info.contains(&format!("cluster_enabled:{is_enabled}\r\n")), "{info}");
        assert!(
            ask(&mut connection, "HELLO 2").items().iter().any(|item| item.text().as_deref() == Some(mode))
        );
        for line in ["CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER NODES"] {
            let refusal = Reply::Error("ERR This instance has cluster support disabled".to_owned());
            assert_eq!(ask(&mut connection, line) == refusal, is_enabled == 0, "{line}");
        }
        assert!(!ask(&mut connection, "LMOVE a b LEFT LEFT").is_error());
    }
}
