//! Restarts a process in its own place, as a supervisor would do.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context;

/// Replaces this process by a new run of the same program, with the same arguments and those in `flags`. The
/// system closes its files and sockets and frees its memory. Returns only if that fails.
pub fn begin_anew(flags: &[&str]) -> anyhow::Error {
    let program = match std::env::current_exe().context("finding this program") {
        Ok(program) => still_there(program),
        Err(error) => return error,
    };
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    let missing = flags.iter().filter(|flag| !arguments.iter().any(|argument| argument == **flag));
    // `exec` resets a signal with a handler to its default action.
    crate::process::sighup::ignore();
    let error = Command::new(&program).args(&arguments).args(missing).exec();
    anyhow::Error::new(error).context(format!("starting {} anew", program.display()))
}

/// Returns a name of this program's file that stays valid after the file was removed or replaced, as upgrades do.
fn still_there(program: PathBuf) -> PathBuf {
    if program.exists() { program } else { PathBuf::from("/proc/self/exe") }
}

/// While this lives, a panic restarts the process instead of ending it. It protects work on data that may be
/// damaged, and that the next start deletes.
pub struct SurvivePanics(());

impl SurvivePanics {
    pub fn begin() -> Self {
        if cfg!(panic = "abort") {
            let tell = std::panic::take_hook();
            std::panic::set_hook(Box::new(move |panic| {
                tell(panic);
                tracing::error!(error = format!("{:#}", begin_anew(&[])), "the process ends");
            }));
        }
        Self(())
    }
}

impl Drop for SurvivePanics {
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
    fn a_replaced_program_is_found_all_the_same() {
        let this = std::env::current_exe().expect("a path");
        assert_eq!(still_there(this.clone()), this);
        // The system adds this to the name when the file was replaced.
        let replaced = still_there(PathBuf::from(format!("{} (deleted)", this.display())));
        assert_eq!(replaced.canonicalize().expect("a program"), this.canonicalize().expect("a program"));
    }
}
