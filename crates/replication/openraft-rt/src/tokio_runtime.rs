//! [`AsyncRuntime`] with tokio's own types. The channels' traits are implemented in their modules.

use std::time::Duration;

use tokio::{sync, task, time};

use crate::{AsyncRuntime, OptionalSend};

#[derive(Debug)]
pub struct TokioRuntime(tokio::runtime::Runtime);

impl AsyncRuntime for TokioRuntime {
    type JoinError = task::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = task::JoinHandle<T>;
    type Sleep = time::Sleep;
    type Instant = time::Instant;
    type TimeoutError = time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = time::Timeout<T>;
    type ThreadLocalRng = rand::rngs::ThreadRng;
    type Mpsc = Self;
    type Watch = Self;
    type Oneshot = Self;
    type Mutex<T: OptionalSend + 'static> = sync::Mutex<T>;

    fn new(threads: usize) -> Self {
        let built = tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build();
        Self(built.expect("the process can start threads"))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }

    fn spawn<T>(future: T) -> task::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        task::spawn(future)
    }

    fn is_panic(error: &task::JoinError) -> bool {
        error.is_panic()
    }

    fn sleep(duration: Duration) -> time::Sleep {
        time::sleep(duration)
    }

    fn sleep_until(deadline: time::Instant) -> time::Sleep {
        time::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> time::Timeout<F> {
        time::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: time::Instant,
        future: F,
    ) -> time::Timeout<F> {
        time::timeout_at(deadline, future)
    }

    fn thread_rng() -> rand::rngs::ThreadRng {
        rand::rng()
    }
}
