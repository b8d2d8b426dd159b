//! Moves bytes between a connection's buffers and its socket, and publishes the buffer usage for CLIENT LIST.

use std::io::{self, ErrorKind};

use bytes::BytesMut;
use rivermark_types::limits::CONNECTION_INPUT_BYTES_MAX;
use tokio::io::{Interest, Ready};
use tokio::time::Instant;

use super::{Connection, YIELD_BUDGET};
use crate::clients::BufferUsage;
use crate::connection::pipeline::{CloseMode, Event};

/// A read reserves twice the size of the last one, within these bounds, because a request keeps its whole buffer alive
/// until it is answered.
const READ_BYTES_MIN: usize = 512;
const READ_BYTES_MAX: usize = 16 * 1024;
/// Encoding and sending this many bytes takes about as long as decoding a request.
const BYTES_PER_WORK_UNIT: usize = 256;

impl Connection {
    /// Whether every reply has reached the socket.
    pub(super) fn is_written(&self) -> bool {
        self.output.is_empty() && !self.stream.holds_output()
    }

    /// The socket events to wait for.
    pub(super) fn interest(&self) -> Option<Interest> {
        let wants_input = self.pipeline.wants_input(self.input.len(), self.output.len());
        match (wants_input, !self.is_written()) {
            (true, true) => Some(Interest::READABLE | Interest::WRITABLE),
            (true, false) => Some(Interest::READABLE),
            (false, true) => Some(Interest::WRITABLE),
            (false, false) => None,
        }
    }

    /// Performs the I/O that the socket is ready for.
    pub(super) fn transfer(&mut self, ready: io::Result<Ready>) {
        let Ok(ready) = ready else { return self.pipeline.observe(self.socket_failed()) };
        if ready.is_writable() {
            self.pipeline.observe(Event::SocketWritable);
        }
        if ready.is_readable() {
            let event = self.read().unwrap_or_else(|_| self.socket_failed());
            self.pipeline.observe(event);
        }
    }

    /// Reads the available bytes.
    fn read(&mut self) -> io::Result<Event> {
        let mut wanted = (2 * self.last_read_bytes).clamp(READ_BYTES_MIN, READ_BYTES_MAX);
        loop {
            self.input.reserve(wanted);
            let room = self.input.capacity() - self.input.len();
            match self.stream.try_read_buf(&mut self.input) {
                Ok(0) => return Ok(self.input_closed()),
                Ok(read) => {
                    let stats = &self.node.telemetry.stats;
                    stats.input_bytes.add(read as u64);
                    stats.reads.increase();
                    self.client.io_stats.add_input(read as u64);
                    (self.last_read_bytes, wanted) = (read, READ_BYTES_MAX);
                    // If there is more after all, the socket is still readable.
                    if read < room || self.input.len() >= CONNECTION_INPUT_BYTES_MAX {
                        break;
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        self.touch();
        Ok(Event::Input)
    }

    /// Handles the end of input. Earlier requests are still answered, but nothing blocks on the client's behalf.
    fn input_closed(&self) -> Event {
        self.client.set_gone();
        if self.client.is_blocked() { Event::End(CloseMode::Now) } else { Event::InputClosed }
    }

    /// A client that dies with unread replies resets its connection instead of closing it.
    fn socket_failed(&self) -> Event {
        self.client.set_gone();
        Event::End(CloseMode::Now)
    }

    /// Writes as much as the socket accepts.
    pub(super) fn write(&mut self) {
        let written = self.push();
        self.shrink();
        match written {
            Err(_) => self.pipeline.observe(self.socket_failed()),
            Ok(()) if self.work >= YIELD_BUDGET => {}
            Ok(()) if !self.is_written() => {
                self.stall.note_refused(Instant::now());
                self.pipeline.observe(Event::SocketFull);
            }
            Ok(()) => self.stall.note_accepted(),
        }
        self.client.io_stats.set_stalled_for(self.stall.duration());
        self.count_output();
    }

    fn push(&mut self) -> io::Result<()> {
        while !self.output.is_empty() && self.work < YIELD_BUDGET {
            match self.stream.try_write(self.output.front()) {
                Ok(written) => {
                    let stats = &self.node.telemetry.stats;
                    stats.output_bytes.add(written as u64);
                    stats.writes.increase();
                    self.client.io_stats.add_output(written as u64);
                    self.output.advance(written);
                    self.stall.note_accepted();
                    self.work += written / BYTES_PER_WORK_UNIT;
                    self.touch();
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        self.stream.try_flush()
    }

    /// Frees an empty input buffer. In-flight requests keep the parts that they need alive.
    pub(super) fn shrink(&mut self) {
        if self.input.is_empty() && self.input.capacity() > 0 {
            self.input = BytesMut::new();
        }
    }

    /// Records socket activity, which resets the idle time.
    fn touch(&mut self) {
        self.last_active = Instant::now();
        self.client.touch(self.last_active);
    }

    /// Publishes the buffer usage for CLIENT LIST.
    pub(super) fn publish_io_stats(&self) {
        let interest = self.interest();
        let waits_to = |what: fn(Interest) -> bool| interest.is_some_and(what);
        let io_stats = &self.client.io_stats;
        io_stats.set_interest(waits_to(Interest::is_readable), waits_to(Interest::is_writable));
        let bytes = self.output.len();
        let capacity = self.share.bytes() + self.output.shared_len();
        io_stats.set_buffers(BufferUsage::of(&self.input), BufferUsage { bytes, capacity });
    }

    /// Publishes the connection state for CLIENT LIST, if it may have changed.
    pub(super) fn publish_state(&mut self) {
        if !std::mem::take(&mut self.is_state_dirty) {
            return;
        }
        let queue = self.state.transaction.as_ref();
        self.client.update_info(|info| {
            info.queued = queue.map_or(-1, |queue| queue.commands.len() as i64);
            info.queued_bytes = queue.map_or(0, |queue| queue.memory_bytes);
            info.watched = self.state.watches.len();
            info.monitors = self.state.monitor.is_some();
        });
    }
}
