//! Threads for work that no client waits for.

use std::io;
use std::thread::{Builder, JoinHandle};

/// How far such a thread steps back. If others want the processor too, it gets about a tenth of it.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 10;

/// Runs work on a thread of its own that steps back for all others, because writing out a snapshot must not
/// hold up clients on a busy machine.
///
/// # Errors
/// The system has no more threads.
pub fn spawn_in_background<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    Builder::new().name(name.to_owned()).spawn(move || {
        step_back();
        work()
    })
}

/// On Linux, each thread has its own priority. Elsewhere the priority belongs to the process, which has to
/// serve clients.
fn step_back() {
    #[cfg(target_os = "linux")]
    {
        // The work can be done without this, so a missing permission does not matter.
        let _ = rustix::process::setpriority_process(None, NICENESS);
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn only_the_new_thread_steps_back() {
        let own = || rustix::process::getpriority_process(None).expect("readable");
        let before = own();
        let there = spawn_in_background("test", own).expect("a thread").join().expect("it ends");
        assert_eq!((there, own()), ((before + NICENESS).min(19), before));
    }
}
