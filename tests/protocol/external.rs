//! Clients of `external-port` are given external addresses in every reply that names a node, and the others are not.

use rivermark_tests::ports::free_ports;
use rivermark_tests::{Cluster, Connection, Reply};

use crate::protocol::ask;

/// All that a reply contains, as words.
fn words(reply: &Reply) -> String {
    match reply {
        Reply::Integer(number) => number.to_string(),
        Reply::Error(text) => text.clone(),
        other => {
            other.text().unwrap_or_else(|| other.items().iter().map(words).collect::<Vec<_>>().join(" "))
        }
    }
}

#[test]
fn each_port_names_the_addresses_that_its_clients_can_reach() {
    let mut cluster = Cluster::start(3, 1);
    let [external_port] = free_ports();
    let pair = |node| format!("127.0.0.1:{}=outside.invalid:{}", cluster.port(node), 40_001 + node);
    let pairs = [0, 1, 2].map(pair).join(" ");
    let port = cluster.start_router_with(|config| {
        config.insert("external-port".to_owned(), i64::from(external_port).into());
        config.insert("external-addresses".to_owned(), pairs.into());
    });
    let [mut internal, mut external] =
        [port, external_port].map(|port| Connection::open(port).expect("it listens"));
    cluster.wait_until("redirects are on", |_| {
        !ask(&mut internal, "CONFIG SET cluster-redirects yes").is_error()
    });
    for command in [
        "CLUSTER SLOTS",
        "CLUSTER SHARDS",
        "CLUSTER NODES",
        "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster",
        "SENTINEL MASTERS",
        "SENTINEL SENTINELS mymaster",
        "XLEN redirected",
    ] {
        // During an election, there may be no node to name.
        cluster.wait_until(command, |_| {
            let [inside, outside] = [&mut internal, &mut external].map(|client| words(&ask(client, command)));
            assert!(
                !inside.contains("outside.invalid") && !outside.contains("127.0.0.1"),
                "{inside}\n{outside}"
            );
            inside.contains("127.0.0.1") && outside.contains("outside.invalid") && outside.contains("4000")
        });
    }

    let mut subscriber = Connection::open(external_port).expect("it listens");
    ask(&mut subscriber, "SUBSCRIBE +switch-master");
    let master = words(&ask(&mut external, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster"));
    let master: u16 = master.trim_start_matches("outside.invalid ").parse().expect("a port");
    cluster.kill(master - 40_001);
    let event = words(&subscriber.reply().expect("an event"));
    assert_eq!(event.matches("outside.invalid 4000").count(), 2, "{event}");
}
