//! Gives freed memory back to the operating system, on a thread that does nothing else.
//!
//! Left to itself, the allocator does so in the course of later work. That holds up the clients of whichever thread it happens on,
//! and a node that goes quiet after a large deletion would keep all of it.

#![expect(unsafe_code, reason = "mimalloc has no safe wrapper for `mi_thread_init`")]

use std::ffi::c_long;
use std::time::Duration;

use mimalloc::sys::{mi_option_purge_delay, mi_thread_init};

const RELEASE_INTERVAL: Duration = Duration::from_secs(1);
/// How long the allocator waits before it returns memory by itself. It is never reached, because each return starts the wait again.
/// The value for "never" would switch off [`mimalloc::collect`] too.
const PURGE_DELAY_MS: c_long = 3_600_000;

/// Must be called before the program starts other threads.
///
/// # Errors
/// The thread cannot be started.
pub fn spawn_release_thread() -> std::io::Result<()> {
    mimalloc::option_set(mi_option_purge_delay, PURGE_DELAY_MS);
    let thread = std::thread::Builder::new().name("freed-memory".to_owned()).spawn(|| {
        // SAFETY: it may be called at any time. Without it, the allocator ignores a thread that has never allocated.
        unsafe { mi_thread_init() };
        loop {
            std::thread::sleep(RELEASE_INTERVAL);
            mimalloc::collect(true);
        }
    });
    thread.map(drop)
}
