//! Threads for work that no client waits for.

use std::io;
use std::thread::{Builder, JoinHandle};

/// The nice value of a background thread. Under contention, it gets about a tenth of the CPU.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 10;

/// Runs work on a low-priority thread of its own, because writing out a snapshot must not delay clients on a busy
/// machine.
///
/// # Errors
/// The system has no more threads.
pub fn spawn_in_background<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    Builder::new().name(name.to_owned()).spawn(move || {
        lower_priority();
        work()
    })
}

/// On Linux, each thread has its own priority. Elsewhere the priority belongs to the process, which has to
/// serve clients.
fn lower_priority() {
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
    fn only_the_new_thread_has_a_lower_priority() {
        let own = || rustix::process::getpriority_process(None).expect("readable");
        let before = own();
        let there = spawn_in_background("test", own).expect("a thread").join().expect("it ends");
        assert_eq!((there, own()), ((before + NICENESS).min(19), before));
    }
}
