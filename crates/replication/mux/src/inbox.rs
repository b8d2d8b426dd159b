//! The messages that a stream has received, until their reader takes them.

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures_util::Stream;
use parking_lot::Mutex;
use tonic::Status;

use crate::frame::HEADER_BYTES;

/// A sender begins no message while this many of its bytes have not been credited back.
pub(crate) const WINDOW_BYTES: usize = 8 * 1024 * 1024;
/// Smaller credits are not worth a frame.
const CREDIT_BYTES_MIN: usize = WINDOW_BYTES / 4;

/// How much of the window a message of this length takes.
pub(crate) fn window_cost(length: usize) -> usize {
    HEADER_BYTES + length
}

/// Shared by a stream and its [`Inbox`].
pub(crate) struct Received {
    state: Mutex<State>,
    /// Wakes the stream, which sends credits, and resets a call that its client has dropped.
    stream: Waker,
}

#[derive(Default)]
struct State {
    messages: VecDeque<Bytes>,
    is_accepted: bool,
    end: Option<Result<(), Status>>,
    reader: Option<Waker>,
    /// What the reader has taken since the last credit.
    consumed: usize,
    is_abandoned: bool,
}

impl Received {
    pub(crate) fn new(stream: Waker) -> Arc<Self> {
        Arc::new(Self { state: Mutex::default(), stream })
    }

    pub(crate) fn accept(&self) {
        self.change(|state| state.is_accepted = true);
    }

    pub(crate) fn push(&self, message: Bytes) {
        self.change(|state| state.messages.push_back(message));
    }

    /// The first end counts. The reader sees it after all messages.
    pub(crate) fn end(&self, end: Result<(), Status>) {
        self.change(|state| _ = state.end.get_or_insert(end));
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        let reader = state.reader.take();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    /// Returns the credit that is due, which may be zero, and whether the inbox has been dropped.
    pub(crate) fn take_credit(&self) -> (usize, bool) {
        let mut state = self.state.lock();
        let credit = if state.consumed >= CREDIT_BYTES_MIN { std::mem::take(&mut state.consumed) } else { 0 };
        (credit, state.is_abandoned)
    }
}

/// The incoming messages of a call. A client cancels the call by dropping it.
pub struct Inbox<M> {
    received: Arc<Received>,
    message: PhantomData<fn() -> M>,
}

impl<M> Inbox<M> {
    pub(crate) fn new(received: Arc<Received>) -> Self {
        Self { received, message: PhantomData }
    }

    /// Ready once the server has accepted or refused the call.
    pub(crate) fn poll_accepted(&self, context: &Context<'_>) -> Poll<Result<(), Status>> {
        let mut state = self.received.state.lock();
        if state.is_accepted {
            return Poll::Ready(Ok(()));
        }
        state.reader = Some(context.waker().clone());
        state.end.clone().map_or(Poll::Pending, Poll::Ready)
    }
}

impl<M: prost::Message + Default> Stream for Inbox<M> {
    type Item = Result<M, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut state = self.received.state.lock();
        let Some(message) = state.messages.pop_front() else {
            if let Some(end) = &mut state.end {
                return Poll::Ready(std::mem::replace(end, Ok(())).err().map(Err));
            }
            state.reader = Some(context.waker().clone());
            return Poll::Pending;
        };
        state.consumed += window_cost(message.len());
        let is_credit_due = state.consumed >= CREDIT_BYTES_MIN;
        drop(state);
        if is_credit_due {
            self.received.stream.wake_by_ref();
        }
        let malformed = |error| Status::internal(format!("malformed message: {error}"));
        Poll::Ready(Some(M::decode(message).map_err(malformed)))
    }
}

impl<M> Drop for Inbox<M> {
    fn drop(&mut self) {
        self.received.state.lock().is_abandoned = true;
        self.received.stream.wake_by_ref();
    }
}
