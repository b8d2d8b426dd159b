//! A private S3 server on loopback.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use rivermark_tests::ports::free_ports;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tempfile::TempDir;

pub const SECRET: &str = "secret-of-the-test";

pub struct SeaweedFs {
    process: Child,
    directory: TempDir,
    pub port: u16,
    /// The server puts them into `/tmp`, whatever it is told.
    sockets: Vec<String>,
}

impl SeaweedFs {
    /// Runs `RIVERMARK_TEST_SEAWEEDFS`, or else the `weed` on the `PATH`. It has the access keys `admin`, and `writer`, which
    /// may not read.
    pub fn spawn() -> Self {
        let directory = TempDir::new().expect("a temporary directory");
        let identity = |name: &str, action: &str| json!({ "name": name, "credentials": [{ "accessKey": name, "secretKey": SECRET }], "actions": [action] });
        // The test itself sends no signatures.
        let anonymous = json!({ "name": "anonymous", "actions": ["Admin"] });
        let config =
            json!({ "identities": [identity("admin", "Admin"), identity("writer", "Write"), anonymous] });
        fs::write(directory.path().join("s3.json"), config.to_string()).expect("writable");
        let mut command = Command::new(std::env::var_os("RIVERMARK_TEST_SEAWEEDFS").unwrap_or("weed".into()));
        command.current_dir(directory.path()).env_clear().env("HOME", directory.path());
        command.args(["-logtostderr", "server", "-ip=127.0.0.1", "-master.telemetry=false", "-dir=.", "-s3"]);
        command.args([
            "-s3.config=s3.json",
            "-s3.port.iceberg=0",
            "-s3.localSocket=s3",
            "-filer.localSocket=filer",
        ]);
        command.args(["-volume.max=100", "-master.volumeSizeLimitMB=256", "-volume.minFreeSpace=0"]);
        // A single master needs no election.
        command.arg("-master.peers=none");
        let ports: [u16; 8] = free_ports();
        let mut sockets = Vec::new();
        for (service, ports) in ["s3", "filer", "volume", "master"].iter().zip(ports.chunks(2)) {
            command.args([
                format!("-{service}.port={}", ports[0]),
                format!("-{service}.port.grpc={}", ports[1]),
            ]);
            sockets.push(format!("/tmp/seaweedfs-{service}-grpc-{}.sock", ports[1]));
        }
        let log = File::create(directory.path().join("log")).expect("writable");
        command.stdout(log.try_clone().expect("a file")).stderr(log);
        let process = command.spawn().expect("SeaweedFS starts; `cargo xtask setup` installs it");
        Self { process, directory, port: ports[0], sockets }
    }

    /// Also waits until the server has started.
    pub fn create_bucket(&self, name: &str) {
        self.request("PUT", &format!("/{name}"), &[]);
    }

    /// Returns the body of a successful response.
    pub fn try_request(&self, method: &str, path: &str, body: &[u8]) -> Option<Vec<u8>> {
        let mut connection = TcpStream::connect(("127.0.0.1", self.port)).ok()?;
        connection.set_read_timeout(Some(Duration::from_secs(15))).ok()?;
        let head =
            format!("{method} {path} HTTP/1.0\r\nHost: 127.0.0.1\r\nContent-Length: {}\r\n\r\n", body.len());
        connection.write_all(&[head.as_bytes(), body].concat()).ok()?;
        let mut response = Vec::new();
        connection.read_to_end(&mut response).ok()?;
        let start = response.windows(4).position(|end| end == b"\r\n\r\n")? + 4;
        response.starts_with(b"HTTP/1.0 2").then(|| response.split_off(start))
    }

    /// Retries, as S3 clients do: on a busy machine, the server now and then leaves a request unanswered.
    #[track_caller]
    pub fn request(&self, method: &str, path: &str, body: &[u8]) -> Vec<u8> {
        let deadline = Instant::now() + Duration::from_secs(150);
        loop {
            if let Some(response) = self.try_request(method, path, body) {
                return response;
            }
            let log = fs::read_to_string(self.directory.path().join("log")).unwrap_or_default();
            assert!(Instant::now() < deadline, "{method} {path} failed:\n{log}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).expect("the server runs");
    }

    pub fn has_upload(&self, bucket: &str) -> bool {
        String::from_utf8_lossy(&self.request("GET", &format!("/{bucket}?uploads"), &[]))
            .contains("<UploadId>")
    }
}

impl Drop for SeaweedFs {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        for socket in &self.sockets {
            let _ = fs::remove_file(socket);
        }
    }
}
