//! `rivermark dev --bind`, and the secret that subcommands take from the environment.

use rivermark_tests::{Connection, Reply};

use crate::namespace::in_namespaces;
use crate::process::Server;
use crate::shell::{Running, run};

#[test]
#[ignore = "needs namespaces: `cargo xtask test` runs it"]
fn beyond_loopback_dev_keeps_the_password_of_its_environment() {
    in_namespaces(|directory| {
        let dev = format!("rivermark dev --nodes 1 --shards 1 --data-dir {}", directory.display());
        run(&format!("{dev} --bind 192.0.2.1")).ends(1, "try another --bind");

        let mut running = Running::start(&format!("RIVERMARK_REQUIREPASS=hunter2 exec {dev} --bind 0.0.0.0"));
        running.until("\nready");
        let mut client = Connection::open(6379).expect("the node listens");
        assert!(client.command(&["XLEN", "orders"]).expect("an answer").is_error());
        client.command(&["AUTH", "hunter2"]).expect("an answer");
        assert_eq!(client.command(&["XLEN", "orders"]).expect("an answer"), Reply::Integer(0));
        let config = std::fs::read_to_string(directory.join("node-1.toml")).expect("dev wrote it");
        for line in ["protected-mode = true", "console-open = false", "\nrpc-address = \"127.0.0.1:"] {
            assert!(config.contains(line) && !config.contains("hunter2"), "{line}: {config}");
        }
        let stale = "RIVERMARK_CLUSTER_SECRET=that-of-another-cluster";
        run(&format!("{stale} rivermark cluster rebalance")).printed();
    });
}

#[test]
fn the_secret_that_a_node_shows_admits_a_command_without_its_configuration() {
    let directory = tempfile::tempdir().expect("a directory");
    let config = directory.path().join("node.toml");
    std::fs::write(&config, "cluster-secret = 'known-only-to-the-node'").expect("written");
    let server = Server::start_with(&[&format!("--config={}", config.display())]);
    let secret = run(&format!("RIVERMARK_CONFIG={} rivermark secret --show", config.display())).printed();
    run("rivermark secret --show").ends(1, "no cluster secret is configured");

    std::fs::remove_file(&config).expect("removed");
    let rebalance = format!("rivermark cluster rebalance {}", server.address_flag());
    run(&rebalance).ends(1, "RIVERMARK_CLUSTER_SECRET");
    run(&format!("RIVERMARK_CLUSTER_SECRET={} {rebalance}", secret.trim())).printed();
}

#[test]
#[ignore = "needs namespaces: `cargo xtask test` runs it"]
fn dev_follows_the_number_of_shards_that_was_last_given_and_points_out_crossslot() {
    in_namespaces(|directory| {
        let start = |flags: &str, shards: &str| {
            let dev = format!("exec rivermark dev --nodes 1 --data-dir {} {flags} 2>&1", directory.display());
            let mut running = Running::start(&dev);
            running.until(shards);
            running.until("\nready");
            (running, Connection::open(6379).expect("the node listens"))
        };
        let stop = |mut running: Running, mut client: Connection| {
            let _ = client.command(&["SHUTDOWN"]);
            running.until("all nodes have exited");
        };
        let move_job = ["LMOVE", "a", "b", "LEFT", "LEFT"];
        let (mut running, mut client) = start("--shards 3", "shards: 3");
        client.command(&["RPUSH", "a", "1", "2"]).expect("an answer");
        assert!(client.command(&move_job).expect("an answer").is_error());
        running.until("LMOVE with the keys \"a\" and \"b\"");
        stop(running, client);

        for flags in ["--shards 1", ""] {
            let (running, mut client) = start(flags, "shards: 1");
            assert!(!client.command(&move_job).expect("an answer").is_error());
            stop(running, client);
        }
    });
}

#[test]
fn a_failed_first_start_leaves_nothing_behind() {
    let directory = tempfile::tempdir().expect("a directory");
    let [port] = rivermark_tests::ports::free_ports();
    let _occupant = std::net::TcpListener::bind(("127.0.0.1", port)).expect("a free port");
    std::fs::write(directory.path().join("notes"), "mine").expect("written");
    for path in [directory.path().join("a/b"), directory.path().to_owned()] {
        run(&format!("rivermark dev --port {port} --data-dir {}", path.display()))
            .ends(1, "; try another --port");
        assert_eq!(run(&format!("ls {}", directory.path().display())).printed(), "notes\n");
    }
}

#[test]
fn dev_and_bench_say_when_they_are_not_optimised() {
    let directory = tempfile::tempdir().expect("a directory");
    let [port] = rivermark_tests::ports::free_ports();
    let _occupant = std::net::TcpListener::bind(("127.0.0.1", port)).expect("a free port");
    let [unused] = rivermark_tests::ports::free_ports();
    for (subcommand, arguments) in [
        ("dev", format!("--port {port} --data-dir {}", directory.path().display())),
        ("bench", format!("--target a=127.0.0.1:{unused}")),
    ] {
        // The binary of this test's own profile, even if there is a release build.
        let output = run(&format!("{} {subcommand} {arguments}", env!("CARGO_BIN_EXE_rivermark")));
        let advice = format!("`cargo run --release -- {subcommand}`");
        assert_eq!(output.err.contains(&advice), cfg!(debug_assertions), "{output:#?}");
    }
}
