//! The cluster of `deploy/compose`, in containers.

use std::path::PathBuf;
use std::process::{Command, Output};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use crate::cluster::doctor;
use crate::ports::free_base;
use crate::resp::Connection;

/// The names of the Compose services.
pub const SERVICES: [&str; 4] = ["node-1", "node-2", "node-3", "router"];

/// The number of shards in a cluster that [`Compose::start`] creates.
pub const SHARDS: u16 = 3;
/// The index of the spare `node-4`, for [`Compose::port`].
pub const SPARE: u16 = 4;
/// How the variables for ports end, by the index of their service.
const PORT_SUFFIXES: [&str; 5] = ["1", "2", "3", "ROUTER", "4"];
/// The variables for each kind of port, and their distance from the RESP port.
const PORT_KINDS: [(&str, u16); 3] = [("PORT", 0), ("HTTP_PORT", 2000), ("RPC_PORT", 10_000)];

/// How long containers may take to become healthy.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(120);

/// Three nodes and a router in containers, under a project name of their own.
pub struct Compose {
    project: String,
    image: String,
    base: u16,
    changes: Option<Overrides>,
}

/// Overrides for the Compose file.
#[derive(Debug)]
pub struct Overrides {
    /// A file that docker-compose merges into the base file.
    pub file: PathBuf,
    /// Variables that this file uses.
    pub variables: Vec<(String, String)>,
}

impl Compose {
    /// Starts the project with new volumes, and waits until every service is healthy.
    ///
    /// # Panics
    /// If docker-compose fails, or a service is not healthy within two minutes.
    pub fn start(image: &str) -> Self {
        Self::start_with_overrides(image, None)
    }

    /// Like [`start`](Self::start), with overrides.
    pub fn start_with_overrides(image: &str, changes: Option<Overrides>) -> Self {
        let cluster = Self::prepare(image, changes);
        expect_success("docker compose", &cluster.compose(&["up", "-d", "--no-build"]));
        cluster.wait_until_healthy(&SERVICES);
        cluster
    }

    /// Chooses a project name and ports, and starts nothing. Dropping it removes whatever the project has by then.
    pub fn prepare(image: &str, changes: Option<Overrides>) -> Self {
        let offsets: Vec<u16> = PORT_KINDS.iter().flat_map(|(_, offset)| *offset..=offset + SPARE).collect();
        let base = free_base(&offsets);
        Self { project: format!("rivermark-test-{base}"), image: image.to_owned(), base, changes }
    }

    pub fn project(&self) -> &str {
        &self.project
    }

    /// Gives a command the variables with which Compose finds this project.
    pub fn set_environment(&self, command: &mut Command) {
        command.env("COMPOSE_PROJECT_NAME", &self.project).env("RIVERMARK_IMAGE", &self.image);
        // A busy engine may be slow. Both versions of Compose must give containers the same names.
        command.env("COMPOSE_HTTP_TIMEOUT", "300").env("COMPOSE_COMPATIBILITY", "true");
        for (suffix, service) in PORT_SUFFIXES.iter().zip(0..) {
            for (kind, offset) in PORT_KINDS {
                command.env(format!("RIVERMARK_{kind}_{suffix}"), (self.port(service) + offset).to_string());
            }
        }
    }

    /// The published RESP port of a service, by its index in [`SERVICES`].
    pub fn port(&self, service: u16) -> u16 {
        self.base + service
    }

    /// The published HTTP port of a service, by its index in [`SERVICES`].
    pub fn http_port(&self, service: u16) -> u16 {
        self.base + 2000 + service
    }

    /// A connection to a service, by its index in [`SERVICES`].
    pub fn connect(&self, service: u16) -> Connection {
        Connection::open(self.port(service)).unwrap_or_else(|error| panic!("service {service}: {error}"))
    }

    /// The name of a service's container.
    pub fn container(&self, service: &str) -> String {
        format!("{}_{service}_1", self.project)
    }

    /// The name of the network that the services share.
    pub fn network(&self) -> String {
        format!("{}_default", self.project)
    }

    /// The name of the volume that holds the cluster's secret.
    pub fn secret(&self) -> String {
        format!("{}_secret", self.project)
    }

    /// Runs `docker` with a verb and options on the container of a service.
    pub fn docker(&self, verb: &[&str], service: &str) {
        let output = Command::new("docker").args(verb).arg(self.container(service)).output();
        expect_success(&format!("docker {verb:?} {service}"), &output.expect("docker runs"));
    }

    /// Waits until services are healthy according to the image's own health check.
    ///
    /// # Panics
    /// If one is not healthy within two minutes.
    pub fn wait_until_healthy(&self, services: &[&str]) {
        let deadline = Instant::now() + HEALTH_TIMEOUT;
        for service in services {
            while self.health(service) != "healthy" {
                assert!(
                    Instant::now() < deadline,
                    "{service} is {}:\n{}",
                    self.health(service),
                    self.logs(service)
                );
                std::thread::sleep(Duration::from_millis(200));
            }
        }
    }

    fn health(&self, service: &str) -> String {
        let output = Command::new("docker")
            .args(["inspect", "--format", "{{.State.Health.Status}}"])
            .arg(self.container(service))
            .output()
            .expect("docker runs");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// The last lines of a service's log.
    pub fn logs(&self, service: &str) -> String {
        let output =
            Command::new("docker").args(["logs", "--tail", "40"]).arg(self.container(service)).output();
        output.map_or_else(
            |error| error.to_string(),
            |output| {
                let out = String::from_utf8_lossy(&output.stdout);
                let err = String::from_utf8_lossy(&output.stderr);
                format!("{out}{err}")
            },
        )
    }

    fn compose(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(if has_plugin() { "docker" } else { "docker-compose" });
        command.args(has_plugin().then_some("compose")).arg("--file").arg(file());
        if let Some(Overrides { file, variables }) = &self.changes {
            command.arg("--file").arg(file).envs(variables.iter().cloned());
        }
        self.set_environment(&mut command);
        command.env("RIVERMARK_SHARDS", SHARDS.to_string()).args(arguments).output().expect("Compose runs")
    }
}

impl Drop for Compose {
    fn drop(&mut self) {
        let report = doctor(self.http_port(0)).filter(|_| !std::thread::panicking());
        // A failing test has already said why, and what it leaves behind would only disturb the next one.
        let _ = self.compose(&[
            "--profile",
            "spare",
            "--profile",
            "archive",
            "down",
            "--volumes",
            "--timeout",
            "1",
        ]);
        if let Some(report) = report {
            assert_eq!(report["replicas_differ"], false, "{report:#}");
        }
    }
}

/// Whether this machine has `docker compose`, and not only the older `docker-compose`.
pub fn has_plugin() -> bool {
    static HAS_PLUGIN: LazyLock<bool> = LazyLock::new(|| {
        Command::new("docker")
            .args(["compose", "version"])
            .output()
            .is_ok_and(|output| output.status.success())
    });
    *HAS_PLUGIN
}

fn file() -> PathBuf {
    crate::root().join("deploy/compose/docker-compose.yml")
}

fn expect_success(what: &str, output: &Output) {
    assert!(output.status.success(), "{what}:\n{}", String::from_utf8_lossy(&output.stderr));
}
