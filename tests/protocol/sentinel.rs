//! The commands that Sentinel clients send, according to their source code, and the events that they need.

use std::process::{Child, Command, Stdio};

use rivermark_tests::ports::free_base;
use rivermark_tests::resp::encode;
use rivermark_tests::{Cluster, Connection, Flavor, RedisServer, Reply};

use crate::protocol::{TIMEOUT, ask, router_with};

/// Each client's master name, and its commands to a sentinel. The last one is its subscription.
const CONVERSATIONS: &[(&str, &[&str])] = &[
    (
        "go-redis",
        &[
            "HELLO 3",
            "CLIENT SETINFO LIB-NAME go-redis",
            "sentinel get-master-addr-by-name go-redis",
            "sentinel sentinels go-redis",
            "subscribe +switch-master +replica-reconf-done",
        ],
    ),
    (
        "jedis",
        &["CLIENT SETNAME listener", "SENTINEL get-master-addr-by-name jedis", "SUBSCRIBE +switch-master"],
    ),
    (
        "ioredis",
        &[
            "sentinel get-master-addr-by-name ioredis",
            "sentinel sentinels ioredis",
            "subscribe +switch-master",
        ],
    ),
    (
        "lettuce",
        &[
            "HELLO 3",
            "SENTINEL MASTER lettuce",
            "SENTINEL REPLICAS lettuce",
            "SUBSCRIBE +elected-leader +reset-master +switch-master +slave +sdown -sdown fix-slave-config +convert-to-slave \
             +role-change failover-end failover-end-for-timeout +sentinel -odown",
        ],
    ),
    (
        "older-lettuce",
        &["PING", "SENTINEL MASTER older-lettuce", "SENTINEL SLAVES older-lettuce", "PSUBSCRIBE *"],
    ),
    (
        "rueidis",
        &[
            "HELLO 3",
            "CLIENT TRACKING ON OPTIN",
            "UNSUBSCRIBE +switch-master",
            "SENTINEL SENTINELS rueidis",
            "SENTINEL GET-MASTER-ADDR-BY-NAME rueidis",
            "SUBSCRIBE +sentinel +switch-master +reboot",
        ],
    ),
    // A name of `sentinel-names` is announced although nobody has asked this node for it.
    ("mymaster", &["PSUBSCRIBE [-+]sdown switch-master +switch-*"]),
];

fn open(port: u16) -> Connection {
    let connection = Connection::open(port).expect("the server listens");
    connection.stream().set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    connection
}

fn subscriber(port: u16, commands: &[&str]) -> Connection {
    let mut connection = open(port);
    for command in commands {
        let reply = ask(&mut connection, command);
        assert!(!reply.is_error(), "{command}: {reply:?}");
    }
    let names = commands.last().expect("a subscription").split(' ').count() - 1;
    for _ in 1..names {
        drop(connection.reply().expect("each name is confirmed"));
    }
    connection
}

fn master_port(sentinel: u16) -> Option<u16> {
    ask(&mut open(sentinel), "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster").items().get(1)?.text()?.parse().ok()
}

/// The old and the new port of the next `+switch-master` for this name.
fn next_switch(subscriber: &mut Connection, name: &str) -> [u16; 2] {
    loop {
        let message = subscriber.reply().unwrap_or_else(|error| panic!("no event for {name}: {error}"));
        let [.., channel, payload] = message.items() else { panic!("{message:?}") };
        let payload = payload.text().expect("a payload");
        if let [named, "127.0.0.1", old, "127.0.0.1", new] = payload.split(' ').collect::<Vec<_>>()[..]
            && (named, channel.text().as_deref()) == (name, Some("+switch-master"))
        {
            return [old, new].map(|port| port.parse().expect("a port"));
        }
    }
}

/// Waits until these sentinels name the same one of them.
fn agreed_master(cluster: &Cluster, sentinels: &[u16]) -> u16 {
    let mut agreed = None;
    cluster.wait_until("the sentinels agree", |_| {
        agreed = master_port(sentinels[0]).filter(|master| sentinels.contains(master));
        agreed.is_some() && sentinels.iter().all(|port| master_port(*port) == agreed)
    });
    agreed.expect("they agree")
}

#[test]
fn the_survivors_announce_a_killed_master_to_every_client() {
    let mut cluster = Cluster::start(3, 1);
    cluster.wait_until_healthy();
    let router = router_with(&mut cluster, "timeout", 5.into());
    let mut ports = vec![cluster.port(0), cluster.port(1), cluster.port(2), router];
    agreed_master(&cluster, &ports);
    let mut subscribers = Vec::new();
    for (name, commands) in CONVERSATIONS {
        subscribers.extend(ports.iter().map(|port| (*name, *port, subscriber(*port, commands))));
    }
    // The router's timeout closes this idle connection, and must spare the subscribers, which are older.
    assert!(open(router).reply().is_err_and(|error| error.kind() != std::io::ErrorKind::WouldBlock));

    // The master may have changed while the clients subscribed, and the death of another node is no event.
    let old = agreed_master(&cluster, &ports);
    ports.retain(|port| *port != old);
    subscribers.retain(|(_, port, _)| *port != old);
    let victim = old - cluster.port(0);
    cluster.kill(victim);
    // This returns once the metadata shard has a leader again.
    assert!(!ask(&mut open(ports[0]), "ACL SETUSER anybody").is_error());
    let new = agreed_master(&cluster, &ports);
    for (name, _, subscriber) in &mut subscribers {
        let mut switches = vec![next_switch(subscriber, name)];
        while switches.last().is_some_and(|[_, to]| *to != new) {
            switches.push(next_switch(subscriber, name));
        }
        assert!(switches.iter().any(|[from, _]| *from == old), "{name}: {switches:?}");
    }
    let mut master = open(new);
    assert_eq!(ask(&mut master, "ROLE").items()[0].text().as_deref(), Some("master"));
    assert!(!ask(&mut master, "XADD s * f v").is_error());
    assert!(
        format!("{:?}", texts(&ask(&mut master, "SENTINEL SENTINELS any")))
            .contains("s_down,sentinel,disconnected")
    );

    // A node without a quorum redirects clients to other sentinels.
    let second = ports.iter().find(|port| ![new, router].contains(port)).expect("two nodes are left")
        - cluster.port(0);
    cluster.kill(second);
    cluster.wait_until("the last node names no master", |_| master_port(new).is_none());
    assert_eq!(ask(&mut master, "SENTINEL MASTERS"), Reply::Array(Vec::new()));
    assert!(
        matches!(ask(&mut master, "SENTINEL CKQUORUM any"), Reply::Error(text) if text.starts_with("NOQUORUM 1 "))
    );
    cluster.restart(victim);
    cluster.restart(second);
}

fn texts(reply: &Reply) -> Vec<String> {
    reply.text().into_iter().chain(reply.items().iter().flat_map(texts)).collect()
}

#[test]
fn sentinel_open_opens_nothing_but_sentinel() {
    let mut cluster = Cluster::start(1, 1);
    let router = router_with(&mut cluster, "sentinel-open", true.into());
    let mut operator = open(router);
    assert!(!ask(&mut operator, "CONFIG SET requirepass secret").is_error());
    let is_refused = |port, command| matches!(ask(&mut open(port), command), Reply::Error(text) if text.starts_with("NOAUTH"));
    for (_, commands) in CONVERSATIONS {
        subscriber(router, commands);
    }
    for command in ["SENTINEL MASTERS", "SUBSCRIBE +switch-master", "HELLO 3", "PING"] {
        assert!(is_refused(cluster.port(0), command), "{command}");
    }
    let mut anonymous = subscriber(router, &["HELLO 3", "SUBSCRIBE +switch-master"]);
    for command in
        ["XLEN s", "INFO", "ROLE", "CLIENT LIST", "CLUSTER NODES", "PUBSUB CHANNELS", "MULTI", "MONITOR"]
    {
        assert!(
            matches!(ask(&mut anonymous, command), Reply::Error(text) if text.starts_with("NOAUTH")),
            "{command}"
        );
    }
    anonymous.send(&encode(&["PING"; 100])).expect("sent");
    assert_eq!(
        anonymous.reply().ok(),
        Some(Reply::Error("ERR Protocol error: unauthenticated multibulk length".to_owned()))
    );
    assert!(!ask(&mut operator, "ACL SETUSER default nopass").is_error());
}

/// Stopped when it is dropped. Unlike a server, it needs a configuration file.
struct RealSentinel {
    port: u16,
    process: Child,
}

impl RealSentinel {
    fn monitoring(redis: &RedisServer, cluster: &Cluster) -> Self {
        let port = free_base(&[0]);
        let file = redis.directory().join("sentinel.conf");
        let config =
            format!("bind 127.0.0.1\nport {port}\nsentinel monitor mymaster 127.0.0.1 {} 1\n", redis.port());
        std::fs::write(&file, config).expect("the directory is ours");
        let program = std::env::var_os("RIVERMARK_TEST_REDIS").unwrap_or_else(|| "redis-server".into());
        let process = Command::new(program).arg(file).arg("--sentinel").stdout(Stdio::null()).spawn();
        let sentinel = Self { port, process: process.expect("the server is installed") };
        cluster.wait_until("the sentinel listens", |_| Connection::open(port).is_ok());
        sentinel
    }
}

impl Drop for RealSentinel {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Whether a reply has the types of the real one, and only fields that it has, in its order.
fn is_like(ours: &Reply, real: &Reply) -> bool {
    match (ours, real) {
        (Reply::Map(ours), Reply::Map(real)) => {
            let mut real = real.iter();
            ours.iter()
                .all(|(name, value)| real.any(|(known, theirs)| known == name && is_like(value, theirs)))
        }
        (Reply::Array(ours), Reply::Array(real)) => {
            ours.is_empty() == real.is_empty()
                && ours.iter().zip(real).all(|(ours, real)| is_like(ours, real))
        }
        _ => std::mem::discriminant(ours) == std::mem::discriminant(real),
    }
}

#[test]
#[ignore = "needs Redis: `cargo xtask test` runs it"]
fn replies_have_the_form_of_a_sentinel_of_the_newest_redis() {
    let cluster = Cluster::start(1, 1);
    let redis = RedisServer::start_flavor(Flavor::Newest, &[]);
    let sentinel = RealSentinel::monitoring(&redis, &cluster);
    let mut ours = open(cluster.port(0));
    let mut real = open(sentinel.port);
    for connection in [&mut ours, &mut real] {
        ask(connection, "HELLO 3");
    }
    for command in [
        "MASTERS",
        "MASTER mymaster",
        "GET-MASTER-ADDR-BY-NAME mymaster",
        "GET-MASTER-ADDR-BY-NAME \t",
        "MASTER \t",
        "REPLICAS mymaster",
        "SENTINELS mymaster",
        "CKQUORUM mymaster",
        "MYID",
    ] {
        let [ours, real] =
            [&mut ours, &mut real].map(|connection| ask(connection, &format!("SENTINEL {command}")));
        assert!(is_like(&ours, &real), "{command}\n  sentinel  {real:?}\n  rivermark {ours:?}");
    }
}
