//! The program's allocator: mimalloc, asked for an alignment only where a block would not have it anyway.
//!
//! The `mimalloc` crate always asks, which makes an allocation take about 63 instructions instead of 39.

#![expect(unsafe_code, reason = "an allocator is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout};

use libmimalloc_sys::{mi_malloc, mi_realloc};
use mimalloc::MiMalloc;

struct Allocator;

// Every allocation passes through the crate that has this line, so that crate must be optimised.
#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// Free blocks are linked by pointers, so every block is aligned for one.
fn is_aligned_anyway(layout: Layout) -> bool {
    layout.align() <= align_of::<usize>()
}

// SAFETY: all blocks come from mimalloc, whose functions take each other's blocks, and have the alignment that was asked for.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the same contract.
        unsafe {
            if is_aligned_anyway(layout) { mi_malloc(layout.size()).cast() } else { MiMalloc.alloc(layout) }
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the same contract.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the same contract.
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller upholds the same contract.
        unsafe {
            if is_aligned_anyway(layout) {
                mi_realloc(block.cast(), size).cast()
            } else {
                MiMalloc.realloc(block, layout, size)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `.cargo/config.toml` turns mimalloc's large pages off. With them, this size would be rounded up to that of their blocks.
    #[test]
    fn a_large_block_has_a_page_of_its_own() {
        // SAFETY: it only computes a number.
        let size = unsafe { libmimalloc_sys::mi_good_size(100_000) };
        assert_eq!(size, 102_400, "if you set CFLAGS, add those of .cargo/config.toml");
    }

    #[test]
    fn blocks_of_every_size_stay_aligned_after_realloc() {
        for (align, size) in
            [1, 8, 16, 64, 4096].into_iter().flat_map(|align| (1..200).map(move |size| (align, size)))
        {
            let layout = |size| Layout::from_size_align(size, align).expect("a layout");
            // SAFETY: no size is zero, and each block is used with the layout that it has.
            unsafe {
                let first = Allocator.alloc(layout(size));
                let second = Allocator.alloc(layout(size));
                assert_eq!([first.addr() % align, second.addr() % align], [0, 0], "{size} bytes");
                second.write(7);
                let grown = Allocator.realloc(second, layout(size), size + 24);
                assert_eq!((grown.addr() % align, grown.read()), (0, 7), "grown from {size} bytes");
                Allocator.dealloc(first, layout(size));
                Allocator.dealloc(grown, layout(size + 24));
            }
        }
    }
}
