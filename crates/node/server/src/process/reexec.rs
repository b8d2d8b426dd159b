//! Restarts the process in place with `exec`, as a supervisor would restart it.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context;

/// Replaces this process by a new run of the same program, with the same arguments and those in `flags`. The
/// system closes its files and sockets and frees its memory. Returns only if that fails.
pub fn reexec_process(flags: &[&str]) -> anyhow::Error {
    let program = match std::env::current_exe().context("cannot find the path of the current executable") {
        Ok(program) => stable_path(program),
        Err(error) => return error,
    };
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    let missing = flags.iter().filter(|flag| !arguments.iter().any(|argument| argument == **flag));
    // `exec` resets a signal with a handler to its default action.
    crate::process::sighup::ignore();
    let error = Command::new(&program).args(&arguments).args(missing).exec();
    anyhow::Error::new(error).context(format!("cannot re-exec {}", program.display()))
}

/// Returns a path to this executable that stays valid after the file was removed or replaced, as in an upgrade.
fn stable_path(program: PathBuf) -> PathBuf {
    if program.exists() { program } else { PathBuf::from("/proc/self/exe") }
}

/// While this guard exists, a panic re-execs the process instead of aborting it. It protects work on data that may be
/// damaged, and that the next start deletes.
pub struct ReexecOnPanic(());

impl ReexecOnPanic {
    pub fn begin() -> Self {
        if cfg!(panic = "abort") {
            let previous_hook = std::panic::take_hook();
            std::panic::set_hook(Box::new(move |panic| {
                previous_hook(panic);
                tracing::error!(
                    error = format!("{:#}", reexec_process(&[])),
                    "cannot restart after a panic; exiting"
                );
            }));
        }
        Self(())
    }
}

impl Drop for ReexecOnPanic {
    fn drop(&mut self) {
        if cfg!(panic = "abort") {
            drop(std::panic::take_hook());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn a_replaced_executable_is_still_found() {
        let this = std::env::current_exe().expect("a path");
        assert_eq!(stable_path(this.clone()), this);
        // The system adds this to the name when the file was replaced.
        let replaced = stable_path(PathBuf::from(format!("{} (deleted)", this.display())));
        assert_eq!(replaced.canonicalize().expect("a program"), this.canonicalize().expect("a program"));
    }
}
