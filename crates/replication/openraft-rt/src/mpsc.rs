//! A bounded channel with many senders.

use std::marker::PhantomData;
use std::ops::RangeInclusive;

pub use tokio::sync::mpsc::error::{SendError, TryRecvError};
use tokio::sync::{Semaphore, mpsc};

use crate::{AsyncRuntime, OptionalSend, TokioRuntime};

pub trait Mpsc: Sized {
    type Sender<T: OptionalSend>: MpscSender<Self, T>;
    type Receiver<T: OptionalSend>: MpscReceiver<T>;
    type WeakSender<T: OptionalSend>: MpscWeakSender<Self, T>;

    fn channel<T: OptionalSend>(capacity: usize) -> (Self::Sender<T>, Self::Receiver<T>);
    /// The capacities that [`Self::channel`] accepts.
    fn buffer_size_range() -> RangeInclusive<usize>;
}

pub trait MpscSender<M: Mpsc, T: Send>: Send + Sync + Clone {
    fn send(&self, message: T) -> impl Future<Output = Result<(), SendError<T>>> + Send;
    fn downgrade(&self) -> M::WeakSender<T>;
}

pub trait MpscWeakSender<M: Mpsc, T: Send>: Send + Sync + Clone {
    fn upgrade(&self) -> Option<M::Sender<T>>;
}

pub trait MpscReceiver<T>: Send + Sized {
    fn recv(&mut self) -> impl Future<Output = Option<T>> + Send;
    /// # Errors
    /// No message is queued.
    fn try_recv(&mut self) -> Result<T, TryRecvError>;

    fn peekable(self) -> PeekableReceiver<Self, T> {
        PeekableReceiver { receiver: self, peeked: None }
    }

    /// Moves messages to an unbounded queue as they arrive, so that senders do not wait for the consumer.
    fn with_unbounded_buffer<R: AsyncRuntime>(mut self) -> BufferedReceiver<R, T>
    where
        Self: 'static,
        T: Send + 'static,
    {
        let (sender, queue) = mpsc::unbounded_channel();
        drop(R::spawn(async move {
            while let Some(Some(message)) = R::cancellable_by(self.recv(), sender.closed()).await {
                drop(sender.send(message));
            }
        }));
        BufferedReceiver { queue, runtime: PhantomData }
    }
}

pub struct PeekableReceiver<R, T> {
    receiver: R,
    peeked: Option<T>,
}

impl<R: MpscReceiver<T>, T: Send> PeekableReceiver<R, T> {
    /// # Errors
    /// No message is queued.
    pub fn try_peek(&mut self) -> Result<&T, TryRecvError> {
        let next = self.try_recv()?;
        Ok(self.peeked.insert(next))
    }
}

impl<R: MpscReceiver<T>, T: Send> MpscReceiver<T> for PeekableReceiver<R, T> {
    async fn recv(&mut self) -> Option<T> {
        match self.peeked.take() {
            None => self.receiver.recv().await,
            peeked => peeked,
        }
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        self.peeked.take().map_or_else(|| self.receiver.try_recv(), Ok)
    }
}

/// See [`MpscReceiver::with_unbounded_buffer`].
pub struct BufferedReceiver<R, T> {
    queue: mpsc::UnboundedReceiver<T>,
    runtime: PhantomData<fn() -> R>,
}

impl<R, T: Send> MpscReceiver<T> for BufferedReceiver<R, T> {
    fn recv(&mut self) -> impl Future<Output = Option<T>> + Send {
        self.queue.recv()
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        self.queue.try_recv()
    }
}

impl Mpsc for TokioRuntime {
    type Sender<T: OptionalSend> = mpsc::Sender<T>;
    type Receiver<T: OptionalSend> = mpsc::Receiver<T>;
    type WeakSender<T: OptionalSend> = mpsc::WeakSender<T>;

    fn channel<T: OptionalSend>(capacity: usize) -> (Self::Sender<T>, Self::Receiver<T>) {
        mpsc::channel(capacity)
    }

    fn buffer_size_range() -> RangeInclusive<usize> {
        1..=Semaphore::MAX_PERMITS
    }
}

impl<T: Send> MpscSender<TokioRuntime, T> for mpsc::Sender<T> {
    fn send(&self, message: T) -> impl Future<Output = Result<(), SendError<T>>> + Send {
        Self::send(self, message)
    }

    fn downgrade(&self) -> mpsc::WeakSender<T> {
        Self::downgrade(self)
    }
}

impl<T: Send> MpscWeakSender<TokioRuntime, T> for mpsc::WeakSender<T> {
    fn upgrade(&self) -> Option<mpsc::Sender<T>> {
        Self::upgrade(self)
    }
}

impl<T: Send> MpscReceiver<T> for mpsc::Receiver<T> {
    fn recv(&mut self) -> impl Future<Output = Option<T>> + Send {
        Self::recv(self)
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        Self::try_recv(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn peeking_keeps_the_order() {
        let (sender, receiver) = mpsc::channel(4);
        let mut receiver = receiver.peekable();
        assert_eq!(receiver.try_peek(), Err(TryRecvError::Empty));
        (1..=2).for_each(|number| sender.try_send(number).expect("below the capacity"));
        drop(sender);
        assert_eq!([receiver.try_peek().copied(), receiver.try_peek().copied()], [Ok(1); 2]);
        assert_eq!((receiver.recv().await, receiver.try_recv()), (Some(1), Ok(2)));
        assert_eq!(receiver.try_peek(), Err(TryRecvError::Disconnected));
    }

    #[tokio::test]
    async fn an_unbounded_buffer_takes_more_than_the_capacity() {
        let (sender, receiver) = mpsc::channel(1);
        let mut receiver = receiver.with_unbounded_buffer::<TokioRuntime>();
        for number in 0..10 {
            sender.send(number).await.expect("the receiver exists");
        }
        assert_eq!(receiver.recv().await, Some(0));
        drop(receiver);
        sender.closed().await;
    }
}
