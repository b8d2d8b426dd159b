//! A connection's buffer usage and bytes transferred. The connection's task writes these atomics, and CLIENT LIST reads
//! them.

use std::sync::atomic::{AtomicI32, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

/// The values are as of the last time that the connection waited for something.
#[derive(Debug, Default)]
pub struct IoStats {
    descriptor: AtomicI32,
    input_bytes: AtomicUsize,
    input_capacity: AtomicUsize,
    output_bytes: AtomicUsize,
    output_capacity: AtomicUsize,
    /// The messages in its mailbox: their sizes, and those sizes divided among their receivers.
    message_bytes: AtomicUsize,
    apportioned_message_bytes: AtomicUsize,
    monitor_bytes: AtomicUsize,
    spooled: Mutex<SpoolUsage>,
    /// How long the socket had accepted nothing when it was last tried.
    stalled_ms: AtomicU64,
    /// Bit 0 is set while the connection waits to read, bit 1 while it waits to write.
    interest: AtomicUsize,
    /// See [`Self::awaited_answer`]. Zero for `None`.
    awaited_answer: AtomicU64,
    total_input: AtomicU64,
    total_output: AtomicU64,
    /// When bytes were last received or sent, in milliseconds after the connection was accepted.
    active_ms: AtomicU64,
}

/// How full a buffer is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BufferUsage {
    pub bytes: usize,
    /// The memory that the buffer takes, in bytes.
    pub capacity: usize,
}

/// What a connection has spooled to disk, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpoolUsage {
    pub requests: u64,
    pub replies: u64,
    /// The size of its files, which also have bytes that were read back.
    pub disk: u64,
}

impl BufferUsage {
    pub fn of(buffer: &bytes::BytesMut) -> Self {
        Self { bytes: buffer.len(), capacity: buffer.capacity() }
    }
}

impl IoStats {
    pub fn set_descriptor(&self, descriptor: i32) {
        self.descriptor.store(descriptor, Ordering::Relaxed);
    }

    pub fn descriptor(&self) -> i32 {
        self.descriptor.load(Ordering::Relaxed)
    }

    pub fn set_buffers(&self, input: BufferUsage, output: BufferUsage) {
        self.input_bytes.store(input.bytes, Ordering::Relaxed);
        self.input_capacity.store(input.capacity, Ordering::Relaxed);
        self.output_bytes.store(output.bytes, Ordering::Relaxed);
        self.output_capacity.store(output.capacity, Ordering::Relaxed);
    }

    /// The bytes that were read and not decoded.
    pub fn input(&self) -> BufferUsage {
        BufferUsage {
            bytes: self.input_bytes.load(Ordering::Relaxed),
            capacity: self.input_capacity.load(Ordering::Relaxed),
        }
    }

    /// The bytes that were not sent yet.
    pub fn output(&self) -> BufferUsage {
        BufferUsage {
            bytes: self.output_bytes.load(Ordering::Relaxed),
            capacity: self.output_capacity.load(Ordering::Relaxed),
        }
    }

    pub fn set_spooled(&self, usage: SpoolUsage) {
        *self.spooled.lock() = usage;
    }

    pub fn spooled(&self) -> SpoolUsage {
        *self.spooled.lock()
    }

    pub fn set_messages(&self, bytes: usize, apportioned: usize) {
        self.message_bytes.store(bytes, Ordering::Relaxed);
        self.apportioned_message_bytes.store(apportioned, Ordering::Relaxed);
    }

    pub fn set_monitor_bytes(&self, bytes: usize) {
        self.monitor_bytes.store(bytes, Ordering::Relaxed);
    }

    /// The memory of everything that waits for the client.
    pub fn waiting_bytes(&self) -> usize {
        self.output().capacity
            + self.monitor_bytes.load(Ordering::Relaxed)
            + self.message_bytes.load(Ordering::Relaxed)
    }

    /// The connection's bytes, with only its part of shared messages.
    pub fn apportioned_bytes(&self) -> usize {
        self.output().capacity
            + self.monitor_bytes.load(Ordering::Relaxed)
            + self.apportioned_message_bytes.load(Ordering::Relaxed)
    }

    pub fn set_stalled_for(&self, time: Duration) {
        self.stalled_ms.store(u64::try_from(time.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub fn stalled_for(&self) -> Duration {
        Duration::from_millis(self.stalled_ms.load(Ordering::Relaxed))
    }

    pub fn set_interest(&self, reads: bool, writes: bool) {
        self.interest.store(usize::from(reads) | usize::from(writes) << 1, Ordering::Relaxed);
    }

    /// The socket events that the connection is waiting for, in the format of CLIENT LIST.
    pub fn events(&self) -> &'static str {
        ["", "r", "w", "rw"][self.interest.load(Ordering::Relaxed) & 3]
    }

    pub fn set_awaited_answer(&self, number: Option<u64>) {
        self.awaited_answer.store(number.unwrap_or(0), Ordering::Relaxed);
    }

    /// The number of the answer for which the client waits, counted from one. `None` unless it is the node's turn.
    pub fn awaited_answer(&self) -> Option<u64> {
        Some(self.awaited_answer.load(Ordering::Relaxed)).filter(|number| *number > 0)
    }

    pub fn add_input(&self, bytes: u64) {
        self.total_input.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn add_output(&self, bytes: u64) {
        self.total_output.fetch_add(bytes, Ordering::Relaxed);
    }

    /// The bytes read and the bytes written since the start of the connection.
    pub fn totals(&self) -> (u64, u64) {
        (self.total_input.load(Ordering::Relaxed), self.total_output.load(Ordering::Relaxed))
    }

    pub(super) fn touch(&self, age: Duration) {
        let ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        self.active_ms.store(ms, Ordering::Relaxed);
    }

    pub(super) fn last_active(&self) -> Duration {
        Duration::from_millis(self.active_ms.load(Ordering::Relaxed))
    }
}
