//! What the kernel counts for a process, and the disk space of files.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rustix::fs::{Advice, fadvise};
use rustix::process::{Pid, Signal, kill_process};

use crate::measure::servers::wait_until;

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

#[derive(Clone, Copy)]
pub struct Process(pub u32);

impl Process {
    pub fn peak_memory(self) -> Result<u64> {
        Ok(self.number("status", "VmHWM")? * 1024)
    }

    pub fn memory(self) -> Result<u64> {
        Ok(self.number("status", "VmRSS")? * 1024)
    }

    /// Includes what came from the page cache.
    pub fn bytes_read(self) -> Result<u64> {
        self.number("io", "rchar")
    }

    pub fn bytes_read_from_disk(self) -> Result<u64> {
        self.number("io", "read_bytes")
    }

    pub fn bytes_written(self) -> Result<u64> {
        self.number("io", "write_bytes")
    }

    pub fn cpu_seconds(self) -> Result<f64> {
        self.seconds_in_fields(2)
    }

    /// Like [`Self::cpu_seconds`], with the children that have exited, such as those that rewrite Redis's AOF.
    pub fn cpu_seconds_with_children(self) -> Result<f64> {
        self.seconds_in_fields(4)
    }

    fn seconds_in_fields(self, count: usize) -> Result<f64> {
        // From the 14th field of proc_pid_stat(5): user and system time, and the same for children.
        let stat = self.stat()?;
        let ticks = stat.split(' ').skip(11).take(count).map(str::parse::<u64>).sum::<Result<u64, _>>()?;
        Ok(ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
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

/// All files below a directory. A running server may remove them at any time.
pub fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// The disk space of the files below a directory that have one of these extensions, or of all if none is given.
pub fn disk_bytes(directory: &Path, extensions: &[&str]) -> u64 {
    let counts = |file: &PathBuf| {
        extensions.is_empty() || file.extension().is_some_and(|own| extensions.iter().any(|one| own == *one))
    };
    let metadata = files(directory).into_iter().filter(counts).filter_map(|file| fs::metadata(file).ok());
    metadata.map(|file| file.blocks() * BLOCK_BYTES).sum()
}

/// Drops the synced pages of the files below a directory from the page cache.
pub fn evict(directory: &Path) -> Result<()> {
    for file in files(directory).iter().filter_map(|path| File::open(path).ok()) {
        fadvise(file, 0, None, Advice::DontNeed)?;
    }
    Ok(())
}
