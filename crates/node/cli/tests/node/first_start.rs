//! Common mistakes at the first start get a message with the cause and the fix.

use std::path::Path;

use rivermark_tests::Connection;
use rivermark_tests::ports::free_ports;

use crate::process::Server;
use crate::shell::{Running, run};

pub fn server_line(directory: &Path, [port, rpc, http]: [u16; 3]) -> String {
    let directory = directory.display();
    format!(
        "rivermark server --data-dir {directory} --port {port} --rpc-address 127.0.0.1:{rpc} --http-address 127.0.0.1:{http}"
    )
}

#[test]
fn each_wrong_address_in_initial_nodes_is_explained() {
    let directory = tempfile::tempdir().expect("a directory");
    let [port, rpc, http, mistyped, unused, other_port, other_rpc, other_http] = free_ports();
    let stranger = Server::start();
    let nodes = [mistyped, unused, stranger.port, other_rpc, other_rpc].into_iter().zip(1..).map(|(rpc, id)| {
        format!("{{id={id},rpc-address=127.0.0.1:{rpc},resp-address=127.0.0.1:{port},http-address=127.0.0.1:{http}}}")
    });
    let nodes = nodes.collect::<Vec<_>>().join(",");
    let start = |id: &str, ports| {
        let server = server_line(&directory.path().join(id), ports);
        Running::start(&format!("RIVERMARK_INITIAL_NODES='[{nodes}]' exec {server} --node-id {id} 2>&1"))
    };
    let _other = start("5", [other_port, other_rpc, other_http]);
    let mut node = start("1", [port, rpc, http]);
    node.until(&format!("cannot reach node 4 at 127.0.0.1:{other_rpc}: that address belongs to node 5"));
    let health = run(&format!("rivermark health --address 127.0.0.1:{http}"));
    health.ends(1, &format!("That is this node, which listens on 127.0.0.1:{rpc}: correct its rpc-address"));
    health.ends(1, &format!("node 2 at 127.0.0.1:{unused}: connection refused. Start that node"));
    health.ends(
        1,
        &format!(
            "node 3 at 127.0.0.1:{}: the service at that address does not respond like a Rivermark node",
            stranger.port
        ),
    );
}

#[test]
fn a_redis_directory_is_refused_unless_a_node_has_used_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let ports = free_ports();
    let dump = directory.path().join("dump.rdb");
    let server = server_line(directory.path(), ports);
    std::fs::write(&dump, "REDIS0011").expect("written");
    let dev = format!("rivermark dev --port {} --data-dir {}", ports[0], directory.path().display());
    for line in [&server, &dev] {
        run(&format!("timeout 60 {line}")).ends(1, "`rivermark import redis://");
    }
    assert_eq!(directory.path().read_dir().expect("readable").count(), 1);

    std::fs::remove_file(&dump).expect("removed");
    Running::start(&format!("exec {server} 2>&1")).until("listening");
    std::fs::write(&dump, "REDIS0011").expect("written");
    Running::start(&format!("exec {server} 2>&1")).until("listening");
}

#[test]
fn clients_cannot_take_the_last_open_files() {
    let directory = tempfile::tempdir().expect("a directory");
    let ports = free_ports();
    let server = server_line(directory.path(), ports);
    run(&format!("ulimit -n 63; timeout 60 {server}"))
        .ends(1, "at least 64: raise the limit with `ulimit -n 10256`");

    let mut node = Running::start(&format!("ulimit -Sn 20; ulimit -Hn 64; exec {server} 2>&1"));
    node.until("reduced maxclients from 10000 to 24, because the open file limit is 64");
    run(&format!("rivermark health --wait-seconds 60 --address 127.0.0.1:{}", ports[2])).printed();
    let mut clients: Vec<Connection> =
        (0..25).map(|_| Connection::open(ports[0]).expect("accepted")).collect();
    assert!(clients[24].reply().expect("a refusal").is_error());
    assert!(!clients[23].command(&["SAVE"]).expect("an answer").is_error());
    for (wanted, is_refused) in [("24", false), ("25", true)] {
        let reply = clients[0].command(&["CONFIG", "SET", "maxclients", wanted]).expect("an answer");
        assert_eq!(reply.is_error(), is_refused, "{wanted}: {reply:?}");
    }
}

#[test]
fn an_unknown_log_level_is_answered_with_the_known_ones() {
    let directory = tempfile::tempdir().expect("a directory");
    let ports = free_ports();
    let server = server_line(directory.path(), ports);
    let levels = "error, warn, info, debug or trace";
    run(&format!("timeout 60 {server} --log-level notice")).ends(1, levels);
    let dev = format!("rivermark dev --port {} --data-dir {}", ports[0], directory.path().display());
    run(&format!("timeout 60 {dev} --log-level notice")).ends(2, levels);
    Running::start(&format!("RUST_LOG=notice exec {server} 2>&1")).until(levels);
}
