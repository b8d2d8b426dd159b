//! A connection's part in `maxmemory-clients`: it counts its output, and reserves for large replies.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use rivermark_commands::{Command, Query};

use super::Connection;
use crate::clients::reply_budget::{RESERVED_BYTES_MIN, Share};
use crate::execute::task::Task;

/// A smaller output is counted only once the socket has refused it.
const COUNTED_BYTES_MIN: usize = 64 * 1024;

/// Resolves when requests may start, with what was reserved for their replies.
pub(super) type Gate = BoxFuture<'static, Option<Share>>;

impl Connection {
    /// Keeps the connection's share of the budget in step with its output. A long reply is freed only when all of it is sent.
    pub(super) fn count_output(&mut self) {
        let bytes = self.output.len() - self.output.shared_len();
        if self.output.is_empty() {
            self.share.resize(0);
            self.until_drained = None;
        } else if bytes > self.share.bytes()
            && (bytes > COUNTED_BYTES_MIN || self.stall.next_probe().is_some())
        {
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
        let estimate = match task {
            Task::Read(read, _) => cluster.query_reply_bytes(&Query::XRead(read.read.clone())),
            Task::ReadGroup(read, _) => cluster.command_reply_bytes(&Command::XReadGroup(read.read.clone())),
            Task::Write(command) => cluster.command_reply_bytes(command),
            Task::Exec(prepared) => {
                prepared.transaction.steps.iter().map(|step| cluster.step_reply_bytes(step)).sum()
            }
            _ => return 0,
        };
        estimate.max(self.last_task_bytes)
    }
}
