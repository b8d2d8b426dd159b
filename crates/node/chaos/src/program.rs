//! A program under test. It runs in a process group of its own, so that the processes it starts end with it.

use std::ffi::OsString;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rivermark_output::shell::quote;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, Command};

use crate::cluster::subcommand;
use crate::process_groups::{is_empty, signal_tree};

/// How long the program may take to exit after SIGTERM.
const GRACE_PERIOD: Duration = Duration::from_secs(10);

pub struct Program {
    child: Child,
    /// With its [`watchdog`]. `None` once the group is empty, after which the kernel may reuse its id.
    group: Option<(Pid, Child)>,
    /// The groups that its descendants had when it was signalled, as `timeout` and `setsid` make them.
    other_groups: Vec<Pid>,
}

impl Program {
    pub fn start(words: &[OsString], variables: &[(&str, String)]) -> Result<Self> {
        // Orphans then become our children. In a container nobody else may reap them, and the group would never be empty.
        rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
        let child = Command::new(&words[0])
            .args(&words[1..])
            .envs(variables.iter().cloned())
            // A background process group that reads the terminal is stopped.
            .stdin(Stdio::null())
            .process_group(0)
            .spawn()
            .with_context(|| {
                let name = command_line(&words[..1]);
                format!("cannot start {name}; for a shell command, write: -- sh -c 'COMMAND'")
            })?;
        let group =
            child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)).context("the program has no id")?;
        let arguments = ["chaos", "--watchdog", &group.as_raw_nonzero().to_string()];
        let watchdog =
            subcommand()?.args(arguments).stdin(Stdio::piped()).spawn().context("cannot start a watchdog")?;
        Ok(Self { child, group: Some((group, watchdog)), other_groups: Vec::new() })
    }

    /// The exit status, once the program has failed, or it and all its background processes have exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        let status = self.child.try_wait().ok()??;
        self.group.take_if(|(group, _)| is_empty(*group));
        self.other_groups.retain(|group| !is_empty(*group));
        (self.group.is_none() || !status.success()).then_some(status)
    }

    pub fn group(&self) -> Option<Pid> {
        self.group.as_ref().map(|(group, _)| *group)
    }

    pub async fn stop(mut self, signal: Signal) {
        self.signal(signal);
        let deadline = Instant::now() + GRACE_PERIOD;
        while (self.exit_status().is_none() || self.group.is_some() || !self.other_groups.is_empty())
            && Instant::now() < deadline
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    fn signal(&mut self, signal: Signal) {
        // A group may have become empty since the last look.
        for group in &self.other_groups {
            let _ = kill_process_group(*group, signal);
        }
        self.other_groups.extend(self.group().into_iter().flat_map(|group| signal_tree(group, signal)));
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

/// Kills a process group once standard input ends, which happens when the run is killed. The parent-death signal would
/// reach only the program's first process.
pub fn watchdog(group: i32) {
    let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
    let _ = Pid::from_raw(group).map(|group| kill_process_group(group, Signal::KILL));
}

/// The words as they would be typed in a shell.
pub fn command_line(words: &[OsString]) -> String {
    Vec::from_iter(words.iter().map(quote)).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_line_can_be_pasted_into_a_shell() {
        let words = ["sh", "-c", "a & echo 'b'", "", "./x.py"].map(OsString::from);
        assert_eq!(command_line(&words), r#"sh -c "a & echo 'b'" '' ./x.py"#);
    }
}
