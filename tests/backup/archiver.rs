//! A running `rivermark backup --follow`.

use std::process::{Child, Command};
use std::time::SystemTime;

use rivermark_tests::Cluster;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

/// Dropping it kills the process.
pub struct Archiver {
    process: Child,
    output: NamedTempFile,
}

impl Archiver {
    pub fn start(mut command: Command) -> Self {
        let output = NamedTempFile::new().expect("a temporary file");
        let handle = || output.as_file().try_clone().expect("a second handle");
        Self { process: command.stdout(handle()).stderr(handle()).spawn().expect("the binary runs"), output }
    }

    pub fn output(&self) -> String {
        std::fs::read_to_string(self.output.path()).expect("readable")
    }

    /// Waits until the status says that the archive has all writes so far. Returns a time of which that is true.
    #[track_caller]
    pub fn catch_up(&self, cluster: &Cluster) -> u64 {
        let now_ms = SystemTime::UNIX_EPOCH.elapsed().expect("a clock").as_millis() as u64;
        let complete_at = |cluster: &Cluster| cluster.status(0)["archive"]["complete_at_ms"].as_u64();
        let has_caught_up = |cluster: &Cluster| complete_at(cluster) > Some(now_ms);
        // The first base of a large cluster takes long on a busy machine.
        assert!(
            (0..3).any(|_| cluster.poll_until(has_caught_up)),
            "the archive is behind:\n{}",
            self.output()
        );
        complete_at(cluster).expect("it has a point")
    }

    #[track_caller]
    pub fn stop(mut self) {
        kill_process(Pid::from_child(&self.process), Signal::TERM).expect("it runs");
        assert!(self.process.wait().expect("it ends").success(), "{}", self.output());
    }
}

impl Drop for Archiver {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
