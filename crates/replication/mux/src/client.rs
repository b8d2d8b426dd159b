//! The side that connects and makes calls.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures_util::future::{BoxFuture, Shared};
use futures_util::{FutureExt, Stream, StreamExt};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tonic::Status;

use crate::Connection;
use crate::driver::{Driver, Silence};
use crate::frame::{Method, PREFACE};
use crate::inbox::Inbox;
use crate::ready::ReadyQueue;
use crate::source::{Outgoing, Source, source};
use crate::streams::{Role, StreamHandle, Streams};

type Dial = Box<dyn Fn() -> BoxFuture<'static, io::Result<Connection>> + Send + Sync>;
type Attempt = Shared<BoxFuture<'static, Result<Calls, Status>>>;
type NewCall = (Method, StreamHandle, Box<dyn Source>);

/// Connects to one peer when that is first needed, and again after a failure.
pub struct Client {
    dial: Dial,
    timeout: Duration,
    silence: Silence,
    /// Callers that come while it is pending share it.
    attempt: Mutex<Option<Attempt>>,
}

/// Makes calls on one connection. The connection closes once all clones have been dropped and all calls have ended.
#[derive(Clone)]
pub struct Calls {
    calls: mpsc::UnboundedSender<NewCall>,
    ready: Arc<ReadyQueue>,
    next_stream: Arc<AtomicU32>,
}

impl Client {
    /// `timeout` limits `dial` and the exchange of prefaces together.
    pub fn new<F>(dial: impl Fn() -> F + Send + Sync + 'static, timeout: Duration, silence: Silence) -> Self
    where
        F: Future<Output = io::Result<Connection>> + Send + 'static,
    {
        Self { dial: Box::new(move || dial().boxed()), timeout, silence, attempt: Mutex::default() }
    }

    /// # Errors
    /// The peer cannot be reached.
    pub async fn connect(&self) -> Result<Calls, Status> {
        let is_usable = |attempt: &Attempt| match attempt.peek() {
            None => true,
            Some(Ok(calls)) => !calls.calls.is_closed(),
            Some(Err(_)) => false,
        };
        let attempt = {
            let mut current = self.attempt.lock();
            let usable = current.take().filter(is_usable);
            current.insert(usable.unwrap_or_else(|| self.attempt())).clone()
        };
        attempt.await
    }

    fn attempt(&self) -> Attempt {
        let dialing = (self.dial)();
        let silence = self.silence;
        let connecting = async move { Ok(Calls::start(handshake(dialing.await?).await?, silence)) };
        let connecting = tokio::time::timeout(self.timeout, connecting);
        let unreachable =
            |error: io::Error| Status::unavailable(format!("cannot connect to the peer: {error}"));
        connecting
            .map(move |result| result.unwrap_or_else(|late| Err(late.into())).map_err(unreachable))
            .boxed()
            .shared()
    }
}

async fn handshake(mut connection: Connection) -> io::Result<Connection> {
    connection.write_all(PREFACE).await?;
    connection.flush().await?;
    let mut preface = [0; PREFACE.len()];
    connection.read_exact(&mut preface).await?;
    if &preface != PREFACE {
        return Err(io::Error::other("it speaks another protocol"));
    }
    Ok(connection)
}

impl Calls {
    fn start(connection: Connection, silence: Silence) -> Self {
        let mut driver = Driver::new(connection, Streams::new(Role::Client), silence);
        let ready = Arc::clone(&driver.streams.ready);
        let (calls, mut new_calls) = mpsc::unbounded_channel::<NewCall>();
        tokio::spawn(poll_fn(move |context| {
            let is_dropped = loop {
                match new_calls.poll_recv(context) {
                    Poll::Ready(Some((method, handle, source))) => {
                        driver.streams.call(method, handle, source, &mut driver.output);
                    }
                    polled => break polled.is_ready(),
                }
            };
            if let Poll::Ready(error) = driver.poll(context) {
                tracing::debug!(%error, "a connection to a peer has closed");
                return Poll::Ready(());
            }
            if is_dropped && driver.streams.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        }));
        Self { calls, ready, next_stream: Arc::default() }
    }

    /// Returns the responses once the server has accepted the call. Requests are sent from the start.
    ///
    /// # Errors
    /// The server has refused the call, or the connection has closed.
    pub async fn call<Request: prost::Message + 'static, Response>(
        &self,
        method: Method,
        requests: impl Stream<Item = Request> + Send + 'static,
    ) -> Result<Inbox<Response>, Status> {
        let handle = StreamHandle::new(&self.ready, self.next_stream.fetch_add(1, Ordering::Relaxed));
        let inbox = Inbox::new(Arc::clone(&handle.received));
        // If the connection has closed, dropping the handle ends the call.
        drop(self.calls.send((method, handle, source(requests.map(Outgoing::Message)))));
        poll_fn(|context| inbox.poll_accepted(context)).await?;
        Ok(inbox)
    }
}
