//! Tasks, timers and channels, as the engine uses them.

use std::fmt::{Debug, Display};
use std::io;
use std::time::Duration;

use futures_util::{FutureExt, TryFutureExt};

use crate::{
    CancelHandle, Instant, Mpsc, MpscReceiver, Mutex, Oneshot, OptionalSend, Select2, Select3, Select4,
    TryRecvError, Watch,
};

pub trait AsyncRuntime: Debug + Sized + 'static {
    type JoinError: Debug + Display + Send;
    type JoinHandle<T: OptionalSend + 'static>: Future<Output = Result<T, Self::JoinError>> + Send + Unpin;
    type Sleep: Future<Output = ()> + Send;
    type Instant: Instant;
    type TimeoutError: Debug + Display + Send;
    type Timeout<R, T: Future<Output = R> + OptionalSend>: Future<Output = Result<R, Self::TimeoutError>>
        + Send;
    type ThreadLocalRng: rand::Rng;
    type Mpsc: Mpsc;
    type Watch: Watch;
    type Oneshot: Oneshot;
    type Mutex<T: OptionalSend + 'static>: Mutex<T>;

    fn new(threads: usize) -> Self;
    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>;
    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static;
    fn is_panic(error: &Self::JoinError) -> bool;
    fn sleep(duration: Duration) -> Self::Sleep;
    fn sleep_until(deadline: Self::Instant) -> Self::Sleep;
    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F)
    -> Self::Timeout<R, F>;
    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F>;
    fn thread_rng() -> Self::ThreadLocalRng;

    fn run<F: Future<Output = T>, T>(future: F) -> T {
        Self::new(2).block_on(future)
    }

    #[expect(clippy::disallowed_methods, reason = "the trait asks for it")]
    fn spawn_blocking<F, T>(work: F) -> impl Future<Output = io::Result<T>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        tokio::task::spawn_blocking(work).map_err(io::Error::other)
    }

    fn select2<A, B>(a: A, b: B) -> impl Future<Output = Select2<A::Output, B::Output>> + Send
    where
        A: Future + Send,
        B: Future + Send,
    {
        async move {
            tokio::select! {
                biased;
                a = a => Select2::First(a),
                b = b => Select2::Second(b),
            }
        }
    }

    fn select3<A, B, C>(
        a: A,
        b: B,
        c: C,
    ) -> impl Future<Output = Select3<A::Output, B::Output, C::Output>> + Send
    where
        A: Future + Send,
        B: Future + Send,
        C: Future + Send,
    {
        async move {
            tokio::select! {
                biased;
                a = a => Select3::First(a),
                b = b => Select3::Second(b),
                c = c => Select3::Third(c),
            }
        }
    }

    fn select4<A, B, C, D>(
        a: A,
        b: B,
        c: C,
        d: D,
    ) -> impl Future<Output = Select4<A::Output, B::Output, C::Output, D::Output>> + Send
    where
        A: Future + Send,
        B: Future + Send,
        C: Future + Send,
        D: Future + Send,
    {
        async move {
            tokio::select! {
                biased;
                a = a => Select4::First(a),
                b = b => Select4::Second(b),
                c = c => Select4::Third(c),
                d = d => Select4::Fourth(d),
            }
        }
    }

    /// The returned future gives `None` once the handle is dropped, even if `future` is ready too.
    fn cancellable<F: Future + Send>(
        future: F,
    ) -> (CancelHandle<Self>, impl Future<Output = Option<F::Output>> + Send) {
        let (handle, future) = CancelHandle::wrap(future);
        (handle, future.map(Result::ok))
    }

    /// Gives `None` once `cancel` completes, even if `future` is ready too.
    fn cancellable_by<F, C>(future: F, cancel: C) -> impl Future<Output = Option<F::Output>> + Send
    where
        F: Future + Send,
        C: Future + Send,
    {
        Self::select2(cancel, future).map(|first| match first {
            Select2::First(_) => None,
            Select2::Second(output) => Some(output),
        })
    }

    /// Returns a queued message even after the deadline, and starts no timer for a deadline that has passed.
    fn mpsc_recv_deadline<T: OptionalSend>(
        receiver: &mut <Self::Mpsc as Mpsc>::Receiver<T>,
        deadline: Self::Instant,
    ) -> impl Future<Output = Result<T, TryRecvError>> + Send {
        async move {
            match receiver.try_recv() {
                Err(TryRecvError::Empty) if Self::Instant::now() < deadline => {}
                result => return result,
            }
            let received = Self::timeout_at(deadline, receiver.recv()).await;
            received.map_err(|_| TryRecvError::Empty)?.ok_or(TryRecvError::Disconnected)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;
    use crate::TokioRuntime as Tokio;

    #[tokio::test]
    async fn the_earliest_ready_argument_wins() {
        let never = pending::<()>;
        assert_eq!(Tokio::select2(ready(1), ready(2)).await, Select2::First(1));
        assert_eq!(Tokio::select3(never(), ready(2), ready(3)).await, Select3::Second(2));
        assert_eq!(Tokio::select4(never(), never(), ready(3), ready(4)).await, Select4::Third(3));
    }

    #[tokio::test]
    async fn cancellation_wins_over_a_ready_future() {
        assert_eq!(Tokio::cancellable_by(ready(1), ready(())).await, None);
        assert_eq!(Tokio::cancellable_by(ready(1), pending::<()>()).await, Some(1));
        let (_handle, future) = Tokio::cancellable(ready(1));
        assert_eq!(future.await, Some(1));
        let (handle, future) = Tokio::cancellable(ready(1));
        drop(handle);
        assert_eq!(future.await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_receive_waits_until_its_deadline_only_if_nothing_is_queued() {
        let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
        let deadline = tokio::time::Instant::now() + Duration::from_secs(1);
        assert_eq!(Tokio::mpsc_recv_deadline(&mut receiver, deadline).await, Err(TryRecvError::Empty));
        assert!(tokio::time::Instant::now() >= deadline);
        sender.try_send(1).expect("below the capacity");
        assert_eq!(Tokio::mpsc_recv_deadline(&mut receiver, deadline).await, Ok(1));
    }
}
