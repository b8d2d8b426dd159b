//! The outgoing messages of a stream. The connection's task polls them, so no task and no queue is in between.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::{Stream, StreamExt};

use tonic::Status;

/// A message of any type.
pub(crate) trait Encode {
    fn length(&self) -> usize;
    fn append_to(&self, out: &mut Vec<u8>);
}

impl<M: prost::Message> Encode for M {
    fn length(&self) -> usize {
        self.encoded_len()
    }

    fn append_to(&self, out: &mut Vec<u8>) {
        self.encode(out).expect("a vector grows as needed");
    }
}

pub(crate) enum Outgoing<M> {
    /// Precedes the responses of a call that the server accepts.
    Accept,
    Message(M),
    /// Nothing follows.
    End(Result<(), Status>),
}

pub(crate) trait Source: Send {
    /// Passes the next item to `send` if there is one. The item is only lent, which saves an allocation.
    fn poll_send(
        &mut self,
        context: &mut Context<'_>,
        send: &mut dyn FnMut(Outgoing<&dyn Encode>),
    ) -> Poll<()>;
}

struct StreamSource<S>(Pin<Box<S>>);

pub(crate) fn source<M: prost::Message>(
    items: impl Stream<Item = Outgoing<M>> + Send + 'static,
) -> Box<dyn Source> {
    Box::new(StreamSource(Box::pin(items)))
}

impl<M: prost::Message, S: Stream<Item = Outgoing<M>> + Send> Source for StreamSource<S> {
    fn poll_send(
        &mut self,
        context: &mut Context<'_>,
        send: &mut dyn FnMut(Outgoing<&dyn Encode>),
    ) -> Poll<()> {
        self.0.poll_next_unpin(context).map(|item| match item {
            Some(Outgoing::Accept) => send(Outgoing::Accept),
            Some(Outgoing::Message(message)) => send(Outgoing::Message(&message)),
            Some(Outgoing::End(end)) => send(Outgoing::End(end)),
            None => send(Outgoing::End(Ok(()))),
        })
    }
}
