//! The runtime of the consensus engine: tokio, except for its channels ([`mpsc`], [`watch`]) and for sleeps that are too short
//! for tokio.
//!
//! When the engine learns that a write is durable, it waits a microsecond for more such notifications before it acts.
//! Tokio's timers count in milliseconds, so under load that would delay log entries by one to two milliseconds on
//! leaders and followers.

mod mpsc;
pub(crate) mod watch;

use std::cell::Cell;
use std::future::{Future, Ready, ready};
use std::time::Duration;

use futures_util::future::Either;
use openraft::rt::AsyncRuntime;
use openraft::{Instant as _, OptionalSend};
use openraft_rt_tokio::TokioRuntime;
use rivermark_tasks::spawn;

/// Sleeps shorter than this end at once.
const SLEEP_MIN: Duration = Duration::from_micros(10);
/// How many sleeps at the same instant may end at once; the next one is a real sleep. In a simulation, the clock stands still
/// while any task is ready, and the engine would ask again and again for the little time that is left.
const SKIPPED_AT_ONE_INSTANT_MAX: u32 = 100;

type EngineInstant = <TokioRuntime as AsyncRuntime>::Instant;

thread_local! {
    static SKIPPED: Cell<(Option<EngineInstant>, u32)> = const { Cell::new((None, 0)) };
}

/// Whether a sleep until `deadline` ends at once.
fn is_skipped(now: EngineInstant, deadline: EngineInstant) -> bool {
    if deadline >= now + SLEEP_MIN {
        return false;
    }
    let skipped = match SKIPPED.get() {
        (Some(instant), skipped) if instant == now => skipped + 1,
        _ => 1,
    };
    SKIPPED.set((Some(now), skipped));
    skipped <= SKIPPED_AT_ONE_INSTANT_MAX
}

#[derive(Debug)]
pub(crate) struct Runtime(TokioRuntime);

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = Either<Ready<()>, <TokioRuntime as AsyncRuntime>::Sleep>;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = mpsc::Channels;
    type Watch = watch::Watches;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        // Adding a very long duration to the current time would overflow.
        if duration < SLEEP_MIN {
            return Self::sleep_until(Self::Instant::now() + duration);
        }
        Either::Right(TokioRuntime::sleep(duration))
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        if is_skipped(Self::Instant::now(), deadline) {
            return Either::Left(ready(()));
        }
        Either::Right(TokioRuntime::sleep_until(deadline))
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn sleeps_below_the_timer_resolution_take_no_time() {
        let start = tokio::time::Instant::now();
        Runtime::sleep(Duration::from_micros(1)).await;
        Runtime::sleep_until(<Runtime as AsyncRuntime>::Instant::now() + Duration::from_micros(1)).await;
        assert_eq!(start.elapsed(), Duration::ZERO);
        Runtime::sleep(Duration::from_millis(2)).await;
        Runtime::sleep_until(<Runtime as AsyncRuntime>::Instant::now() + Duration::from_millis(2)).await;
        assert!(start.elapsed() >= Duration::from_millis(4));
    }

    #[tokio::test(start_paused = true)]
    async fn repeated_short_sleeps_advance_a_paused_clock() {
        let due = <Runtime as AsyncRuntime>::Instant::now() + SLEEP_MIN / 2;
        let mut sleeps = 0;
        while <Runtime as AsyncRuntime>::Instant::now() < due {
            Runtime::sleep_until(due).await;
            sleeps += 1;
        }
        assert_eq!(sleeps, SKIPPED_AT_ONE_INSTANT_MAX + 1);
    }

    #[test]
    fn passes_the_conformance_suite_of_openraft() {
        openraft::rt::testing::Suite::<Runtime>::test_all();
    }
}
