//! The engine's bounded channels.
//!
//! In each round of its loop, the engine looks into its three channels four times, and mostly finds them empty. Here that takes
//! one lock. Tokio's channels are made for contended senders, and take three times the instructions.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use openraft::OptionalSend;
use openraft::rt::{Mpsc, MpscReceiver, MpscSender, MpscWeakSender, SendError, TryRecvError};
use parking_lot::{Mutex, MutexGuard};

pub(crate) struct Channels;

struct State<T> {
    queue: VecDeque<T>,
    capacity: usize,
    senders: usize,
    is_receiver_dropped: bool,
    receiver: Option<Waker>,
    /// The senders that have found the queue full.
    blocked: Vec<Waker>,
}

pub(crate) struct Sender<T>(Arc<Mutex<State<T>>>);

pub(crate) struct WeakSender<T>(Arc<Mutex<State<T>>>);

pub(crate) struct Receiver<T>(Arc<Mutex<State<T>>>);

impl Mpsc for Channels {
    type Sender<T: OptionalSend> = Sender<T>;
    type Receiver<T: OptionalSend> = Receiver<T>;
    type WeakSender<T: OptionalSend> = WeakSender<T>;

    fn channel<T: OptionalSend>(capacity: usize) -> (Sender<T>, Receiver<T>) {
        let state = State {
            queue: Default::default(),
            capacity,
            senders: 1,
            is_receiver_dropped: false,
            receiver: None,
            blocked: Default::default(),
        };
        let state = Arc::new(Mutex::new(state));
        (Sender(Arc::clone(&state)), Receiver(state))
    }

    fn buffer_size_range() -> RangeInclusive<usize> {
        1..=usize::MAX
    }
}

fn wake_receiver<T>(mut state: MutexGuard<'_, State<T>>) {
    let receiver = state.receiver.take();
    drop(state);
    if let Some(receiver) = receiver {
        receiver.wake();
    }
}

/// All are woken, because one that has been cancelled would not use the free slot.
fn wake_blocked<T>(mut state: MutexGuard<'_, State<T>>) {
    let blocked = std::mem::take(&mut state.blocked);
    drop(state);
    blocked.into_iter().for_each(Waker::wake);
}

impl<T: Send> MpscSender<Channels, T> for Sender<T> {
    fn send(&self, message: T) -> impl Future<Output = Result<(), SendError<T>>> + Send {
        let mut message = Some(message);
        poll_fn(move |context| {
            let mut state = self.0.lock();
            if state.queue.len() >= state.capacity {
                if !state.blocked.iter().any(|known| known.will_wake(context.waker())) {
                    state.blocked.push(context.waker().clone());
                }
                return Poll::Pending;
            }
            let message = message.take().expect("a future is not polled after it has completed");
            if state.is_receiver_dropped {
                return Poll::Ready(Err(SendError(message)));
            }
            state.queue.push_back(message);
            wake_receiver(state);
            Poll::Ready(Ok(()))
        })
    }

    fn downgrade(&self) -> WeakSender<T> {
        WeakSender(Arc::clone(&self.0))
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.lock().senders += 1;
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.senders -= 1;
        if state.senders == 0 {
            wake_receiver(state);
        }
    }
}

impl<T: Send> MpscWeakSender<Channels, T> for WeakSender<T> {
    fn upgrade(&self) -> Option<Sender<T>> {
        let mut state = self.0.lock();
        if state.senders == 0 {
            return None;
        }
        state.senders += 1;
        Some(Sender(Arc::clone(&self.0)))
    }
}

impl<T> Clone for WeakSender<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Receiver<T> {
    fn take(&self, context: Option<&Context<'_>>) -> Result<T, TryRecvError> {
        let mut state = self.0.lock();
        if let Some(message) = state.queue.pop_front() {
            wake_blocked(state);
            return Ok(message);
        }
        if state.senders == 0 {
            return Err(TryRecvError::Disconnected);
        }
        if let Some(waker) = context.map(Context::waker)
            && !state.receiver.as_ref().is_some_and(|known| known.will_wake(waker))
        {
            state.receiver = Some(waker.clone());
        }
        Err(TryRecvError::Empty)
    }
}

impl<T: Send> MpscReceiver<T> for Receiver<T> {
    fn recv(&mut self) -> impl Future<Output = Option<T>> + Send {
        poll_fn(|context| {
            // As with tokio's channels, a task that always finds a message yields now and then.
            let budget = std::task::ready!(tokio::task::coop::poll_proceed(context));
            match self.take(Some(context)) {
                Err(TryRecvError::Empty) => Poll::Pending,
                taken => {
                    budget.made_progress();
                    Poll::Ready(taken.ok())
                }
            }
        })
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        self.take(None)
    }
}

/// Queued messages hold the responders of their callers, who must learn that the engine has stopped.
impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.is_receiver_dropped = true;
        let queued = std::mem::take(&mut state.queue);
        wake_blocked(state);
        drop(queued);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn each_senders_messages_arrive_in_order_through_a_full_queue() {
        let (sender, mut receiver) = Channels::channel(2);
        for (from, sender) in std::iter::repeat_n(sender, 3).enumerate() {
            tokio::spawn(async move {
                for number in 0..10_000 {
                    assert!(sender.send((from, number)).await.is_ok());
                }
            });
        }
        let mut next = [0; 3];
        while let Some((from, number)) = receiver.recv().await {
            assert_eq!(std::mem::replace(&mut next[from], number + 1), number);
        }
        assert_eq!(next, [10_000; 3]);
    }

    #[test]
    fn a_weak_sender_does_not_keep_the_channel_open() {
        let (sender, mut receiver) = Channels::channel(1);
        let weak = sender.downgrade();
        assert!(weak.upgrade().is_some_and(|sender| sender.send(1).now_or_never().is_some()));
        assert!(sender.send(2).now_or_never().is_none(), "the queue is full");
        assert_eq!((receiver.try_recv(), receiver.try_recv()), (Ok(1), Err(TryRecvError::Empty)));
        drop(sender);
        assert_eq!(receiver.try_recv(), Err(TryRecvError::Disconnected));
        assert!(weak.upgrade().is_none());
    }

    #[tokio::test]
    async fn dropping_the_receiver_drops_queued_messages_and_fails_blocked_senders() {
        let (sender, receiver) = Channels::channel(1);
        let (queued, dropped) = oneshot::channel::<()>();
        let (blocked, _) = oneshot::channel();
        assert!(sender.send(queued).await.is_ok());
        let other = sender.clone();
        let sending = tokio::spawn(async move { other.send(blocked).await.is_err() });
        tokio::task::yield_now().await;
        drop(receiver);
        assert!(dropped.await.is_err());
        assert_eq!(sending.await.ok(), Some(true));
    }
}
