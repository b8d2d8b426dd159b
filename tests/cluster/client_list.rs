//! `client-list-scope`.

use std::collections::BTreeSet;

use rivermark_tests::keys::{exec, is_error, run};
use rivermark_tests::resp::encode;
use rivermark_tests::{Cluster, Connection, Reply};

use crate::cluster::history::stream::ok;

/// The lines of CLIENT LIST for the workers.
fn workers_in(list: &Reply) -> Vec<String> {
    let text = list.text().unwrap_or_default();
    text.lines().filter(|line| line.contains(" name=worker ")).map(str::to_owned).collect()
}

fn worker(port: u16) -> (Connection, i64) {
    let mut connection = Connection::open(port).expect("it listens");
    ok(&mut connection, "CLIENT SETNAME worker");
    let Reply::Integer(id) = run(&mut connection, "CLIENT ID") else { panic!("no id") };
    (connection, id)
}

fn start_router(cluster: &mut Cluster, id: i64) -> u16 {
    let port = cluster.start_router_with(|config| drop(config.insert("node-id".to_owned(), id.into())));
    let mut connection = Connection::open(port).expect("it listens");
    cluster.wait_until("the router serves", |_| !run(&mut connection, "DBSIZE").is_error());
    port
}

#[test]
fn by_default_a_node_lists_only_its_own_clients() {
    let cluster = Cluster::start(3, 1);
    let _workers = [0, 1].map(|node| worker(cluster.port(node)));
    assert_eq!(workers_in(&run(&mut cluster.connect(0), "CLIENT LIST")).len(), 1);
}

#[test]
fn clients_of_all_nodes_and_routers_are_listed_unblocked_and_closed() {
    let mut cluster = Cluster::start_with(3, 1, r#"client-list-scope = "cluster""#);
    let routers = [100, 101].map(|id| start_router(&mut cluster, id));
    let ports = [cluster.port(0), cluster.port(1), cluster.port(2), routers[0], routers[1]];
    let mut workers = ports.map(worker);
    assert_eq!(workers.iter().map(|(_, id)| id).collect::<BTreeSet<_>>().len(), 5);
    for port in ports {
        let mut asking = Connection::open(port).expect("it listens");
        cluster.wait_until("all are listed", |_| workers_in(&run(&mut asking, "CLIENT LIST")).len() == 5);
        assert_eq!(
            workers_in(&exec(&mut asking, &["CLIENT LIST TYPE normal".to_owned()]).items()[0]).len(),
            5
        );
    }

    let mut admin = Connection::open(ports[3]).expect("it listens");
    for (connection, id) in &mut workers {
        connection.send(&encode(&["BLPOP", "jobs", "0"])).expect("sent");
        let unblock = format!("CLIENT UNBLOCK {id} ERROR");
        cluster.wait_until("it is unblocked", |_| run(&mut admin, &unblock) == Reply::Integer(1));
        assert!(is_error(&connection.reply().expect("a reply"), "UNBLOCKED"));
    }

    let line = workers_in(&run(&mut admin, &format!("CLIENT LIST ID {}", workers[4].1))).concat();
    let address = line.split(' ').find_map(|field| field.strip_prefix("addr=")).expect("an address");
    ok(&mut admin, &format!("CLIENT KILL {address}"));
    assert_eq!(run(&mut admin, &format!("CLIENT KILL ID {}", workers[1].1)), Reply::Integer(1));
    let are_open = workers.each_mut().map(|(connection, _)| connection.command(&["PING"]).is_ok());
    assert_eq!(are_open, [true, false, true, true, false]);

    // The routers move to the remaining nodes.
    cluster.kill(0);
    cluster.wait_until("the others are listed", |_| workers_in(&run(&mut admin, "CLIENT LIST")).len() == 2);
}
