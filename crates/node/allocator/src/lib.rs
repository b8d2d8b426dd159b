//! The program's allocator.

// Every allocation passes through the crate that has this line, so that crate must be optimised.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(test)]
mod tests {
    /// If mimalloc is built with large pages, it keeps blocks of this size in pages of 4 MiB, for each size and thread, and returns none
    /// of a page while one block is in use. A node then grows although its data does not. The size would be rounded up further.
    #[test]
    fn a_large_block_has_a_page_of_its_own() {
        assert_eq!(mimalloc::good_size(100_000), 102_400);
    }
}
