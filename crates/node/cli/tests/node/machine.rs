//! What a node must tolerate from its machine and its network: signals, permissions, and clients that misbehave.

use std::fs::{self, File};
use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rivermark_tests::Connection;
use rivermark_tests::ports::free_ports;
use rustix::process::{Pid, Signal, geteuid, kill_process};

use crate::first_start::server_line;
use crate::namespace::in_namespaces;
use crate::process::Server;
use crate::shell::{Running, run};

fn start(line: &str) -> (Running, Pid) {
    let mut node = Running::start(&format!("echo $$; exec {line} 2>&1"));
    let pid = node.until("\n").parse().ok().and_then(Pid::from_raw).expect("a process id");
    (node, pid)
}

fn wait_until_ready(http: u16) {
    run(&format!("rivermark health --wait-seconds 30 --address 127.0.0.1:{http}")).printed();
}

#[test]
fn a_hangup_does_not_end_a_node_that_reads_its_configuration() {
    let directory = tempfile::tempdir().expect("a directory");
    let pipe = directory.path().join("node.toml");
    run(&format!("mkfifo {}", pipe.display())).printed();
    let (mut node, pid) =
        start(&format!("{} --config {}", server_line(directory.path(), free_ports()), pipe.display()));
    // This returns once the node has opened the other end.
    let mut configuration = File::options().write(true).open(&pipe).expect("opened");
    kill_process(pid, Signal::HUP).expect("sent");
    writeln!(configuration, "shards = 1").expect("the node still reads");
    drop(configuration);
    node.until("listening");
}

#[test]
#[ignore = "needs namespaces: `cargo xtask test` runs it"]
fn hangups_do_not_end_a_node_that_restarts_and_waits_for_disk_space() {
    in_namespaces(|directory| {
        let path = directory.display();
        run(&format!("mount -t tmpfs -o size=64k tmpfs {path}")).printed();
        let (mut node, pid) = start(&server_line(directory, [6379, 16379, 8379]));
        node.until("starting");
        let is_done = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&is_done);
        let hangups = std::thread::spawn(move || {
            while !stop.load(Ordering::Relaxed) && kill_process(pid, Signal::HUP).is_ok() {
                std::thread::sleep(Duration::from_micros(100));
            }
        });
        node.until("the disk is full");
        run(&format!("mount -o remount,size=1g {path}")).printed();
        wait_until_ready(8379);
        is_done.store(true, Ordering::Relaxed);
        hangups.join().expect("no panic");
    });
}

#[test]
fn the_parent_of_the_data_directory_need_not_be_readable() {
    let directory = tempfile::tempdir().expect("a directory");
    let parent = directory.path().display();
    let ports = free_ports();
    // Permissions apply to root once it has no capabilities.
    let unprivileged = if geteuid().is_root() { "setpriv --bounding-set=-all --inh-caps=-all" } else { "" };
    // The first start creates the directory, and the second finds it.
    for mode in [311, 111] {
        run(&format!("chmod {mode} {parent}; {unprivileged} ls {parent}")).ends(2, "Permission denied");
        let line = server_line(&directory.path().join("data"), ports);
        start(&format!("{unprivileged} {line}")).0.until("listening");
    }
    run(&format!("chmod 700 {parent}")).printed();
}

#[test]
fn idle_http_connections_take_neither_the_last_open_files_nor_health_checks() {
    let directory = tempfile::tempdir().expect("a directory");
    let ports = free_ports();
    let (mut node, pid) =
        start(&format!("prlimit --nofile=256:256 {}", server_line(directory.path(), ports)));
    wait_until_ready(ports[2]);
    let _idle: Vec<_> =
        (0..300).map(|_| TcpStream::connect(("127.0.0.1", ports[2])).expect("queued")).collect();
    run(&format!("rivermark health --address 127.0.0.1:{}", ports[2])).printed();
    node.until("the HTTP port is at its connection limit");
    let open_files = fs::read_dir(format!("/proc/{}/fd", pid.as_raw_nonzero())).expect("it runs").count();
    assert!(open_files < 128, "{open_files}");
    let saved = Connection::open(ports[0]).and_then(|mut client| client.command(&["SAVE"]));
    assert!(!saved.expect("a reply").is_error());
}

/// In how many seconds the node's end of an idle connection sends a keepalive.
fn seconds_to_keepalive(client: &TcpStream) -> Option<u64> {
    let ends = [client.peer_addr(), client.local_addr()]
        .map(|end| format!("0100007F:{:04X}", end.expect("connected").port()));
    let sockets = fs::read_to_string("/proc/net/tcp").expect("Linux");
    let socket = sockets.lines().find(|line| line.contains(&ends.join(" "))).expect("the node's end");
    // The kind of the socket's timer, and its ticks: see proc_net_tcp in the kernel's documentation.
    let ticks = socket.split_whitespace().nth(5)?.strip_prefix("02:")?;
    Some(u64::from_str_radix(ticks, 16).expect("a number") / 100)
}

#[test]
fn http_connections_have_tcp_keepalive() {
    let server = Server::start();
    let idle = TcpStream::connect(("127.0.0.1", server.http)).expect("the node listens");
    // Connections are accepted in order.
    assert_eq!(server.get("/livez").0, 200);
    assert!(seconds_to_keepalive(&idle).is_some());
}

#[test]
fn config_set_changes_the_tcp_keepalive_of_new_connections() {
    let server = Server::start();
    let connect = || Connection::open(server.port).expect("the node listens");
    for (seconds, expected) in [("60", Some(1..=60)), ("0", None), ("100000", Some(32_000..=32_767))] {
        assert!(
            !connect().command(&["CONFIG", "SET", "tcp-keepalive", seconds]).expect("a reply").is_error()
        );
        let idle = connect();
        // Connections are accepted in order.
        connect().command(&["PING"]).expect("a reply");
        let found = seconds_to_keepalive(idle.stream());
        assert!(
            expected.map_or(found.is_none(), |range| found.is_some_and(|it| range.contains(&it))),
            "{seconds}: {found:?}"
        );
    }
}

/// Writes a self-signed certificate, and returns the flags with which a node shows it and trusts it.
fn tls_flags(directory: &Path) -> String {
    let pair = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    fs::write(directory.join("node.crt"), pair.cert.pem()).expect("written");
    fs::write(directory.join("node.key"), pair.signing_key.serialize_pem()).expect("written");
    let path = directory.display();
    format!(
        "--tls-cert-file {path}/node.crt --tls-key-file {path}/node.key --tls-ca-cert-file {path}/node.crt"
    )
}

#[test]
fn refused_certificates_are_logged_once_per_port_and_reason() {
    let directory = tempfile::tempdir().expect("a directory");
    let [tls, rpc, http] = free_ports();
    let line = server_line(directory.path(), [0, rpc, http]);
    let (mut node, pid) = start(&format!("{line} --tls-port {tls} {}", tls_flags(directory.path())));
    wait_until_ready(http);
    for port in [tls, http, tls, http] {
        let authority = directory.path().join("node.crt");
        run(&format!("rivermark streams --address 127.0.0.1:{port} --cacert {}", authority.display()))
            .ends(2, "--cert");
    }
    kill_process(pid, Signal::TERM).expect("sent");
    let log = node.until("stopped");
    assert_eq!(
        log.matches("TLS handshake failed: the client sent no certificate. Give it").count(),
        2,
        "{log}"
    );
}
