//! Gives freed memory back to the operating system, on a thread that does nothing else.
//!
//! Left to itself, the allocator does so in the course of later work. That holds up the clients of whichever thread it happens on,
//! and a node that goes quiet after a large deletion would keep all of it.

#![expect(unsafe_code, reason = "mimalloc has no safe wrappers for these functions")]

use std::ffi::c_long;
use std::time::Duration;

use libmimalloc_sys::{mi_collect, mi_option_set, mi_option_t, mi_thread_init};

const RELEASE_INTERVAL: Duration = Duration::from_secs(1);
/// `mi_option_purge_delay`, for which the bindings have no name: how long the allocator waits before it returns memory by itself.
const PURGE_DELAY: mi_option_t = 15;
/// Never reached, because each return starts the wait again. The value for "never" would switch off [`mi_collect`] too.
const PURGE_DELAY_MS: c_long = 3_600_000;

/// Must be called before the program starts other threads.
///
/// # Errors
/// The thread cannot be started.
pub fn spawn_release_thread() -> std::io::Result<()> {
    // SAFETY: it stores a number, and no other thread reads it yet.
    unsafe { mi_option_set(PURGE_DELAY, PURGE_DELAY_MS) };
    let thread = std::thread::Builder::new().name("freed-memory".to_owned()).spawn(|| {
        // SAFETY: it may be called at any time. Without it, the allocator ignores a thread that has never allocated.
        unsafe { mi_thread_init() };
        loop {
            std::thread::sleep(RELEASE_INTERVAL);
            // SAFETY: it takes no pointer, releases only memory that is free, and may be called from any thread.
            unsafe { mi_collect(true) };
        }
    });
    thread.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Another version of the allocator may number its options differently.
    #[test]
    fn the_option_has_the_default_of_the_purge_delay() {
        // SAFETY: it reads a number that no test changes.
        assert_eq!(unsafe { libmimalloc_sys::mi_option_get(PURGE_DELAY) }, 1000);
    }
}
