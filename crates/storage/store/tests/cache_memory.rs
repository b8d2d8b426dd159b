//! The cache frees each write buffer that sled has filled. This test has its own program, because it replaces the allocator.

#![expect(unsafe_code, reason = "an allocator is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering};

use rivermark_store::Cache;

/// The size of a segment.
const BUFFER_BYTES: usize = 8 << 20;

static ALLOCATED: AtomicUsize = AtomicUsize::new(0);
static FREED: AtomicUsize = AtomicUsize::new(0);

struct CountsBuffers;

#[global_allocator]
static ALLOCATOR: CountsBuffers = CountsBuffers;

// SAFETY: the system's allocator does the work.
unsafe impl GlobalAlloc for CountsBuffers {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.size() == BUFFER_BYTES {
            ALLOCATED.fetch_add(1, Ordering::SeqCst);
        }
        // SAFETY: the caller upholds the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if layout.size() == BUFFER_BYTES {
            FREED.fetch_add(1, Ordering::SeqCst);
        }
        // SAFETY: the caller upholds the same contract.
        unsafe { System.dealloc(block, layout) }
    }
}

#[test]
fn only_the_current_write_buffer_stays_in_memory() {
    let directory = tempfile::tempdir().expect("created");
    let cache = Cache::open(directory.path()).expect("opened");
    for number in 0..2 * BUFFER_BYTES / 60_000 {
        cache.put("large", vec![number as u8; 60_000]).expect("written");
    }
    assert!(ALLOCATED.load(Ordering::SeqCst) >= 2, "no buffer was filled");
    // sled frees memory in the course of later work.
    let live = (0..500).map(|_| {
        cache.put("small", "value").expect("written");
        ALLOCATED.load(Ordering::SeqCst) - FREED.load(Ordering::SeqCst)
    });
    assert_eq!(live.min(), Some(1));
}
