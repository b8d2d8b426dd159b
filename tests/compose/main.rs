//! The cluster of `deploy/compose`, as it runs for users who have nothing but a container engine.

mod prometheus;

use rivermark_tests::compose::SERVICES;
use rivermark_tests::{Compose, Connection, Reply};

const ROUTER: u16 = 3;

fn image() -> String {
    std::env::var("RIVERMARK_IMAGE").unwrap_or_else(|_| "rivermark".to_owned())
}

fn add(connection: &mut Connection, number: i64) {
    let reply = connection.command(&["XADD", "orders", "*", "n", &number.to_string()]).expect("an answer");
    assert!(reply.text().is_some(), "{reply:?}");
}

fn length(connection: &mut Connection) -> Reply {
    connection.command(&["XLEN", "orders"]).expect("an answer")
}

#[test]
fn the_compose_cluster_survives_a_kill_a_partition_and_a_restart() {
    let compose = Compose::start(&image());
    let mut router = compose.connect(ROUTER);
    add(&mut router, 0);
    for node in 0..3 {
        assert_eq!(length(&mut compose.connect(node)), Reply::Integer(1), "node {node}");
    }

    compose.docker(&["kill"], SERVICES[1]);
    add(&mut router, 1);
    assert_eq!(length(&mut compose.connect(0)), Reply::Integer(2));
    compose.docker(&["start"], SERVICES[1]);
    compose.wait_until_healthy(&SERVICES);
    assert_eq!(length(&mut compose.connect(1)), Reply::Integer(2));

    let network = compose.network();
    compose.docker(&["network", "disconnect", &network], SERVICES[2]);
    add(&mut router, 2);
    compose.docker(&["network", "connect", "--alias", SERVICES[2], &network], SERVICES[2]);
    // The published port is lost with the network, and comes back with a restart.
    compose.docker(&["restart", "--time", "20"], SERVICES[2]);
    compose.wait_until_healthy(&SERVICES);
    assert_eq!(length(&mut compose.connect(2)), Reply::Integer(3));
    assert_eq!(length(&mut router), Reply::Integer(3));
}
