//! Nodes that run as child processes on this machine, for `rivermark dev` and `rivermark chaos`.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

/// Added to a node's port for clients.
pub const HTTP_PORT_OFFSET: u16 = 2_000;
pub const RPC_PORT_OFFSET: u16 = 10_000;
/// Short, because nodes that stop together have nobody to transfer leadership to.
pub const SHUTDOWN_MS_MAX: u64 = 2_000;
const LOG_LINES_SHOWN: usize = 15;

/// This executable as a child process, without the variables that are meant for another cluster: they would override its
/// configuration, or send that cluster's credentials.
///
/// # Errors
/// If the executable cannot be found.
pub fn own_executable() -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    // Ctrl-C in the terminal reaches only the parent, which then stops its children in order.
    command.stdin(Stdio::null()).process_group(0);
    let names = std::env::vars_os().map(|(name, _)| name);
    for name in names.filter(|name| name.as_encoded_bytes().starts_with(b"RIVERMARK_")) {
        command.env_remove(name);
    }
    Ok(command)
}

/// `rivermark server` with a configuration file. It appends to `log`, and ends when this process does.
///
/// # Errors
/// If the log cannot be opened.
pub fn server(config: &Path, log: &Path) -> io::Result<Command> {
    let log = OpenOptions::new().create(true).append(true).open(log)?;
    let mut command = own_executable()?;
    command.arg("server").arg("--config").arg(config);
    command.args(["--parent-pid", &std::process::id().to_string()]);
    // No other cluster can have these nodes as members. This is not in their files, which earlier releases must read too.
    command.env("RIVERMARK_BOOTSTRAP_DELAY_MS", "0").stdout(log.try_clone()?).stderr(log);
    Ok(command)
}

/// The last lines of a log, for the error about a node that has exited.
pub fn log_tail(log: &Path) -> String {
    let text = fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n")
}
