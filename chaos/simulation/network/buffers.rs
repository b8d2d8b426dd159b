//! Socket buffers of a realistic size. turmoil's count segments, not bytes, so they would never fill for a client that does not read.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::task::Waker;

/// The sender and the receiver.
pub type Direction = (SocketAddr, SocketAddr);

struct Buffer {
    free: usize,
    writer: Option<Waker>,
}

thread_local! {
    static BUFFERS: RefCell<BTreeMap<Direction, Buffer>> = const { RefCell::new(BTreeMap::new()) };
}

/// Limits both directions of a connection on which nothing has been sent.
pub fn limit((one, other): Direction, bytes: usize) {
    BUFFERS.with_borrow_mut(|buffers| {
        buffers.extend([(one, other), (other, one)].map(|it| (it, Buffer { free: bytes, writer: None })))
    });
}

/// Lifts the limits, so that a writer finds out that the connection has ended.
pub fn close((one, other): Direction) {
    // A socket may be dropped after its thread's variables.
    let _ = BUFFERS.try_with(|buffers| {
        for direction in [(one, other), (other, one)] {
            let writer = buffers.borrow_mut().remove(&direction).and_then(|buffer| buffer.writer);
            writer.into_iter().for_each(Waker::wake);
        }
    });
}

/// How much may be written, if there is a limit. `waker` is woken when that grows.
pub fn free_bytes(direction: Direction, waker: Option<&Waker>) -> Option<usize> {
    BUFFERS.with_borrow_mut(|buffers| {
        let buffer = buffers.get_mut(&direction)?;
        if let Some(waker) = waker {
            buffer.writer = Some(waker.clone());
        }
        Some(buffer.free)
    })
}

pub fn note_written(direction: Direction, bytes: usize) {
    BUFFERS.with_borrow_mut(|buffers| buffers.get_mut(&direction).expect("it has a limit").free -= bytes);
}

pub fn note_read(direction: Direction, bytes: usize) {
    let writer = BUFFERS.with_borrow_mut(|buffers| {
        let buffer = buffers.get_mut(&direction)?;
        buffer.free += bytes;
        buffer.writer.take()
    });
    writer.into_iter().for_each(Waker::wake);
}
