//! Gives freed memory back to the operating system.
//!
//! The allocator has no timer: it does so only in the course of later work, or when a thread ends. Until then, a node that goes
//! quiet after a large deletion would keep all of it.

use std::time::Duration;

const RETURNED_EVERY: Duration = Duration::from_secs(1);

/// Starts a thread for it, because returning gigabytes would hold up clients.
///
/// # Errors
/// The thread cannot be started.
pub fn keep_returning() -> std::io::Result<()> {
    let thread = std::thread::Builder::new().name("freed-memory".to_owned()).spawn(|| {
        // The allocator ignores a thread that has never allocated anything.
        drop(std::hint::black_box(Box::new(0_u8)));
        loop {
            std::thread::sleep(RETURNED_EVERY);
            return_now();
        }
    });
    thread.map(drop)
}

#[expect(unsafe_code, reason = "mimalloc has no safe wrapper for this function")]
fn return_now() {
    // SAFETY: it takes no pointer, releases only memory that is free, and may be called from any thread.
    unsafe { libmimalloc_sys::mi_collect(true) }
}
