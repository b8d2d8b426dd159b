//! Gives freed memory back to the operating system.
//!
//! The allocator has no timer: it does so only in the course of later work, or when a thread ends. Until then, a node that goes
//! quiet after a large deletion would keep all of it.

use std::time::Duration;

use crate::process::processor_time;

const LOOKED_EVERY: Duration = Duration::from_secs(1);
/// A node that works longer between two looks is left to the allocator: it would soon ask for the same memory again.
const QUIET_WORK_MAX: Duration = Duration::from_millis(100);

/// Starts a thread for it, because returning gigabytes would hold up clients.
///
/// # Errors
/// The thread cannot be started.
pub fn keep_returning() -> std::io::Result<()> {
    let thread = std::thread::Builder::new().name("freed-memory".to_owned()).spawn(|| {
        // The allocator ignores a thread that has never allocated anything.
        drop(std::hint::black_box(Box::new(0_u8)));
        let mut worked = Duration::ZERO;
        loop {
            std::thread::sleep(LOOKED_EVERY);
            let (user, system) = processor_time();
            if user + system <= worked + QUIET_WORK_MAX {
                return_now();
            }
            worked = user + system;
        }
    });
    thread.map(drop)
}

#[expect(unsafe_code, reason = "mimalloc has no safe wrapper for this function")]
fn return_now() {
    // SAFETY: it takes no pointer, releases only memory that is free, and may be called from any thread.
    unsafe { libmimalloc_sys::mi_collect(true) }
}
