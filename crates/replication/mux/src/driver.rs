//! The task of a connection, which moves bytes between the socket and the streams.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::AsyncWrite;
use tokio::time::{Instant, Interval, MissedTickBehavior};
use tokio_util::io::poll_read_buf;

use crate::Connection;
use crate::frame::{self, Kind, PAYLOAD_BYTES_MAX, Violation};
use crate::streams::Streams;

/// A side that has sent nothing for this long sends a keepalive. Unlike the reply to a ping, that never waits behind the other
/// side's data on a slow link.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// A connection is closed after this many intervals without a byte. They are counted, so a node that was paused itself first
/// reads what has arrived.
const SILENT_INTERVALS_MAX: u32 = 3;
/// Messages are slices of the read buffer and keep all of it in memory, so it is small unless much is arriving.
const READ_BYTES_MIN: usize = 8 * 1024;
/// After this many reads, other tasks get a turn.
const READS_MAX: usize = 4;

/// What a peer's silence means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Silence {
    /// The connection is dead, and is closed.
    Closes,
    /// For tests that hold bytes back.
    IsTolerated,
}

pub(crate) struct Driver {
    connection: Connection,
    pub(crate) streams: Streams,
    input: BytesMut,
    last_read_bytes: usize,
    pub(crate) output: Vec<u8>,
    /// How much of `output` has been written.
    written: usize,
    is_flushed: bool,
    ticks: Interval,
    silence: Silence,
    silent_intervals: u32,
    has_sent: bool,
}

impl Driver {
    /// The prefaces must have been exchanged.
    pub(crate) fn new(connection: Connection, streams: Streams, silence: Silence) -> Self {
        let mut ticks = tokio::time::interval_at(Instant::now() + KEEPALIVE_INTERVAL, KEEPALIVE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            connection,
            streams,
            input: BytesMut::new(),
            last_read_bytes: 0,
            output: Vec::new(),
            written: 0,
            is_flushed: true,
            ticks,
            silence,
            silent_intervals: 0,
            has_sent: false,
        }
    }

    /// Ready when the connection has ended, with the reason.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        self.turn(context).err().map_or(Poll::Pending, Poll::Ready)
    }

    fn turn(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        self.streams.ready.unpark();
        self.read(context)?;
        while self.ticks.poll_tick(context).is_ready() {
            self.tick()?;
        }
        self.streams.fill(&mut self.output);
        // While the socket is full, it is the socket that wakes the task.
        if self.poll_write(context)?.is_ready() && !self.streams.ready.park(context.waker()) {
            context.waker().wake_by_ref();
        }
        Ok(())
    }

    fn read(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        for _ in 0..READS_MAX {
            if self.input.capacity() - self.input.len() < self.last_read_bytes.max(READ_BYTES_MIN / 4) {
                self.input.reserve((4 * self.last_read_bytes).clamp(READ_BYTES_MIN, PAYLOAD_BYTES_MAX));
            }
            self.last_read_bytes =
                match poll_read_buf(Pin::new(&mut self.connection), context, &mut self.input)? {
                    Poll::Pending => return Ok(()),
                    Poll::Ready(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                    Poll::Ready(bytes) => bytes.min(PAYLOAD_BYTES_MAX / 4),
                };
            self.silent_intervals = 0;
            while let Some(frame) = frame::take(&mut self.input).map_err(invalid)? {
                self.streams.receive(frame).map_err(invalid)?;
            }
        }
        context.waker().wake_by_ref();
        Ok(())
    }

    fn tick(&mut self) -> io::Result<()> {
        self.silent_intervals += 1;
        if self.silence == Silence::Closes && self.silent_intervals > SILENT_INTERVALS_MAX {
            return Err(io::ErrorKind::TimedOut.into());
        }
        if !std::mem::take(&mut self.has_sent) && self.output.is_empty() {
            self.output = Vec::new();
            frame::put(&mut self.output, Kind::Keepalive, 0, &[]);
        }
        Ok(())
    }

    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.output.len() {
            match ready!(Pin::new(&mut self.connection).poll_write(context, &self.output[self.written..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                bytes => self.written += bytes,
            }
            self.is_flushed = false;
            self.has_sent |= self.output.len() > frame::HEADER_BYTES;
        }
        self.output.clear();
        self.written = 0;
        if !self.is_flushed {
            ready!(Pin::new(&mut self.connection).poll_flush(context))?;
            self.is_flushed = true;
        }
        Poll::Ready(Ok(()))
    }
}

fn invalid(Violation(what): Violation) -> io::Error {
    tracing::warn!(what, "closing a connection to a peer that violates the protocol");
    io::Error::new(io::ErrorKind::InvalidData, what)
}
