//! The side that accepts connections and serves calls.

use std::collections::BTreeMap;
use std::future::{poll_fn, ready};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::Either;
use futures_util::{FutureExt, Stream, StreamExt, stream};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tonic::Status;

use crate::Connection;
use crate::driver::{Driver, Silence};
use crate::frame::{Method, PREFACE};
use crate::inbox::{Inbox, Received};
use crate::prefixed::Prefixed;
use crate::source::{Outgoing, Source, source};
use crate::streams::{Handler, Role, Streams};

/// Both kinds of client send their preface as soon as they are connected.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(5);

type Route = Box<dyn Fn(Arc<Received>) -> Box<dyn Source> + Send + Sync>;

/// The handlers of the methods.
#[derive(Default)]
pub struct Routes(BTreeMap<u8, Route>);

impl Routes {
    /// The handler's future and its responses are polled by the connection's task, so they must not do heavy work.
    #[must_use]
    pub fn with<Request, Response, F, S>(
        mut self,
        method: Method,
        handler: impl Fn(Inbox<Request>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        Response: prost::Message + 'static,
        F: Future<Output = Result<S, Status>> + Send + 'static,
        S: Stream<Item = Result<Response, Status>> + Send + 'static,
    {
        let route = move |received| source(handler(Inbox::new(received)).map(outgoing).flatten_stream());
        self.0.insert(method as u8, Box::new(route));
        self
    }

    fn start(&self, method: u8, received: Arc<Received>) -> Box<dyn Source> {
        let Some(route) = self.0.get(&method) else {
            let unknown = Status::unimplemented(format!("this node does not know method {method}"));
            return source(stream::once(ready(Outgoing::<()>::End(Err(unknown)))));
        };
        route(received)
    }
}

fn outgoing<M>(
    accepted: Result<impl Stream<Item = Result<M, Status>>, Status>,
) -> impl Stream<Item = Outgoing<M>> {
    let failed = |status| Outgoing::End(Err(status));
    match accepted {
        Ok(responses) => {
            let responses = responses.map(move |response| response.map_or_else(failed, Outgoing::Message));
            Either::Left(stream::once(ready(Outgoing::Accept)).chain(responses))
        }
        Err(status) => Either::Right(stream::once(ready(failed(status)))),
    }
}

/// Serves connections until it is dropped.
pub struct Server {
    handler: Handler,
    silence: Silence,
    connections: Mutex<JoinSet<()>>,
}

impl Server {
    pub fn new(routes: Routes, silence: Silence) -> Arc<Self> {
        let handler = Arc::new(move |method, received| routes.start(method, received));
        Arc::new(Self { handler, silence, connections: Mutex::default() })
    }

    /// Serves the connections that begin with the preface, and yields all others, which are for gRPC. One that is slow to begin
    /// delays no other.
    pub fn intercept(
        self: Arc<Self>,
        incoming: impl Stream<Item = (Connection, Option<SocketAddr>)> + Send + 'static,
    ) -> impl Stream<Item = io::Result<Prefixed<Connection>>> + Send + 'static {
        let admitted = incoming.map(move |(connection, peer)| {
            let admitting = tokio::time::timeout(PREFACE_TIMEOUT, Arc::clone(&self).admit(connection));
            admitting.map(move |admitted| {
                let mut other = admitted.ok()?.ok()??;
                other.peer = peer;
                Some(Ok(other))
            })
        });
        admitted.buffer_unordered(usize::MAX).filter_map(ready)
    }

    async fn admit(self: Arc<Self>, mut connection: Connection) -> io::Result<Option<Prefixed<Connection>>> {
        // The first byte that differs decides. A peer that offers a cluster secret to a node without one sends less than a
        // preface, and tries without the secret only once it has been disconnected.
        let mut buffer = [0; PREFACE.len()];
        let mut length = 0;
        while length < PREFACE.len() {
            let read = connection.read(&mut buffer[length..]).await?;
            length += read;
            if read == 0 || !PREFACE.starts_with(&buffer[..length]) {
                return Ok(Some(Prefixed::new(buffer[..length].to_vec(), connection)));
            }
        }
        connection.write_all(PREFACE).await?;
        connection.flush().await?;
        let streams = Streams::new(Role::Server(Arc::clone(&self.handler)));
        let mut driver = Driver::new(connection, streams, self.silence);
        let mut connections = self.connections.lock();
        while connections.try_join_next().is_some() {}
        connections.spawn(async move {
            let error = poll_fn(|context| driver.poll(context)).await;
            tracing::debug!(%error, "a connection from a peer has closed");
        });
        Ok(None)
    }
}
