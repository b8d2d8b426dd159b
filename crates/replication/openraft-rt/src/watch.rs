//! A channel that keeps only the latest value.

use std::fmt;
use std::ops::Deref;

use futures_util::TryFutureExt;
use tokio::sync::watch;
pub use tokio::sync::watch::error::SendError;

use crate::{OptionalSend, OptionalSync, TokioRuntime};

/// All senders were dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecvError(pub ());

impl fmt::Display for RecvError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the channel has no sender")
    }
}

impl std::error::Error for RecvError {}

pub trait Watch: Sized {
    type Sender<T: OptionalSend + OptionalSync>: WatchSender<Self, T>;
    type Receiver<T: OptionalSend + OptionalSync>: WatchReceiver<Self, T>;
    type Ref<'a, T: OptionalSend + 'a>: Deref<Target = T> + 'a;

    fn channel<T: OptionalSend + OptionalSync>(initial: T) -> (Self::Sender<T>, Self::Receiver<T>);
}

pub trait WatchSender<W: Watch, T: Send + Sync>: Send + Clone {
    /// # Errors
    /// All receivers were dropped.
    fn send(&self, value: T) -> Result<(), SendError<T>>;
    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool;
    fn borrow_watched(&self) -> W::Ref<'_, T>;
    fn subscribe(&self) -> W::Receiver<T>;

    fn send_if_different(&self, value: T) -> bool
    where
        T: PartialEq,
    {
        self.send_if_modified(|current| (value != *current).then(|| *current = value).is_some())
    }

    fn send_if_greater(&self, value: T) -> bool
    where
        T: PartialOrd,
    {
        self.send_if_modified(|current| (value > *current).then(|| *current = value).is_some())
    }
}

pub trait WatchReceiver<W: Watch, T: Send + Sync>: Send + Sync + Clone {
    fn changed(&mut self) -> impl Future<Output = Result<(), RecvError>> + Send;
    /// Does not mark the value as seen.
    fn borrow_watched(&self) -> W::Ref<'_, T>;
    fn borrow_and_update(&mut self) -> W::Ref<'_, T>;

    fn wait_until<F>(&mut self, condition: F) -> impl Future<Output = Result<T, RecvError>> + Send
    where
        T: Clone,
        F: Fn(&T) -> bool + Send,
    {
        async move {
            loop {
                let found =
                    Some(self.borrow_watched()).filter(|value| condition(value)).map(|value| value.clone());
                match found {
                    Some(value) => return Ok(value),
                    None => self.changed().await?,
                }
            }
        }
    }

    fn wait_until_ge(&mut self, bound: &T) -> impl Future<Output = Result<T, RecvError>> + Send
    where
        T: PartialOrd + Clone,
    {
        self.wait_until(move |value| value >= bound)
    }
}

impl Watch for TokioRuntime {
    type Sender<T: OptionalSend + OptionalSync> = watch::Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = watch::Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = watch::Ref<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(initial: T) -> (Self::Sender<T>, Self::Receiver<T>) {
        watch::channel(initial)
    }
}

impl<T: Send + Sync> WatchSender<TokioRuntime, T> for watch::Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        Self::send(self, value)
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        Self::send_if_modified(self, modify)
    }

    fn borrow_watched(&self) -> watch::Ref<'_, T> {
        Self::borrow(self)
    }

    fn subscribe(&self) -> watch::Receiver<T> {
        Self::subscribe(self)
    }
}

impl<T: Send + Sync> WatchReceiver<TokioRuntime, T> for watch::Receiver<T> {
    fn changed(&mut self) -> impl Future<Output = Result<(), RecvError>> + Send {
        Self::changed(self).map_err(|_| RecvError(()))
    }

    fn borrow_watched(&self) -> watch::Ref<'_, T> {
        Self::borrow(self)
    }

    fn borrow_and_update(&mut self) -> watch::Ref<'_, T> {
        Self::borrow_and_update(self)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn conditional_sends_notify_only_when_they_store() {
        let (sender, mut receiver) = watch::channel(5);
        assert!(!sender.send_if_greater(5) && !sender.send_if_greater(4) && !sender.send_if_different(5));
        assert!(receiver.changed().now_or_never().is_none());
        assert!(sender.send_if_different(3) && sender.send_if_greater(4));
        assert_eq!(*receiver.borrow_watched(), 4);
        assert!(receiver.changed().now_or_never().is_some(), "borrow_watched leaves the change unseen");
    }

    #[test]
    fn a_wait_ends_at_its_bound_or_with_the_sender() {
        let (sender, mut receiver) = watch::channel(5);
        assert_eq!(receiver.wait_until_ge(&5).now_or_never(), Some(Ok(5)));
        assert_eq!(receiver.wait_until_ge(&6).now_or_never(), None);
        drop(sender);
        assert_eq!(receiver.wait_until_ge(&6).now_or_never(), Some(Err(RecvError(()))));
    }
}
