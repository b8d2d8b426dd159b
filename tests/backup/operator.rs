//! Runs the program as an operator would, in a directory for backups.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use rivermark_tests::cluster::binary;
use rivermark_tests::{Cluster, Reply};
use tempfile::TempDir;

use crate::backup::compare::compare;

pub struct Operator(TempDir);

impl Operator {
    pub fn new() -> Self {
        Self(TempDir::new().expect("a temporary directory"))
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// `line` has the arguments, with spaces between them.
    pub fn command(&self, cluster: &Cluster, line: &str) -> Command {
        let mut command = Command::new(binary());
        command
            .current_dir(self.0.path())
            .args(line.split(' '))
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command.args(["--address", &format!("127.0.0.1:{}", cluster.http_port(0))]);
        command
    }

    /// Returns everything that it printed.
    #[track_caller]
    pub fn succeeds(&self, cluster: &Cluster, line: &str, expected: &str) -> String {
        ends(&mut self.command(cluster, line), 0, expected)
    }

    #[track_caller]
    pub fn fails(&self, cluster: &Cluster, line: &str, expected: &str) {
        ends(&mut self.command(cluster, line), 1, expected);
    }
}

#[track_caller]
pub fn ends(command: &mut Command, code: i32, expected: &str) -> String {
    let output = command.output().expect("the binary runs");
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(
        output.status.code() == Some(code) && printed.contains(expected),
        "{command:?}: {}\n{printed}",
        output.status
    );
    printed
}

/// Sends commands, one on each line, over one connection. Returns the last reply.
#[track_caller]
pub fn send(cluster: &Cluster, lines: &str) -> Reply {
    let mut connection = cluster.connect(0);
    let mut reply = Reply::Null;
    for line in lines.trim().lines() {
        reply = connection.command(&line.split_whitespace().collect::<Vec<_>>()).expect("an answer");
        assert!(!reply.is_error(), "{line}: {reply:?}");
    }
    reply
}

/// Sets the limit of a cluster of one node. CONFIG SET returns once the shards know it.
pub fn set_maxmemory(cluster: &Cluster, limit: &str) {
    send(cluster, &format!("CONFIG SET maxmemory {limit}"));
}

pub fn finding_kinds(cluster: &Cluster) -> Vec<String> {
    let status = cluster.status(0);
    let findings = status["findings"].as_array().expect("a list");
    findings.iter().map(|finding| finding["kind"].as_str().expect("a name").to_owned()).collect()
}

/// Waits, because settings reach the shards a moment after the metadata.
#[track_caller]
pub fn assert_equal(first: &Cluster, second: &Cluster, streams: usize) {
    let compared = || compare([first.port(0), second.port(0)]).inspect_err(|error| eprintln!("{error:#}"));
    second.wait_until("the clusters are equal", |_| {
        compared().is_ok_and(|count| {
            assert_eq!(count, streams);
            true
        })
    });
}
