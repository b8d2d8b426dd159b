//! The tokio runtimes of the subcommands.

use std::time::Duration;

/// How long an idle blocking thread lives. tokio gives each job to the thread that has been idle longest, so a pool keeps as many
/// threads as it gets jobs in this time. With the default of 10 s, periodic jobs would keep all threads of the largest burst, and
/// with each the few MiB that the allocator holds for it.
const THREAD_KEEP_ALIVE: Duration = Duration::from_millis(100);

pub fn on_one_thread<T>(work: impl Future<Output = T>) -> std::io::Result<T> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    Ok(builder.thread_keep_alive(THREAD_KEEP_ALIVE).enable_all().build()?.block_on(work))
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
        .thread_keep_alive(THREAD_KEEP_ALIVE)
        .enable_all()
        .build()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::{Arc, Barrier};

    use futures_util::future::join_all;
    use rivermark_tasks::offload;

    use super::*;

    const BURST: usize = 40;

    #[test]
    fn periodic_jobs_do_not_keep_the_threads_of_a_burst() {
        let name = || format!("{:?}", std::thread::current().id());
        runtime(1).expect("a runtime").block_on(async {
            let barrier = Arc::new(Barrier::new(BURST));
            let burst = std::iter::repeat_n(barrier, BURST).map(|barrier| {
                offload(move || {
                    barrier.wait();
                    name()
                })
            });
            let of_burst: BTreeSet<String> = join_all(burst).await.into_iter().flatten().collect();
            let mut used_again = BTreeSet::new();
            for _ in 0..BURST {
                tokio::time::sleep(Duration::from_millis(25)).await;
                used_again.insert(offload(name).await.expect("it runs"));
            }
            let kept = of_burst.intersection(&used_again).count();
            assert!(of_burst.len() == BURST && kept < BURST / 2, "{kept} of {} threads", of_burst.len());
        });
    }
}
