//! Runs `rivermark import` as a script would.

use std::io::Write;
use std::process::{Child, Command, Stdio};

use rivermark_tests::cluster::binary;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::{NamedTempFile, TempDir};

use crate::import::client::{Client, wait_until};

/// A running import, killed when this value is dropped.
pub struct Import {
    child: Child,
    output: NamedTempFile,
    /// The working directory, which gets the files that the import saves.
    _directory: TempDir,
}

pub fn import(source: &Client, target: &Client, options: &str) -> Import {
    Import::start(&format!("redis://127.0.0.1:{} --to 127.0.0.1:{} {options}", source.port, target.port), &[])
}

impl Import {
    pub fn start(arguments: &str, variables: &[(&str, &str)]) -> Self {
        let output = NamedTempFile::new().expect("a temporary file");
        let writer = || output.as_file().try_clone().expect("a second handle");
        let mut command = Command::new(binary());
        let directory = tempfile::tempdir().expect("a temporary directory");
        command.current_dir(&directory);
        command.arg("import").args(arguments.split_whitespace());
        command.env_remove("RIVERMARK_PASSWORD").env_remove("RIVERMARK_SOURCE_PASSWORD");
        command.env_remove("RIVERMARK_ADDRESS");
        command.envs(variables.iter().copied()).stdin(Stdio::piped()).stdout(writer()).stderr(writer());
        Self { child: command.spawn().expect("the program starts"), output, _directory: directory }
    }

    pub fn printed(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.output.path()).expect("the output")).into_owned()
    }

    fn has_ended(&mut self) -> bool {
        self.child.try_wait().expect("a status").is_some()
    }

    #[track_caller]
    pub fn prints(&mut self, text: &str) {
        wait_until(text, || self.has_ended() || self.printed().contains(text));
        assert!(self.printed().contains(text), "not printed: {text}");
    }

    pub fn interrupt(&self) {
        self.signal(Signal::INT);
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("the program runs");
    }

    pub fn press_enter(&mut self) {
        self.child.stdin.as_mut().expect("a pipe").write_all(b"\n").expect("the program reads");
    }

    /// Presses Enter whenever the import goes back to following, and calls `meanwhile` while waiting. Returns the exit
    /// status.
    pub fn finish(&mut self, mut meanwhile: impl FnMut()) -> i32 {
        let mut presses = 0;
        wait_until("the end of the import", || {
            if presses == self.printed().matches("The source is still changing").count() {
                // The import may have ended.
                let _ = self.child.stdin.as_mut().expect("a pipe").write_all(b"\n");
                presses += 1;
            }
            meanwhile();
            self.has_ended()
        });
        self.child.wait().expect("a status").code().expect("no signal")
    }

    /// Waits for the import to exit, checks its status and output, and returns the output.
    #[track_caller]
    pub fn exits_with(mut self, status: i32, texts: &[&str]) -> String {
        wait_until("the end of the import", || self.has_ended());
        assert_eq!(self.child.wait().expect("a status").code(), Some(status));
        for text in texts {
            self.prints(text);
        }
        self.printed()
    }
}

impl Drop for Import {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        // Shown if the test fails.
        println!("$ rivermark import\n{}", self.printed());
    }
}
