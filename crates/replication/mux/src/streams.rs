//! The protocol of one connection, without sockets or clocks: frames come in, and bytes to send come out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Waker};

use bytes::{Buf, Bytes};
use rivermark_types::limits::PEER_MESSAGE_BYTES_MAX;
use tonic::{Code, Status};

use crate::frame::{self, Frame, Kind, Method, PAYLOAD_BYTES_MAX, Violation};
use crate::inbox::{Received, WINDOW_BYTES, window_cost};
use crate::ready::{ReadyQueue, StreamWaker};
use crate::source::{Encode, Outgoing, Source};

/// How many turns the streams get before their bytes are written. A source may wake itself without end.
const TURNS_MAX: usize = 1024;
/// The longest text of a status that is sent.
const STATUS_BYTES_MAX: usize = 4096;

/// Starts the server's side of a call to the method with this number.
pub(crate) type Handler = Arc<dyn Fn(u8, Arc<Received>) -> Box<dyn Source> + Send + Sync>;

pub(crate) enum Role {
    Client,
    Server(Handler),
}

pub(crate) struct Streams {
    role: Role,
    open: BTreeMap<u32, OpenStream>,
    pub(crate) ready: Arc<ReadyQueue>,
}

/// The parts of a stream that its inbox needs before the connection's task knows of it.
pub(crate) struct StreamHandle {
    id: u32,
    waker: Arc<StreamWaker>,
    pub(crate) received: Arc<Received>,
}

impl StreamHandle {
    pub(crate) fn new(ready: &Arc<ReadyQueue>, id: u32) -> Self {
        let waker = StreamWaker::new(Arc::clone(ready), id);
        Self { id, received: Received::new(Arc::clone(&waker).into()), waker }
    }
}

/// Also ends the calls that a connection never got to see.
impl Drop for StreamHandle {
    fn drop(&mut self) {
        self.received.end(Err(Status::unavailable("the connection to the peer has closed")));
    }
}

struct OpenStream {
    handle: StreamHandle,
    waker: Waker,
    /// `None` once a client has sent all requests.
    source: Option<Box<dyn Source>>,
    /// The chunks of a long message that have not been sent yet.
    unsent: Bytes,
    /// The chunks of a long message that have been received.
    partial: Vec<u8>,
    /// The bytes that the peer has not credited back yet.
    sent: usize,
    /// The bytes that have not been credited back to the peer yet.
    unacknowledged: usize,
}

#[derive(PartialEq, Eq)]
enum Turn {
    /// The stream is woken when it has more to send.
    Waiting,
    Sent,
    Closed,
}

impl Streams {
    pub(crate) fn new(role: Role) -> Self {
        Self { role, open: BTreeMap::new(), ready: Arc::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Begins a call of the client.
    pub(crate) fn call(
        &mut self,
        method: Method,
        handle: StreamHandle,
        source: Box<dyn Source>,
        out: &mut Vec<u8>,
    ) {
        frame::put(out, Kind::Open, handle.id, &[method as u8]);
        self.insert(handle, source);
    }

    fn insert(&mut self, handle: StreamHandle, source: Box<dyn Source>) {
        let waker = Waker::from(Arc::clone(&handle.waker));
        // A wake-up that came before the stream was known has been discarded.
        handle.waker.dequeued();
        waker.wake_by_ref();
        let stream = OpenStream {
            handle,
            waker,
            source: Some(source),
            unsent: Default::default(),
            partial: Default::default(),
            sent: 0,
            unacknowledged: 0,
        };
        self.open.insert(stream.handle.id, stream);
    }

    pub(crate) fn receive(&mut self, frame: Frame) -> Result<(), Violation> {
        let Frame { kind, stream: id, mut payload } = frame;
        match (kind, self.open.get_mut(&id)) {
            (Kind::Open, known) => {
                let (Role::Server(handler), &[method], None) = (&self.role, &payload[..], known) else {
                    return Err(Violation("a stream was opened wrongly"));
                };
                let handle = StreamHandle::new(&self.ready, id);
                let source = handler(method, Arc::clone(&handle.received));
                self.insert(handle, source);
            }
            // Frames may be on their way when this side ends a call.
            (Kind::Keepalive, _) | (_, None) => {}
            (Kind::Accept, Some(stream)) => stream.handle.received.accept(),
            (Kind::Message | Kind::Chunk, Some(stream)) => stream.receive(kind, payload)?,
            (Kind::Credit, Some(stream)) => {
                let credit =
                    payload.try_get_u32_le().ok().and_then(|it| stream.sent.checked_sub(it as usize));
                stream.sent = credit.ok_or(Violation("a credit exceeds what was sent"))?;
                stream.waker.wake_by_ref();
            }
            (Kind::End, Some(stream)) => {
                stream.handle.received.end(Ok(()));
                if matches!(self.role, Role::Client) {
                    self.open.remove(&id);
                }
            }
            (Kind::Reset, Some(stream)) => {
                let code = Code::from_i32(payload.try_get_u8().map_or(-1, i32::from));
                stream.handle.received.end(Err(Status::new(code, String::from_utf8_lossy(&payload))));
                self.open.remove(&id);
            }
        }
        Ok(())
    }

    /// Appends what the streams have to send, until `out` has enough for one write.
    pub(crate) fn fill(&mut self, out: &mut Vec<u8>) {
        let is_client = matches!(self.role, Role::Client);
        for _ in 0..TURNS_MAX {
            if out.len() >= PAYLOAD_BYTES_MAX {
                return;
            }
            let Some(id) = self.ready.pop() else { return };
            let Some(stream) = self.open.get_mut(&id) else { continue };
            stream.handle.waker.dequeued();
            match stream.take_turn(is_client, out) {
                Turn::Waiting => {}
                Turn::Sent => stream.waker.wake_by_ref(),
                Turn::Closed => drop(self.open.remove(&id)),
            }
        }
    }
}

impl OpenStream {
    fn receive(&mut self, kind: Kind, payload: Bytes) -> Result<(), Violation> {
        if self.unacknowledged >= WINDOW_BYTES {
            return Err(Violation("a stream exceeds its window"));
        }
        if self.partial.len() + payload.len() > PEER_MESSAGE_BYTES_MAX {
            return Err(Violation("a message is too long"));
        }
        let message = if kind == Kind::Message && self.partial.is_empty() {
            payload
        } else {
            self.partial.extend_from_slice(&payload);
            if kind == Kind::Chunk {
                return Ok(());
            }
            // A log entry keeps its message in memory, and the log counts only its length.
            std::mem::take(&mut self.partial).into_boxed_slice().into()
        };
        self.unacknowledged += window_cost(message.len());
        self.handle.received.push(message);
        Ok(())
    }

    /// Sends at most one message or chunk.
    fn take_turn(&mut self, is_client: bool, out: &mut Vec<u8>) -> Turn {
        let id = self.handle.id;
        let (credit, is_abandoned) = self.handle.received.take_credit();
        if is_abandoned && is_client {
            return self.reset(Status::cancelled("the call was cancelled"), out);
        }
        if credit > 0 {
            self.unacknowledged -= credit;
            frame::put(out, Kind::Credit, id, &(credit as u32).to_le_bytes());
        }
        if !self.unsent.is_empty() {
            let chunk = self.unsent.split_to(self.unsent.len().min(PAYLOAD_BYTES_MAX));
            frame::put(out, if self.unsent.is_empty() { Kind::Message } else { Kind::Chunk }, id, &chunk);
            return Turn::Sent;
        }
        let Some(source) = self.source.as_mut().filter(|_| self.sent < WINDOW_BYTES) else {
            return Turn::Waiting;
        };
        let mut end = None;
        let sent = &mut self.sent;
        let unsent = &mut self.unsent;
        let polled = source.poll_send(&mut Context::from_waker(&self.waker), &mut |item| match item {
            Outgoing::Accept => frame::put(out, Kind::Accept, id, &[]),
            Outgoing::Message(message) => match put_message(out, id, message, unsent) {
                Ok(length) => *sent += window_cost(length),
                Err(status) => end = Some(Err(status)),
            },
            Outgoing::End(result) => end = Some(result),
        });
        match end {
            None if polled.is_pending() => Turn::Waiting,
            None => Turn::Sent,
            Some(Err(status)) => self.reset(status, out),
            Some(Ok(())) => {
                frame::put(out, Kind::End, id, &[]);
                self.source = None;
                if is_client { Turn::Waiting } else { Turn::Closed }
            }
        }
    }

    fn reset(&self, status: Status, out: &mut Vec<u8>) -> Turn {
        let text = &status.message().as_bytes()[..status.message().len().min(STATUS_BYTES_MAX)];
        frame::put(out, Kind::Reset, self.handle.id, &[&[status.code() as u8], text].concat());
        self.handle.received.end(Err(status));
        Turn::Closed
    }
}

/// Encodes a short message straight into `out`, and a long one into `unsent`. Returns its length.
fn put_message(
    out: &mut Vec<u8>,
    id: u32,
    message: &dyn Encode,
    unsent: &mut Bytes,
) -> Result<usize, Status> {
    let length = message.length();
    if length <= PAYLOAD_BYTES_MAX {
        frame::put_header(out, Kind::Message, id, length);
        message.append_to(out);
    } else if length <= PEER_MESSAGE_BYTES_MAX {
        let mut encoded = Vec::with_capacity(length);
        message.append_to(&mut encoded);
        *unsent = encoded.into();
    } else {
        return Err(Status::out_of_range(format!("a message of {length} bytes is too long")));
    }
    Ok(length)
}
