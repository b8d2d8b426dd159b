//! A cluster whose nodes trust only certificates.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rivermark_tests::{Cluster, Connection, Reply};

use rivermark_tests::load::{Load, verify};
use rustix::process::Signal;

/// The output of `redis-cli --tls`.
fn redis_cli(cluster: &Cluster, node: u16, certificate: &str, command: &[&str]) -> String {
    let file = |name: String| cluster.data().join("tls").join(name);
    let output = Command::new("redis-cli")
        .args(["-p", &cluster.tls_port(node).to_string(), "--tls", "--cacert"])
        .arg(file("ca.crt".to_owned()))
        .arg("--cert")
        .arg(file(format!("{certificate}.crt")))
        .arg("--key")
        .arg(file(format!("{certificate}.key")))
        .args(command)
        .output()
        .expect("redis-cli is installed: `cargo xtask setup` does that");
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

#[test]
fn nodes_that_trust_certificates_fail_over_like_others() {
    let mut cluster = Cluster::start_tls(3, 3);
    let id = redis_cli(&cluster, 0, "client", &["XADD", "s", "*", "a", "1"]);
    for victim in [0, 1, 2] {
        let survivor = (victim + 1) % 3;
        let load = Load::start(3, &[cluster.port(survivor)]);
        load.wait_for_acks(10);
        cluster.kill(victim);
        let entries = redis_cli(&cluster, survivor, "client", &["XRANGE", "s", "-", "+"]);
        assert!(entries.starts_with(id.trim()), "{entries}");
        load.wait_for_acks(10);
        for (key, written) in load.finish() {
            assert_eq!(written.errors, Vec::<String>::new(), "{key}");
            verify(&mut cluster.connect(survivor), &key, &written);
        }
        cluster.restart(victim);
        cluster.wait_until_caught_up(victim);
        cluster.connect(0).command(&["DEL", "load:0", "load:1", "load:2"]).expect("an answer");
        assert_eq!(redis_cli(&cluster, victim, "client", &["XLEN", "s"]).trim(), "1");
    }
}

/// Creates a CA that no node trusts, and two node certificates signed by it, in `directory`.
fn create_foreign_authority(directory: &Path) {
    let mut params = CertificateParams::new(Vec::new()).expect("no names");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("a CA");
    let put = |name: String, text: String| fs::write(directory.join(name), text).expect("written");
    put("foreign-ca.crt".to_owned(), issuer.pem());
    for (name, host) in [("foreign", "127.0.0.1"), ("misnamed", "queue.example")] {
        let mut params = CertificateParams::new([host.to_owned()]).expect("a name");
        params.extended_key_usages = vec![ServerAuth, ClientAuth];
        let key = KeyPair::generate().expect("a key");
        put(format!("{name}.crt"), params.signed_by(&key, &issuer).expect("signed").pem());
        put(format!("{name}.key"), key.serialize_pem());
    }
}

#[test]
fn a_certificate_that_peers_would_refuse_is_a_finding_before_any_restart() {
    let mut cluster = Cluster::start_tls(3, 1);
    let directory = cluster.data().join("tls");
    create_foreign_authority(&directory);
    let read = |name: &str| fs::read_to_string(directory.join(name)).expect("a file of ours");
    let both = read("ca.crt") + &read("foreign-ca.crt");
    fs::write(directory.join("both.crt"), &both).expect("written");
    cluster.kill(0);
    let path = directory.join("both.crt").to_string_lossy().into_owned();
    cluster.configure(0, |config| drop(config.insert("tls-ca-cert-file".to_owned(), path.into())));
    cluster.restart(0);
    cluster.wait_until_healthy();
    let install = |name: &str| {
        for kind in ["crt", "key"] {
            fs::write(directory.join(format!("node-1.{kind}")), read(&format!("{name}.{kind}")))
                .expect("written");
        }
        cluster.signal(0, Signal::HUP);
    };
    let expect = |finding: &str| {
        cluster.wait_until(finding, |it| it.status(1)["findings"].to_string().contains(finding))
    };

    install("foreign");
    expect("node 2 refuses this node's certificate");
    fs::write(directory.join("ca.crt"), both).expect("written");
    for node in [1, 2] {
        cluster.signal(node, Signal::HUP);
    }
    cluster.wait_until_healthy();

    install("misnamed");
    expect("lack 127.0.0.1");
    cluster.kill(2);
    install("foreign");
    cluster.wait_until("an unreachable peer is no reason", |it| {
        !it.status(1)["findings"].to_string().contains("certificate")
    });

    fs::write(directory.join("node-1.key"), read("misnamed.key")).expect("written");
    for _ in 0..2 {
        cluster.signal(0, Signal::HUP);
    }
    expect("cannot use its files");
}

#[test]
fn a_certificate_of_a_router_that_the_nodes_would_refuse_is_a_finding() {
    let mut cluster = Cluster::start_tls(1, 1);
    let directory = cluster.data().join("tls");
    create_foreign_authority(&directory);
    let read = |name: String| fs::read_to_string(directory.join(name)).expect("a file of ours");
    let install = |name: &str| {
        for kind in ["crt", "key"] {
            fs::write(directory.join(format!("router.{kind}")), read(format!("{name}.{kind}")))
                .expect("written");
        }
    };
    install("node-1");
    fs::write(directory.join("both.crt"), read("ca.crt".into()) + &read("foreign-ca.crt".into()))
        .expect("written");
    cluster.start_router_with(|config| {
        for (key, name) in [
            ("tls-cert-file", "router.crt"),
            ("tls-key-file", "router.key"),
            ("tls-ca-cert-file", "both.crt"),
        ] {
            config.insert(key.to_owned(), directory.join(name).to_string_lossy().into_owned().into());
        }
    });
    cluster.wait_until("the router has joined", |it| it.status(0)["routers"][0].is_object());

    install("foreign");
    cluster.signal_newest(Signal::HUP);
    cluster.wait_until("the router's finding arrives", |it| {
        it.status(0)["findings"].to_string().contains("node 1 refuses this node's certificate")
    });
}

#[test]
fn only_nodes_with_a_certificate_from_the_ca_can_join() {
    let mut cluster = Cluster::start_tls(3, 1);
    let directory = cluster.data().join("tls");
    create_foreign_authority(&directory);
    let use_files = |certificate: &str, authority: &str| {
        let file = |name: String| toml::Value::from(directory.join(name).to_string_lossy().into_owned());
        let files = [
            ("tls-cert-file", file(format!("{certificate}.crt"))),
            ("tls-key-file", file(format!("{certificate}.key"))),
            ("tls-ca-cert-file", file(format!("{authority}.crt"))),
        ];
        move |config: &mut toml::Table| {
            config.extend(files.into_iter().map(|(key, value)| (key.to_owned(), value)));
        }
    };
    let outsiders = [
        cluster.start_router_with(use_files("foreign", "foreign-ca")),
        cluster.start_router_with(use_files("foreign", "ca")),
        cluster.start_router_with(use_files("client", "ca")),
        cluster.start_router_with(|config| {
            config.insert("tls-cluster".to_owned(), false.into());
        }),
    ];
    // A node that can join does so at once. This one, started after the others, shows that there was time for
    // that.
    let insider = cluster.start_router_with(use_files("node-1", "ca"));
    let knows_cluster = |port: u16| {
        let reply = Connection::open(port).and_then(|mut client| client.command(&["XLEN", "s"]));
        matches!(reply, Ok(Reply::Integer(_)))
    };
    cluster.wait_until("a node with a certificate gets in", |_| knows_cluster(insider));
    std::thread::sleep(Duration::from_secs(2));
    for (number, port) in outsiders.into_iter().enumerate() {
        assert!(!knows_cluster(port), "outsider {number} got in");
    }
    // A new cluster moves its leaders, and is degraded for a moment each time.
    cluster.wait_until("the cluster is healthy", |cluster| cluster.status(0)["healthy"] == true);
    assert_eq!(redis_cli(&cluster, 0, "client", &["XADD", "s", "1-1", "a", "1"]).trim(), "1-1");
    let refused = redis_cli(&cluster, 0, "foreign", &["PING"]);
    assert!(!refused.contains("PONG"), "{refused}");
}
