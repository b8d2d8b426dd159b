//! TLS as hosted services and users of redis-cli have it.

use std::process::Command;

use rivermark_tests::ports::free_base;
use rivermark_tests::{Cluster, RedisServer};
use tempfile::TempDir;

use crate::import::client::{Client, wait_until};
use crate::import::program::Import;

/// OpenSSL before 3.2 writes version 1 if there are no extensions.
const CERTIFICATES: &str = "
    key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
    for ca in ca other; do openssl req -x509 $key -subj /CN=localhost -keyout $ca.key -out $ca.crt; done
    issue() {
        printf \"$3\" > extensions
        openssl req -new $key -subj /CN=$2 -keyout $1.key |
            openssl x509 -req -CA ca.crt -CAkey ca.key -set_serial 1 -days ${4:-1} ${3:+-extfile extensions} -out $1.crt
    }
    issue version-1 Generic-cert
    issue expired Generic-cert '' -1
    issue common-name Server-only keyUsage=digitalSignature
    issue host Server-only subjectAltName=DNS:localhost";

#[test]
fn certificates_that_redis_cli_accepts_are_verified() {
    let directory = TempDir::new().unwrap();
    let made = Command::new("sh").args(["-ec", CERTIFICATES]).current_dir(&directory).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    let file = |name: &str| directory.path().join(name).display().to_string();
    let start = |name: &str, more: &str| {
        let port = free_base(&[0, 10_000]);
        let cert = file(&format!("{name}.crt"));
        let key = file(&format!("{name}.key"));
        let files =
            format!("--tls-cert-file {cert} --tls-key-file {key} --tls-ca-cert-file {}", file("ca.crt"));
        let settings = format!("--tls-port {port} {files} {more}");
        (RedisServer::start(&settings.split_whitespace().collect::<Vec<_>>()), port)
    };
    let target = Cluster::start(1, 1);
    let run = |host: &str, port, options: &str| {
        let identity = format!("--cert {} --key {}", file("version-1.crt"), file("version-1.key"));
        let options = options
            .replace("CA", &format!("--cacert {}", file("ca.crt")))
            .replace("OTHER", &file("other.crt"));
        Import::start(
            &format!("rediss://{host}:{port} --to 127.0.0.1:{} {identity} {options}", target.port(0)),
            &[],
        )
    };
    let (clustered, port) =
        start("host", "--tls-cluster yes --cluster-enabled yes --cluster-announce-ip 127.0.0.1");
    Client::open(clustered.port()).run("CLUSTER ADDSLOTSRANGE 0 16383");
    for (name, more, server_name) in [
        ("version-1", "--tls-protocols TLSv1.2", "Generic-cert"),
        ("version-1", "--tls-protocols TLSv1.3", "Generic-cert"),
        ("common-name", "", "Server-only"),
        ("ca", "", "localhost"),
    ] {
        let (server, port) = start(name, more);
        Client::open(server.port()).run("XADD s 1-0 f v");
        run("127.0.0.1", port, "CA").exits_with(2, &[server_name, "--server-name", "--insecure"]);
        run("127.0.0.1", port, &format!("--cacert OTHER --sni {server_name}"))
            .exits_with(2, &["invalid peer certificate"]);
        run("127.0.0.1", port, &format!("--server-name {server_name}"))
            .exits_with(2, &["invalid peer certificate"]);
        run("127.0.0.1", port, &format!("CA --server-name {server_name}")).exits_with(0, &["Equal"]);
        run("127.0.0.1", port, "--insecure").exits_with(0, &["Equal"]);
    }
    let (_server, expired) = start("expired", "");
    run("127.0.0.1", expired, "CA --sni Generic-cert").exits_with(2, &["Expired"]);

    // The cluster announces an IP address, and its certificate has only the name.
    wait_until("the cluster is up", || !Client::open(clustered.port()).send("XADD s 1-0 f v").is_error());
    run("localhost", port, "CA").exits_with(0, &["Equal"]);
    run("127.0.0.1", port, "CA --sni localhost").exits_with(0, &["Equal"]);
    run("127.0.0.1", port, "CA --sni Server-only").exits_with(2, &["not valid for name"]);
}
