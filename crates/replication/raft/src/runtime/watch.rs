//! The engine's watch channels.
//!
//! The engine publishes to about ten of them in each round of its loop, mostly with nobody waiting. Tokio's are made for many
//! receivers on many threads: each send takes eight locks, and each wait draws a random number to choose one.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};

use openraft::rt::watch::{RecvError, SendError};
use openraft::rt::{Watch, WatchReceiver, WatchSender};
use openraft::{OptionalSend, OptionalSync};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};

pub(crate) struct Watches;

struct Shared<T> {
    value: RwLock<T>,
    signal: Signal,
    receivers: AtomicUsize,
}

/// What does not depend on the type of the value.
#[derive(Default)]
struct Signal {
    /// Raised under the value's lock, and before the waiters are woken.
    version: AtomicU64,
    senders: AtomicUsize,
    waiters: Mutex<Waiters>,
}

#[derive(Default)]
struct Waiters {
    last_key: u64,
    wakers: Vec<(u64, Waker)>,
}

impl Signal {
    fn wake_all(&self) {
        let wakers = std::mem::take(&mut self.waiters.lock().wakers);
        for (_, waker) in wakers {
            waker.wake();
        }
    }
}

pub(crate) struct Sender<T>(Arc<Shared<T>>);

pub(crate) struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

impl Watch for Watches {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(initial: T) -> (Sender<T>, Receiver<T>) {
        let signal = Signal { senders: 1.into(), ..Signal::default() };
        let sender = Sender(Arc::new(Shared { value: RwLock::new(initial), signal, receivers: 0.into() }));
        let receiver = sender.subscribe();
        (sender, receiver)
    }
}

impl<T: Send + Sync> WatchSender<Watches, T> for Sender<T> {
    fn send(&self, mut value: T) -> Result<(), SendError<T>> {
        if self.0.receivers.load(Ordering::Relaxed) == 0 {
            return Err(SendError(value));
        }
        // The old value is dropped after the lock has been released.
        self.send_if_modified(|current| {
            std::mem::swap(current, &mut value);
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let mut value = self.0.value.write();
        if !modify(&mut value) {
            return false;
        }
        self.0.signal.version.fetch_add(1, Ordering::Release);
        drop(value);
        self.0.signal.wake_all();
        true
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.0.value.read()
    }

    fn subscribe(&self) -> Receiver<T> {
        Receiver::new(&self.0, self.0.signal.version.load(Ordering::Acquire))
    }
}

impl<T: Default + Send + Sync> Default for Sender<T> {
    fn default() -> Self {
        Watches::channel(T::default()).0
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.signal.senders.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.0.signal.senders.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.signal.wake_all();
        }
    }
}

impl<T> Receiver<T> {
    fn new(shared: &Arc<Shared<T>>, seen: u64) -> Self {
        shared.receivers.fetch_add(1, Ordering::Relaxed);
        Self { shared: Arc::clone(shared), seen }
    }
}

impl<T: Send + Sync> WatchReceiver<Watches, T> for Receiver<T> {
    fn changed(&mut self) -> impl Future<Output = Result<(), RecvError>> + Send {
        Changed { signal: &self.shared.signal, seen: &mut self.seen, key: None }
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.shared.value.read()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.shared.value.read();
        self.seen = self.shared.signal.version.load(Ordering::Acquire);
        value
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self::new(&self.shared, self.seen)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.receivers.fetch_sub(1, Ordering::Relaxed);
    }
}

struct Changed<'a> {
    signal: &'a Signal,
    seen: &'a mut u64,
    /// Set once it has waited.
    key: Option<u64>,
}

impl Future for Changed<'_> {
    type Output = Result<(), RecvError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let signal = self.signal;
        // Under this lock, a change is either visible or finds the waker.
        let mut waiters = signal.waiters.lock();
        // The senders are counted first, so that the last value is seen before the end.
        let is_closed = signal.senders.load(Ordering::Acquire) == 0;
        let version = signal.version.load(Ordering::Acquire);
        if version != std::mem::replace(self.seen, version) {
            return Poll::Ready(Ok(()));
        }
        if is_closed {
            return Poll::Ready(Err(RecvError(())));
        }
        match waiters.wakers.iter_mut().find(|(key, _)| Some(*key) == self.key) {
            Some((_, waker)) => waker.clone_from(context.waker()),
            None => {
                waiters.last_key += 1;
                let key = *self.key.insert(waiters.last_key);
                waiters.wakers.push((key, context.waker().clone()));
            }
        }
        Poll::Pending
    }
}

impl Drop for Changed<'_> {
    fn drop(&mut self) {
        if let Some(own) = self.key {
            self.signal.waiters.lock().wakers.retain(|(key, _)| *key != own);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_change_is_reported_once_to_each_receiver_and_before_the_end() {
        let (sender, mut receiver) = Watches::channel(5);
        assert!(!sender.send_if_greater(5));
        assert_eq!(receiver.changed().now_or_never(), None);
        assert!(sender.0.signal.waiters.lock().wakers.is_empty(), "a cancelled wait leaves nothing behind");
        assert!(sender.send(6).is_ok());
        let mut clone = receiver.clone();
        let mut later = sender.subscribe();
        assert_eq!((*receiver.borrow_watched(), *clone.borrow_and_update()), (6, 6));
        drop(sender.clone());
        assert_eq!((clone.changed().now_or_never(), later.changed().now_or_never()), (None, None));
        drop(sender);
        assert_eq!(receiver.changed().now_or_never(), Some(Ok(())));
        assert_eq!(receiver.changed().now_or_never(), Some(Err(RecvError(()))));
    }

    #[test]
    fn a_value_is_returned_if_nobody_can_receive_it() {
        let (sender, _) = Watches::channel(5);
        assert_eq!(sender.send(6).map_err(|error| error.0), Err(6));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_wake_up_is_lost_between_threads() {
        let (ping, pinged) = Watches::channel(0);
        let (pong, mut ponged) = Watches::channel(0);
        let mut bystander = pinged.clone();
        let bystander = tokio::spawn(async move { bystander.wait_until_ge(&u32::MAX).await });
        let mut pinged = pinged;
        tokio::spawn(async move {
            while pinged.changed().await.is_ok() {
                pong.send_if_greater(*pinged.borrow_watched());
            }
        });
        for number in 1..20_000 {
            ping.send_if_greater(number);
            assert_eq!(ponged.wait_until_ge(&number).await, Ok(number));
        }
        drop(ping);
        assert_eq!(bystander.await.ok(), Some(Err(RecvError(()))));
    }
}
