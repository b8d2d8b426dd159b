//! Kills a process that runs for too long, together with its descendants, so that a test that hangs fails instead of blocking
//! the run.
//!
//! The process gets no process group of its own, because Ctrl-C would then not reach it.

use std::fs;
use std::io;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

/// Waits until `child` has exited, without reaping it. If it had to be killed, returns a report that lists what still ran.
pub fn wait_or_kill(child: &Child, timeout: Duration) -> Option<String> {
    let pid = Pid::from_child(child);
    let (exited, has_exited) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        let watchdog = scope.spawn(move || {
            (has_exited.recv_timeout(timeout) == Err(RecvTimeoutError::Timeout)).then(|| kill_tree(pid))
        });
        let _ = waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT);
        drop(exited);
        let killed = watchdog.join().expect("the watchdog does not panic")?;
        Some(format!("timed out after {} s; these processes were killed:\n{killed}", timeout.as_secs()))
    })
}

/// Runs a command without input, and returns whether it succeeded in time.
pub fn succeeds_within(command: &mut Command, timeout: Duration) -> bool {
    let mut run = || -> io::Result<bool> {
        let mut child = command.stdin(Stdio::null()).spawn()?;
        eprint!("{}", wait_or_kill(&child, timeout).unwrap_or_default());
        Ok(child.wait()?.success())
    };
    run().unwrap_or(false)
}

/// The fields of `/proc/PID/stat` from the third on. The second is the program's name, which may contain anything.
pub fn stat_fields(pid: Pid) -> Option<Vec<String>> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?;
    Some(stat.rsplit_once(") ")?.1.split(' ').map(str::to_owned).collect())
}

/// Returns a line for each killed process.
fn kill_tree(root: Pid) -> String {
    let mut tree = vec![root];
    let mut lines = String::new();
    let mut visited = 0;
    while let Some(&pid) = tree.get(visited) {
        // A stopped process starts no more children, and its children are not reparented before they are found.
        let _ = kill_process(pid, Signal::STOP);
        let arguments = fs::read(format!("/proc/{}/cmdline", pid.as_raw_nonzero())).unwrap_or_default();
        let arguments = String::from_utf8_lossy(&arguments).replace('\0', " ");
        lines += &format!("  {} {}\n", pid.as_raw_nonzero(), arguments.trim_end());
        tree.extend(children_of(pid));
        visited += 1;
    }
    for pid in tree {
        let _ = kill_process(pid, Signal::KILL);
    }
    lines
}

fn children_of(parent: Pid) -> Vec<Pid> {
    let parent = parent.as_raw_nonzero().to_string();
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?));
    pids.filter(|pid| stat_fields(*pid).is_some_and(|fields| fields.get(1) == Some(&parent))).collect()
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::time::Instant;

    use super::*;

    #[test]
    fn a_process_that_hangs_is_killed_with_its_descendants() {
        let mut shell = Command::new("sh");
        shell.args(["-c", "sh -c 'sleep 61 & echo; wait' & wait"]).stdout(Stdio::piped());
        let mut child = shell.spawn().expect("a shell");
        let mut stdout = child.stdout.take().expect("piped");
        stdout.read_exact(&mut [0]).expect("the line after the start of sleep");
        let start = Instant::now();
        let report = wait_or_kill(&child, Duration::from_secs(1)).expect("a timeout");
        assert!(report.starts_with("timed out after 1 s") && report.lines().count() == 4, "{report}");
        assert!(!child.wait().expect("reaped").success());
        // The pipe closes only when the last descendant has exited.
        stdout.read_to_end(&mut Vec::new()).expect("closed");
        assert!(start.elapsed() < Duration::from_secs(50));
    }

    #[test]
    fn a_process_that_exits_in_time_keeps_its_status() {
        let timeout = Duration::from_secs(60);
        assert!(succeeds_within(&mut Command::new("true"), timeout));
        assert!(!succeeds_within(&mut Command::new("false"), timeout));
    }
}
