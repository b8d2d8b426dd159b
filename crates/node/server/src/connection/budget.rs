//! A connection's part in `maxmemory-clients`: it counts its output, reserves for large replies, and finds out whether its client reads.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rivermark_commands::{Command, Query};
use tokio::time::{Instant, sleep_until};

use super::Connection;
use crate::clients::reply_budget::{RESERVED_BYTES_MIN, Share};
use crate::execute::task::{Next, Task};

/// A smaller output is counted only once the socket has refused it.
const COUNTED_BYTES_MIN: usize = 64 * 1024;
/// A full socket becomes writable only when megabytes have left it, so a slow reader is told from a stalled one by trying.
const PROBE_INTERVAL_MIN: Duration = Duration::from_millis(50);
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Resolves when requests may start, with what was reserved for their replies.
pub(super) type Gate = BoxFuture<'static, Option<Share>>;

impl Connection {
    /// Keeps the connection's share of the budget in step with its output. A long reply is freed only when all of it is sent.
    pub(super) fn count_output(&mut self) {
        let bytes = self.output.len() - self.output.shared_len();
        if self.output.is_empty() {
            self.share.resize(0);
            self.until_drained = None;
        } else if bytes > self.share.bytes() && (bytes > COUNTED_BYTES_MIN || self.full_since.is_some()) {
            self.share.resize(bytes);
        }
    }

    /// Counts the replies that were just written in place of their reservation.
    pub(super) fn count_replies(&mut self, reserved: Option<Share>) {
        if let Some(reserved) = reserved {
            self.share
                .replace(reserved, self.share.bytes().max(self.output.len() - self.output.shared_len()));
        }
        self.count_output();
    }

    /// Records that the socket has refused bytes.
    pub(super) fn note_full(&mut self) {
        self.client.io_stats.set_stalled_for(self.full_since.get_or_insert_with(Instant::now).elapsed());
    }

    /// Records that the socket has accepted bytes.
    pub(super) fn note_progress(&mut self) {
        if self.full_since.take().is_some() {
            self.client.io_stats.set_stalled_for(Duration::ZERO);
        }
    }

    /// When to try a full socket again.
    pub(super) fn probe_deadline(&self) -> Option<Instant> {
        let (since, stalled) = (self.full_since?, self.client.io_stats.stalled_for());
        Some(since + stalled + (stalled / 4).clamp(PROBE_INTERVAL_MIN, PROBE_INTERVAL_MAX))
    }

    /// Holds a request back while the budget is overrun, if its reply may be large.
    pub(super) fn overrun_pause(&self, next: &Next) -> Option<BoxFuture<'static, ()>> {
        let until = self.client.budget.paused_until()?;
        let may_be_large = match next {
            Next::Propose(_, command) => command.returns_data(),
            Next::Query(..) | Next::Exclusive(_) => true,
            Next::Reply(_) | Next::RefusedAdd(..) | Next::Publish(_) => false,
        };
        may_be_large.then(|| sleep_until(until).boxed())
    }

    /// Closes the gate if the replies of the run are expected to be large, and have no reservation yet.
    pub(super) fn waits_for_budget(&mut self) -> bool {
        let bytes = self.pipeline.expected_bytes();
        if bytes < RESERVED_BYTES_MIN || self.reserved.is_some() {
            return false;
        }
        let budget = Arc::clone(&self.client.budget);
        self.gate = Some(Box::pin(async move { budget.reserve(bytes).await }));
        true
    }

    /// About how large the reply is, unless the task blocks first.
    pub(super) fn expected_bytes(&self, task: &Task) -> usize {
        let cluster = &self.node.cluster;
        match task {
            Task::Read(read, _) => cluster.query_reply_bytes(&Query::XRead(read.read.clone())),
            Task::ReadGroup(read, _) => cluster.command_reply_bytes(&Command::XReadGroup(read.read.clone())),
            Task::Write(command) => cluster.command_reply_bytes(command),
            Task::Exec(prepared) => {
                prepared.transaction.steps.iter().map(|step| cluster.step_reply_bytes(step)).sum()
            }
            _ => 0,
        }
    }
}
