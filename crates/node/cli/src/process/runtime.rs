//! The tokio runtimes of the subcommands.

pub fn on_one_thread<T>(work: impl Future<Output = T>) -> std::io::Result<T> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work))
}

/// The runtime of a node. With one thread it uses the current-thread scheduler, which has no other threads to wake,
/// finds more work in each iteration, and needs no work stealing.
pub fn runtime(threads: usize) -> std::io::Result<tokio::runtime::Runtime> {
    let threads = match threads {
        0 => std::thread::available_parallelism()?.get(),
        threads => threads,
    };
    let mut builder = match threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    // A single-threaded runtime ignores the number of threads.
    builder
        .worker_threads(threads)
        .thread_stack_size(rivermark_server::THREAD_STACK_BYTES)
        .enable_all()
        .build()
}
