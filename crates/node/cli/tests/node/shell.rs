//! Runs command lines as people type them.

use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use rivermark_tests::cluster::binary;

const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct CommandOutput {
    pub code: i32,
    pub out: String,
    pub err: String,
}

impl CommandOutput {
    /// Checks the exit code, and a part of stderr.
    #[track_caller]
    pub fn ends(&self, code: i32, message: &str) {
        assert!(self.code == code && self.err.contains(message), "{self:#?}");
    }

    /// The stdout of a command that succeeded with an empty stderr.
    #[track_caller]
    pub fn printed(self) -> String {
        assert!(self.code == 0 && self.err.is_empty(), "{self:#?}");
        self.out
    }
}

/// A bash with `pipefail` that finds the `rivermark` under test.
pub fn bash(line: &str) -> Command {
    let directory = binary().with_file_name("");
    let path = format!("{}:{}", directory.display(), std::env::var("PATH").unwrap_or_default());
    let mut command = Command::new("bash");
    command.args(["-o", "pipefail", "-c", line]).env_clear().env("PATH", path).stdin(Stdio::null());
    command
}

pub fn run(line: &str) -> CommandOutput {
    finish(&mut bash(line))
}

pub fn finish(command: &mut Command) -> CommandOutput {
    let output = command.output().expect("bash runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    CommandOutput {
        code: output.status.code().unwrap_or(-1),
        out: text(&output.stdout),
        err: text(&output.stderr),
    }
}

/// A command that keeps running while the test reads its output. Its line must `exec` it, so that a drop kills it.
pub struct Running {
    child: Child,
    output: Receiver<Vec<u8>>,
    unread: String,
}

impl Running {
    pub fn start(line: &str) -> Self {
        let mut child = bash(line).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("bash runs");
        let mut stdout = child.stdout.take().expect("piped");
        let (sender, output) = channel();
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(count @ 1..) = stdout.read(&mut buffer) {
                let _ = sender.send(buffer[..count].to_vec());
            }
        });
        Self { child, output, unread: String::new() }
    }

    pub fn on_terminal(line: &str) -> Self {
        Self::start(&format!(
            "exec script --quiet --return --command 'stty cols 100 rows 30; {line}' /dev/null"
        ))
    }

    /// Reads up to a text, and returns what came before it.
    #[track_caller]
    pub fn until(&mut self, text: &str) -> String {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if let Some((before, after)) = self.unread.split_once(text) {
                let before = before.to_owned();
                self.unread = after.to_owned();
                return before;
            }
            match self.output.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(bytes) => self.unread += &String::from_utf8_lossy(&bytes),
                Err(error) => panic!("no {text:?} in {:?}: {error}", self.unread),
            }
        }
    }

    pub fn press(&mut self, keys: &str) {
        self.child.stdin.as_mut().expect("piped").write_all(keys.as_bytes()).expect("typed");
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
