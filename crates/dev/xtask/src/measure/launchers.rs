//! Small C programs that start a server with a slow disk or with another clock. They intercept system calls,
//! because `LD_PRELOAD` has no effect on our statically linked builds.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::workspace::{root, target_directory};

/// The time that a slow disk adds to each sync, as cloud disks do.
pub const SYNC_DELAY: Duration = Duration::from_millis(1);

fn compile(name: &str) -> Result<PathBuf> {
    let source = root().join(format!("crates/dev/xtask/src/measure/launchers/{name}.c"));
    let program = target_directory().join(name);
    let status = Command::new("cc")
        .args(["-O2", "-Wall", "-Wextra", "-Werror", "-o"])
        .arg(&program)
        .arg(&source)
        .status()?;
    ensure!(status.success(), "cannot compile {}", source.display());
    Ok(program)
}

/// The disk that servers are started with.
pub enum Disk {
    Normal,
    /// With the path of the launcher, the time that it adds to each sync, and the kB per second of each node's log, or 0.
    Slow(PathBuf, Duration, u32),
}

impl Disk {
    pub fn slow(delay: Duration) -> Result<Self> {
        Ok(Self::Slow(compile("slow_disk")?, delay, 0))
    }

    pub fn throttled(kb_per_second: u32) -> Result<Self> {
        Ok(Self::Slow(compile("slow_disk")?, Duration::ZERO, kb_per_second))
    }

    /// A command that runs `program` on this disk. The process that it starts is the program itself.
    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        let Self::Slow(launcher, delay, kb_per_second) = self else { return Command::new(program.as_ref()) };
        let mut command = Command::new(launcher);
        command.arg(delay.as_micros().to_string()).arg(kb_per_second.to_string()).arg(program.as_ref());
        command
    }
}

/// A clock that runs a few times slower than real time until its first step, and from then on hardly moves between steps.
pub struct SteppedClock {
    path: PathBuf,
    /// The file that the launcher reads, and the nanoseconds in it.
    steps: Mutex<(File, u64)>,
}

impl SteppedClock {
    pub fn create(path: PathBuf) -> Result<Self> {
        let file = File::create(&path).with_context(|| format!("creating {}", path.display()))?;
        file.set_len(8)?;
        Ok(Self { path, steps: Mutex::new((file, 0)) })
    }

    /// A command that runs `program` on this clock. The program has to be valgrind, or to avoid the vDSO as it does.
    pub fn command(&self, program: &str) -> Result<Command> {
        let mut command = Command::new(compile("stepped_clock")?);
        command.arg(&self.path).arg(program);
        Ok(command)
    }

    pub fn advance(&self, step: Duration) -> Result<()> {
        let (file, total) = &mut *self.steps.lock().expect("no step panics");
        *total += u64::try_from(step.as_nanos())?;
        Ok(file.write_all_at(&total.to_ne_bytes(), 0)?)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn a_slow_disk_delays_each_sync_of_a_descendant() {
        const SYNCS: u32 = 300;
        // A sync of a file in memory takes no time of its own.
        let file = format!("/dev/shm/rivermark-slow-disk-{}", std::process::id());
        File::create(&file).expect("created");
        let files = format!(" {file}").repeat(SYNCS as usize);
        let mut command = Disk::slow(SYNC_DELAY).expect("compiled").command("sh");
        let start = Instant::now();
        let status = command.args(["-c", &format!("sync{files} && sync --data{files} && true")]).status();
        let elapsed = start.elapsed();
        std::fs::remove_file(file).expect("removed");
        assert!(status.expect("started").success());
        assert!(elapsed >= 2 * SYNCS * SYNC_DELAY, "{elapsed:?}");
    }
}
