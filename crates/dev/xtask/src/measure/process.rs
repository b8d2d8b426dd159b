//! What the kernel counts for a process, and the disk space of files.

use std::fs::{self};

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};

use crate::measure::servers::wait_until;

#[derive(Clone, Copy)]
pub struct Process(pub u32);

impl Process {
    /// User and system time, with the children that have exited, such as those that rewrite Redis's AOF.
    pub fn cpu_seconds_with_children(self) -> Result<f64> {
        self.seconds_in_fields(4)
    }

    fn seconds_in_fields(self, count: usize) -> Result<f64> {
        // From the 14th field of proc_pid_stat(5): user and system time, and the same for children.
        let stat = self.stat()?;
        let ticks = stat.split(' ').skip(11).take(count).map(str::parse::<u64>).sum::<Result<u64, _>>()?;
        Ok(ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
    }

    /// Its memory that no file backs, including what is swapped out.
    pub fn private_kib(self) -> Result<u64> {
        Ok(self.number("status", "RssAnon")? + self.number("status", "VmSwap")?)
    }

    /// Sums a counter of the `status` files of the threads that are running now.
    pub fn sum_over_threads(self, name: &str) -> Result<u64> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.0))?.flatten();
        let files = threads.map(|thread| format!("task/{}/status", thread.file_name().display()));
        Ok(files.filter_map(|file| self.number(&file, name).ok()).sum())
    }

    /// `kill -9`. Returns once the process has released its ports and files.
    pub fn kill(self) -> Result<()> {
        kill_process(Pid::from_raw(i32::try_from(self.0)?).context("a pid is positive")?, Signal::KILL)?;
        // A zombie's other threads may still be exiting.
        wait_until("timed out waiting for a killed process to exit", || {
            self.stat().ok().is_none_or(|stat| stat.starts_with('Z'))
                && self.number("status", "Threads").ok().is_none_or(|threads| threads <= 1)
        })
    }

    /// The fields after the name, which may contain blanks.
    fn stat(self) -> Result<String> {
        Ok(self.read("stat")?.rsplit_once(") ").context("a process has a name")?.1.to_owned())
    }

    fn number(self, file: &str, name: &str) -> Result<u64> {
        let text = self.read(file)?;
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let value = value.and_then(|value| value.split_whitespace().next()?.parse().ok());
        value.with_context(|| format!("process {} has no {name}", self.0))
    }

    fn read(self, file: &str) -> Result<String> {
        fs::read_to_string(format!("/proc/{}/{file}", self.0))
            .with_context(|| format!("process {} has exited", self.0))
    }
}
