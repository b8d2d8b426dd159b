//! The proxy for clients. It forwards bytes unchanged, pairs each reply with its request, and records both.
//!
//! A request is timestamped before the node can see it, and a reply after the node has sent it. So the recorded interval
//! contains the moment at which the command took effect, which is all that the oracle needs.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use bytes::BytesMut;
use rivermark_protocol::{Authentication, Request, RequestDecoder};
use rivermark_resp::{Reply, Scanner, read_reply};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use super::{BUFFER_BYTES, Network};
use crate::clock::Clock;
use crate::recording::{Exchange, Origin, Recording, Session, Subscriptions, WriteKind, ends_pairing};

pub struct ClientProxy {
    pub node: u16,
    /// Where the node itself listens.
    pub private: SocketAddr,
    pub network: Rc<Network>,
    pub recording: Rc<RefCell<Recording>>,
    pub clock: Clock,
    /// Closes all connections, so that nothing changes while the final state is read.
    pub closed: CancellationToken,
}

struct Connection<'a> {
    proxy: &'a ClientProxy,
    origin: Origin,
    session: Session,
    subscriptions: Subscriptions,
    /// Requests without a reply, and when they were sent.
    pending: VecDeque<(Request, u64)>,
    /// False once the number of replies may differ from the number of requests. Later outcomes are recorded as unknown.
    is_paired: bool,
    /// False once the client has closed its side, usually because of a timeout.
    is_client_waiting: bool,
}

impl ClientProxy {
    /// Connects to the node, past the proxy.
    pub async fn connect(&self) -> io::Result<TcpStream> {
        super::connect(self.private).await
    }

    /// Forwards a connection until the node closes it, or a reply is lost.
    pub async fn serve(&self, client: impl AsyncRead + AsyncWrite, mut server: TcpStream, origin: Origin) {
        let session = Session::default();
        let subscriptions = Subscriptions::default();
        let pending = VecDeque::new();
        let connection = Connection {
            proxy: self,
            origin,
            session,
            subscriptions,
            pending,
            is_paired: true,
            is_client_waiting: true,
        };
        let connection = RefCell::new(connection);
        let (from_client, to_client) = tokio::io::split(client);
        let (from_server, to_server) = server.split();
        let requests = async {
            let _ = self.forward_requests(from_client, to_server, &connection).await;
            connection.borrow_mut().is_client_waiting = false;
            // A client that has closed only its sending side still gets its replies.
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            () = self.closed.cancelled() => {}
            () = requests => {}
            _ = self.forward_replies(from_server, to_client, &connection) => {}
        }
        connection.borrow_mut().abandon_pending();
    }

    async fn forward_requests(
        &self,
        mut client: impl AsyncRead + Unpin,
        mut server: impl AsyncWrite + Unpin,
        connection: &RefCell<Connection<'_>>,
    ) -> io::Result<()> {
        let mut chunk = vec![0; BUFFER_BYTES];
        let mut undecoded = BytesMut::new();
        let mut decoder = Some(RequestDecoder::new(Authentication::Done));
        while let Ok(length @ 1..) = client.read(&mut chunk).await {
            let sent_ns = self.clock.now_ns();
            undecoded.extend_from_slice(&chunk[..length]);
            loop {
                match decoder.as_mut().map(|decoder| decoder.decode(&mut undecoded)) {
                    Some(Ok(Some(request))) => connection.borrow_mut().pending.push_back((request, sent_ns)),
                    Some(Ok(None)) => break,
                    // The node replies with an error and closes the connection.
                    Some(Err(_)) | None => {
                        decoder = None;
                        undecoded = BytesMut::new();
                        break;
                    }
                }
            }
            connection.borrow_mut().check_pairing();
            self.network.transmit(None, Some(self.node), self.node).await;
            server.write_all(&chunk[..length]).await?;
        }
        server.shutdown().await
    }

    async fn forward_replies(
        &self,
        mut server: impl AsyncRead + Unpin,
        mut client: impl AsyncWrite + Unpin,
        connection: &RefCell<Connection<'_>>,
    ) -> io::Result<()> {
        let mut buffer = BytesMut::new();
        let mut scanner = Scanner::default();
        loop {
            buffer.reserve(BUFFER_BYTES);
            if server.read_buf(&mut buffer).await? == 0 {
                return Ok(());
            }
            self.network.transmit(Some(self.node), None, self.node).await;
            let mut complete = 0;
            let mut is_lost = false;
            while !is_lost && let Some(length) = scanner.scan(&buffer[complete..]) {
                let reply = read_reply(&mut &buffer[complete..complete + length])?;
                is_lost = connection.borrow_mut().complete(&reply);
                complete += if is_lost { 0 } else { length };
            }
            client.write_all(&buffer.split_to(complete)).await?;
            if is_lost {
                return Ok(());
            }
        }
    }
}

impl Connection<'_> {
    /// Records the reply to the oldest request. Returns whether the reply is lost.
    fn complete(&mut self, reply: &Reply) -> bool {
        if !self.subscriptions.is_reply(reply, self.pending.front().map(|(request, _)| request)) {
            return false;
        }
        let Some((request, sent_ns)) = self.pending.pop_front() else { return false };
        let proxy = self.proxy;
        let now_ns = self.proxy.clock.now_ns();
        if self.origin == Origin::Program {
            proxy.network.reach_kill_point(|| self.session.applied_write(&request, reply));
        }
        let behind = self.pending.iter().filter_map(|(request, _)| WriteKind::of(request));
        let is_lost = proxy.network.drops_replies(proxy.node)
            && self
                .session
                .applied_write(&request, reply)
                .is_some_and(|kind| proxy.network.loses_reply(kind, behind, now_ns));
        self.record(&request, sent_ns, Some(reply), self.is_client_waiting && !is_lost);
        self.check_pairing();
        is_lost
    }

    fn check_pairing(&mut self) {
        self.is_paired &= !self.pending.front().is_some_and(|(request, _)| ends_pairing(request));
        if !self.is_paired {
            self.abandon_pending();
        }
    }

    fn abandon_pending(&mut self) {
        while let Some((request, sent_ns)) = self.pending.pop_front() {
            self.record(&request, sent_ns, None, false);
        }
    }

    fn record(&mut self, request: &Request, sent_ns: u64, reply: Option<&Reply>, was_received: bool) {
        let origin = self.origin;
        let node = self.proxy.node;
        let ended_ns = self.proxy.clock.now_ns();
        let exchange = Exchange { origin, node, sent_ns, ended_ns, was_received };
        if origin != Origin::Queue {
            self.session.record(&mut self.proxy.recording.borrow_mut(), exchange, request, reply);
        }
    }
}
