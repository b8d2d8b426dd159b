//! What a user sees after `up`: the console, the alerts and the dashboard.
//!
//! Tests pull no images. So this machine's Prometheus runs with the files that the compose file mounts, and scrapes the
//! published ports.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use regex::Regex;
use rivermark_tests::Compose;
use rivermark_tests::compose::SERVICES;
use rivermark_tests::ports::free_ports;
use serde_json::Value;

use crate::compose::{ROUTER, add, image};

const TIMEOUT: Duration = Duration::from_secs(90);

struct Prometheus {
    child: Child,
    port: u16,
    _directory: tempfile::TempDir,
}

impl Prometheus {
    fn start(compose: &Compose) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let mount = Regex::new(r"- (\S+):/etc/prometheus/(\S+):ro").expect("a pattern");
        let interval = Regex::new(r"_interval: \d+s").expect("a pattern");
        for mounted in mount.captures_iter(&deployed("docker-compose.yml")) {
            let mut text = interval.replace_all(&deployed(&mounted[1]), "_interval: 1s").into_owned();
            for (service, index) in SERVICES.iter().zip(0..) {
                text = text
                    .replace(&format!("{service}:8379"), &format!("127.0.0.1:{}", compose.http_port(index)));
            }
            fs::write(directory.path().join(&mounted[2]), text).expect("written");
        }
        let [port] = free_ports();
        let mut command = Command::new("prometheus");
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--log.level=warn"]);
        command.arg(format!("--web.listen-address=127.0.0.1:{port}")).current_dir(&directory);
        Self { child: command.spawn().expect("prometheus is installed"), port, _directory: directory }
    }

    /// Waits until a query has a result.
    fn wait_for_result(&self, query: &str) {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let began = Instant::now();
        loop {
            let response = get(self.port, &format!("/api/v1/query?query={encoded}")).unwrap_or_default();
            if response.contains(r#""result":[{"#) {
                return;
            }
            assert!(began.elapsed() < TIMEOUT, "{query}: {response}");
            std::thread::sleep(Duration::from_millis(200));
        }
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn deployed(name: &str) -> String {
    let path: PathBuf = rivermark_tests::root().join("deploy/compose").join(name);
    fs::read_to_string(path).expect(name)
}

/// The whole response, including its headers.
fn get(port: u16, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    let mut response = String::new();
    stream.set_read_timeout(Some(TIMEOUT))?;
    write!(stream, "GET {path} HTTP/1.0\r\nHost: localhost:{port}\r\n\r\n")?;
    stream.read_to_string(&mut response).map(|_| response)
}

#[test]
fn the_console_opens_alerts_fire_and_every_panel_has_data() {
    let compose = Compose::start(&image());
    let prometheus = Prometheus::start(&compose);
    let mut router = compose.connect(ROUTER);
    for number in 0..5 {
        add(&mut router, number);
    }
    for line in [
        "XGROUP CREATE orders billing 0",
        "XREADGROUP GROUP billing ann COUNT 1 STREAMS orders >",
        "XADD mail 1 to nobody",
        "XGROUP CREATE mail senders $",
        "XGROUP SETPOLICY mail senders ACKWAIT 1h DEADLETTER dead",
        "XNACK mail senders FATAL IDS 1 1 FORCE",
        "RPUSH jobs a b",
        "LPOP jobs",
    ] {
        assert!(!router.command(&line.split(' ').collect::<Vec<_>>()).expect("an answer").is_error());
    }
    for (path, shown) in [("/", " 200 OK"), ("/streams", "orders")] {
        let page = get(compose.http_port(0), path).expect("an answer");
        assert!(page.contains(shown), "{page}");
    }

    prometheus.wait_for_result(r#"sum(up{job="rivermark"}) == 4"#);
    // Dashboards for redis_exporter use such queries. The sums show that only one of the three replicas reports.
    let length = r#"sum(redis_stream_length{db="db0", stream="orders"})"#;
    prometheus.wait_for_result(&format!("{length} == 5"));
    prometheus.wait_for_result(r#"sum(redis_stream_group_lag{stream="orders", group="billing"}) == 4"#);
    let dashboard: Value =
        serde_json::from_str(&deployed("grafana/dashboards/rivermark.json")).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels");
    for target in panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten() {
        prometheus.wait_for_result(
            &target["expr"].as_str().expect("a query").replace("$stream", ".*").replace("$cluster", ""),
        );
    }

    prometheus.wait_for_result(r#"ALERTS{alertname="RivermarkDeadLettersGrow"}"#);
    router.command(&["XTRIM", "orders", "MAXLEN", "1"]).expect("an answer");
    prometheus.wait_for_result(r#"ALERTS{alertname="RivermarkEntriesLost", alertstate="firing"}"#);
    let reports =
        |node: &u16| get(compose.http_port(*node), "/metrics").is_ok_and(|text| text.contains("orders"));
    compose.docker(&["kill"], SERVICES[usize::from((1..3).find(reports).unwrap_or(0))]);
    prometheus.wait_for_result(r#"ALERTS{alertname="RivermarkNodeDown"}"#);
    prometheus.wait_for_result(&format!("{length} == 1"));
}
