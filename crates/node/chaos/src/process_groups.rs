//! Process groups, and those that their processes have started.

use rustix::process::{Pid, Signal, WaitOptions, kill_process_group, test_kill_process_group, waitpgid};

/// Signals a group, and the groups that its processes have started. Returns those.
pub fn signal_tree(group: Pid, signal: Signal) -> Vec<Pid> {
    if signal == Signal::KILL {
        // Otherwise a process could leave the group during the search.
        let _ = kill_process_group(group, Signal::STOP);
    }
    let others = groups_below(group);
    for group in others.iter().chain([&group]) {
        let _ = kill_process_group(*group, signal);
    }
    others
}

/// Reaps the group's processes that have exited.
pub fn is_empty(group: Pid) -> bool {
    while let Ok(Some(_)) = waitpgid(group, WaitOptions::NOHANG) {}
    test_kill_process_group(group).is_err()
}

/// The other groups in which processes descend from those of `group`.
fn groups_below(group: Pid) -> Vec<Pid> {
    let process = |entry: std::io::Result<std::fs::DirEntry>| {
        let stat = std::fs::read_to_string(entry.ok()?.path().join("stat")).ok()?;
        // The name, in parentheses, may contain anything. State, parent and group follow it.
        let mut rest = stat.rsplit_once(')')?.1.split_whitespace().skip(1);
        let [id, parent, group] =
            [stat.split(' ').next(), rest.next(), rest.next()].map(|it| Pid::from_raw(it?.parse().ok()?));
        Some((id?, parent?, group?))
    };
    let all: Vec<_> = std::fs::read_dir("/proc").into_iter().flatten().filter_map(process).collect();
    let mut groups = vec![group];
    let is_member =
        |groups: &[Pid], id: Pid| all.iter().any(|(own, _, group)| *own == id && groups.contains(group));
    while let Some((.., new)) =
        all.iter().find(|(id, parent, own)| id == own && !groups.contains(own) && is_member(&groups, *parent))
    {
        groups.push(*new);
    }
    groups.split_off(1)
}
