//! Host names, with name servers, addresses and NSS modules that do not work.

use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::path::Path;

use socket2::{Domain, Socket, Type};

use crate::namespace::in_namespaces;
use crate::shell::{Running, run};

/// Covers a file in /etc. Only for use within [`in_namespaces`].
fn override_etc_file(directory: &Path, name: &str, text: &str) {
    let file = directory.join(name);
    std::fs::write(&file, text).expect("written");
    run(&format!("mount --bind {} /etc/{name}", file.display())).printed();
}

/// Starts one of two nodes. They listen on 127.0.0.4, at the ports 1600N for nodes and 800N for HTTP.
fn start_node(directory: &Path, id: u8) -> Running {
    let nodes = [1, 2].map(|n| {
        format!("{{id={n},rpc-address=node-{n}:1600{n},resp-address=node-{n}:600{n},http-address=node-{n}:800{n}}}")
    });
    Running::start(&format!(
        "RIVERMARK_INITIAL_NODES='[{}]' exec rivermark server --node-id {id} --data-dir {}/{id} --shards 1 --replication 2 \
         --port 600{id} --rpc-address 127.0.0.4:1600{id} --http-address 127.0.0.4:800{id} 2>&1",
        nodes.join(","),
        directory.display()
    ))
}

/// Answers every query for an IPv4 address with 127.0.0.4.
fn serve_dns(socket: &UdpSocket) {
    let mut query = [0; 512];
    while let Ok((length, client)) = socket.recv_from(&mut query) {
        let mut response = query[..length].to_vec();
        response[2..4].copy_from_slice(&[0x81, 0x80]);
        if response.ends_with(&[0, 1, 0, 1]) {
            response[7] = 1;
            response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, 4]);
        }
        socket.send_to(&response, client).expect("sent");
    }
}

/// A listener whose backlog is full, so that the kernel drops further connection requests.
fn silent_listener(port: u16) -> (Socket, TcpStream) {
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    let listener = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    listener.bind(&address.into()).and_then(|()| listener.listen(0)).expect("the port is free");
    (listener, TcpStream::connect(address).expect("the backlog takes one"))
}

#[test]
#[ignore = "needs namespaces: `cargo xtask test` runs it"]
fn a_silent_first_name_server_only_delays_nodes_and_commands() {
    in_namespaces(|directory| {
        let [_silent, working] =
            ["127.0.0.2:53", "127.0.0.3:53"].map(|at| UdpSocket::bind(at).expect("free"));
        std::thread::spawn(move || serve_dns(&working));
        override_etc_file(directory, "resolv.conf", "nameserver 127.0.0.2\nnameserver 127.0.0.3\n");
        override_etc_file(directory, "hosts", "");
        let mut nodes = [1, 2].map(|id| start_node(directory, id));
        run("rivermark health --wait-seconds 30 --address node-1:8001").printed();
        nodes[0].until("slow name lookup");
        run("rivermark health --wait-seconds 30 --address 127.0.0.4:8002").printed();
        run("rivermark cluster rebalance --address 127.0.0.4:8001").printed();
    });
}

#[test]
#[ignore = "needs namespaces: `cargo xtask test` runs it"]
fn an_unresponsive_first_address_is_skipped() {
    in_namespaces(|directory| {
        override_etc_file(directory, "hosts", "127.0.0.1 node-1 node-2\n127.0.0.4 node-1 node-2\n");
        override_etc_file(directory, "host.conf", "multi on\n");
        let _silent = [16001, 16002, 8001].map(silent_listener);
        let mut first = start_node(directory, 1);
        first.until("cannot connect to node-2:16002: timed out, with the addresses [");
        let _second = start_node(directory, 2);
        run("rivermark health --wait-seconds 30 --address node-1:8001").printed();
    });
}

#[test]
#[ignore = "needs namespaces: `cargo xtask test` runs it"]
fn an_unresolvable_host_name_is_explained() {
    in_namespaces(|directory| {
        override_etc_file(directory, "hosts", "");
        override_etc_file(directory, "resolv.conf", "nameserver 127.0.0.2\n");
        override_etc_file(directory, "nsswitch.conf", "hosts: files dns\n");
        run("echo node-1 >/proc/sys/kernel/hostname").printed();
        let own = "this machine's own host name: add it to /etc/hosts";
        let other = "the name is in /etc/hosts or DNS";
        run("rivermark health --address node-1:8001").ends(1, own);
        run("rivermark streams --address node-2:8002").ends(2, other);
        run("rivermark import redis://node-2 --to redis://node-1").ends(2, other);
        let mut node = start_node(directory, 1);
        let log = node.until("cannot reach node 1 at node-1:16001: cannot resolve");
        assert_eq!(log.matches("cannot resolve node-2:16002").count(), 1, "{log}");
        run("rivermark health --wait-seconds 1 --address 127.0.0.4:8001").ends(1, own);
    });
}

#[test]
#[ignore = "needs namespaces and a static binary: `cargo xtask test` runs it"]
fn the_static_program_loads_no_nss_module() {
    in_namespaces(|directory| {
        // Like libnss-myhostname in a static program, this module crashes whoever uses it.
        let source = "__attribute__((constructor)) static void crash(void) { __builtin_trap(); }";
        let path = directory.display();
        run(&format!("echo '{source}' | cc -shared -nostdlib -xc - -o {path}/libnss_crash.so.2")).printed();
        override_etc_file(directory, "nsswitch.conf", "hosts: crash files\n");
        override_etc_file(directory, "hosts", "127.0.0.1 node-1\n");
        run(&format!("LD_LIBRARY_PATH={path} rivermark health --address node-1:8001"))
            .ends(1, "Connection refused");
    });
}
