//! What an HTTP connection is waiting for, which decides when it times out and whether it may be evicted.
//!
//! hyper's only timeout covers idle time and headers together, and neither bodies nor unread responses.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rivermark_types::limits::{HTTP_EVICTION_MS_MIN, HTTP_IDLE_MS_MAX, HTTP_REQUEST_MS_MAX};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Waiting for the client's TLS handshake, or for the rest of a request.
    Receiving,
    /// The node is producing the response. That has no timeout, because `doctor` may take minutes.
    Handling,
    /// The client has not read the whole response yet.
    Sending,
    Idle,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    Read,
    /// The handler has the headers, or more of the body.
    Delivered,
    /// The handler waits for more of the body.
    BodyAwaited,
    Responded,
    Wrote,
    Flushed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Activity {
    phase: Phase,
    /// The start of the request. After its response, the latest progress in sending that.
    since: Instant,
}

impl Activity {
    fn after(self, event: Event, now: Instant) -> Self {
        let (phase, since) = match (self.phase, event) {
            (Phase::Idle, Event::Read) => (Phase::Receiving, now),
            (_, Event::Delivered) => (Phase::Handling, self.since),
            (Phase::Handling, Event::BodyAwaited) => (Phase::Receiving, self.since),
            (_, Event::Responded) | (Phase::Sending | Phase::Idle, Event::Wrote) => (Phase::Sending, now),
            (Phase::Sending, Event::Flushed) => (Phase::Idle, now),
            _ => return self,
        };
        Self { phase, since }
    }

    fn deadline(self) -> Option<Instant> {
        let limit_ms = match self.phase {
            Phase::Receiving => HTTP_REQUEST_MS_MAX,
            Phase::Handling => return None,
            Phase::Sending | Phase::Idle => HTTP_IDLE_MS_MAX,
        };
        Some(self.since + Duration::from_millis(limit_ms))
    }

    /// The connection with the lowest rank is evicted first. `None` if this one must stay.
    pub(super) fn eviction_rank(self, now: Instant) -> Option<(bool, Instant)> {
        // In a burst of connections, each needs a moment to get its request read.
        let has_waited = now >= self.since + Duration::from_millis(HTTP_EVICTION_MS_MIN);
        (has_waited && self.phase != Phase::Handling).then_some((self.phase == Phase::Sending, self.since))
    }

    pub(super) fn owes_response(self) -> bool {
        matches!(self.phase, Phase::Handling | Phase::Sending)
    }
}

/// Shares the activity of one connection among its socket, its handler and the listener.
#[derive(Clone)]
pub(super) struct Tracker(watch::Sender<Activity>);

impl Tracker {
    pub(super) fn start() -> Self {
        Self(watch::Sender::new(Activity { phase: Phase::Receiving, since: Instant::now() }))
    }

    pub(super) fn record(&self, event: Event) {
        self.0.send_if_modified(|activity| {
            let next = activity.after(event, Instant::now());
            std::mem::replace(activity, next) != next
        });
    }

    pub(super) fn activity(&self) -> Activity {
        *self.0.borrow()
    }

    pub(super) async fn timed_out(&self) {
        let mut changes = self.0.subscribe();
        loop {
            let deadline = changes.borrow_and_update().deadline();
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                () = tokio::time::sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => return,
            }
        }
    }
}

/// A socket that records its progress.
pub(super) struct TrackedSocket<S> {
    pub(super) socket: S,
    pub(super) tracker: Tracker,
}

impl<S: AsyncRead + Unpin> AsyncRead for TrackedSocket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.socket).poll_read(context, buffer))?;
        self.tracker.record(Event::Read);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TrackedSocket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.socket).poll_write(context, bytes));
        self.tracker.record(Event::Wrote);
        Poll::Ready(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.socket).poll_write_vectored(context, slices));
        self.tracker.record(Event::Wrote);
        Poll::Ready(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = ready!(Pin::new(&mut self.socket).poll_flush(context));
        self.tracker.record(Event::Flushed);
        Poll::Ready(flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
