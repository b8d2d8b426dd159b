//! A channel for one value.

use tokio::sync::oneshot;

use crate::{OptionalSend, TokioRuntime};

pub trait Oneshot {
    type Sender<T: OptionalSend>: OneshotSender<T>;
    type Receiver<T: OptionalSend>: Future<Output = Result<T, Self::ReceiverError>> + Send + Unpin;
    type ReceiverError: std::error::Error + Send;

    fn channel<T: OptionalSend>() -> (Self::Sender<T>, Self::Receiver<T>);
}

pub trait OneshotSender<T>: Send + Sized {
    /// # Errors
    /// Returns the value if the receiver was dropped.
    fn send(self, value: T) -> Result<(), T>;
}

impl Oneshot for TokioRuntime {
    type Sender<T: OptionalSend> = oneshot::Sender<T>;
    type Receiver<T: OptionalSend> = oneshot::Receiver<T>;
    type ReceiverError = oneshot::error::RecvError;

    fn channel<T: OptionalSend>() -> (Self::Sender<T>, Self::Receiver<T>) {
        oneshot::channel()
    }
}

impl<T: Send> OneshotSender<T> for oneshot::Sender<T> {
    fn send(self, value: T) -> Result<(), T> {
        Self::send(self, value)
    }
}
