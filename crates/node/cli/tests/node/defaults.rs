//! What somebody gets who changes no setting.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use rivermark_tests::ports::{free_base, free_ports};
use rivermark_tests::{Connection, Reply, keys};

use crate::first_start::server_line;
use crate::shell::{Running, run};

/// Fails on three shards, which have one of these keys each.
const ON_ALL_SHARDS: &str = "EVAL return(1) 3 a b c";

fn mode(path: &Path) -> u32 {
    path.metadata().expect("it exists").permissions().mode() & 0o777
}

#[test]
fn a_new_server_has_one_shard_and_a_private_directory() {
    let parent = tempfile::tempdir().expect("a directory");
    let prepared = parent.path().join("prepared");
    fs::create_dir(&prepared).expect("the directory is ours");
    fs::set_permissions(&prepared, Permissions::from_mode(0o755)).expect("the directory is ours");
    for directory in [parent.path().join("new"), prepared] {
        let ports = free_ports();
        let mut node = Running::start(&format!("umask 022; exec {} 2>&1", server_line(&directory, ports)));
        node.until("listening");
        run(&format!("rivermark health --wait-seconds 60 --address 127.0.0.1:{}", ports[2])).printed();
        let mut client = Connection::open(ports[0]).expect("the node listens");
        assert_eq!(keys::run(&mut client, ON_ALL_SHARDS), Reply::Integer(1));
        assert!(!keys::run(&mut client, "XADD salaries * ann 4711").is_error());
        assert!(!keys::run(&mut client, "SAVE").is_error());
        // The node does not change the mode of a directory that its operator has made, such as a volume.
        let public = format!("find {} -type d ! -perm -o=x -prune -o -type f -print0", directory.display());
        run(&format!("grep --quiet --recursive salaries {}", directory.display())).printed();
        assert_eq!(run(&format!("{public} | xargs -0 grep --files-with-matches salaries /dev/null")).out, "");
    }
    assert_eq!(mode(&parent.path().join("new")), 0o700);
}

#[test]
fn dev_has_one_shard_and_a_router_that_outlasts_a_node() {
    let parent = tempfile::tempdir().expect("a directory");
    let directory = parent.path().join("data");
    let offsets = [0, 1, 2, 11].into_iter().flat_map(|node| [node, node + 2000, node + 10_000]);
    let port = free_base(&Vec::from_iter(offsets));
    let mut dev = Running::start(&format!(
        "umask 022; exec rivermark dev --router --port {port} --data-dir {} 2>&1",
        directory.display()
    ));
    dev.until(&format!("shards: 1\nrouter: redis://127.0.0.1:{}\n", port + 11));
    dev.until("\nready");
    assert_eq!(mode(&directory), 0o700);

    let mut client = Connection::open(port + 11).expect("the router listens");
    assert_eq!(keys::run(&mut client, "RPUSH jobs a"), Reply::Integer(1));
    let _ = Connection::open(port).expect("the node listens").command(&["SHUTDOWN"]);
    dev.until("node 1 ");
    assert_eq!(keys::run(&mut client, ON_ALL_SHARDS), Reply::Integer(1));
    assert_eq!(keys::run(&mut client, "RPUSH jobs b"), Reply::Integer(2));
}

#[test]
fn dev_takes_a_password_on_loopback_and_its_first_number_of_shards_undoes_a_reshard() {
    let directory = tempfile::tempdir().expect("a directory");
    let port = free_base(&[0, 2000, 10_000]);
    let dev = format!("rivermark dev --nodes 1 --port {port} --data-dir {}", directory.path().display());
    let mut first = Running::start(&format!("RIVERMARK_REQUIREPASS=hunter2 exec {dev} 2>&1"));
    first.until("\nready");
    run(&format!("rivermark cluster reshard 3 --address 127.0.0.1:{}", port + 2000)).printed();
    let mut client = Connection::open(port).expect("the node listens");
    assert!(keys::is_error(&keys::run(&mut client, "DBSIZE"), "NOAUTH"));
    keys::run(&mut client, "AUTH hunter2");
    let _ = client.command(&["SHUTDOWN"]);
    first.until("all nodes have exited");
    Running::start(&format!("exec {dev} --shards 1 2>&1")).until("\nshards: 1\n");
}

#[test]
fn the_rpc_port_leaves_loopback_only_with_a_secret_or_a_trusted_network() {
    let directory = tempfile::tempdir().expect("a directory");
    let [port, rpc, http] = free_ports();
    let on_loopback = server_line(directory.path(), [port, rpc, http]);
    let open = on_loopback.replace(&format!("127.0.0.1:{rpc}"), &format!("0.0.0.0:{rpc}"));
    for line in [format!("{open} --check"), format!("timeout 60 {open}")] {
        run(&line).ends(1, "add the secret under 0.7.0 first");
    }
    assert_eq!(directory.path().read_dir().expect("readable").count(), 0);
    run(&format!("{on_loopback} --check")).ends(0, "only named logins, the node's own user and root");
    run(&format!("{open} --check --rpc-trusted-network true")).ends(0, "admits everybody");
    run(&format!("RIVERMARK_CLUSTER_SECRET=$(rivermark secret) {open} --check")).printed();
}
