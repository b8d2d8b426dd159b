//! Moves the requests and replies of a slow client to disk and back, as [`slow_client`] decides.
//!
//! Requests take the way socket → spool → input, and replies the way output → spool → `next_replies` → socket. Neither passes a spool that
//! has anything in it.

use std::io::{self, ErrorKind};

use bytes::{Bytes, BytesMut};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_types::limits::CONNECTION_INPUT_BYTES_MAX;

use super::Connection;
use super::pipeline::{CloseMode, Event};
use super::slow_client::{self, RequestAction, SendingClient};
use super::spool::Spool;
use crate::clients::SpoolUsage;
use crate::telemetry::refusals::{Cause, Refusal};

/// How many bytes are written to a spool at a time.
const WRITE_BYTES: usize = CONNECTION_INPUT_BYTES_MAX;
/// How many bytes of replies are read back at a time. They do not count against `maxmemory-clients`.
const REPLY_READ_BYTES: usize = 64 * 1024;

/// Only a connection that uses a spool has this.
#[derive(Default)]
pub(super) struct Spools {
    requests: Spool,
    /// How many bytes of requests were read and dropped, because the connection is closing.
    discarded: u64,
    /// Whether the socket is to be read for the spool.
    takes_requests: bool,
    /// Whether the end of the input is behind the spooled requests.
    has_input_ended: bool,
    replies: Spool,
    /// The replies before those in the spool.
    pub(super) next_replies: Bytes,
    /// Set until the output is empty, because only that frees its memory.
    takes_replies: bool,
}

pub(super) enum Transfer {
    Requests(io::Result<Bytes>),
    Replies(io::Result<Bytes>),
}

impl Spools {
    pub(super) fn request_bytes(&self) -> u64 {
        self.requests.len()
    }

    pub(super) fn reply_bytes(&self) -> usize {
        self.next_replies.len() + self.replies.len() as usize
    }

    pub(super) fn takes_requests(&self) -> bool {
        self.takes_requests
    }

    /// Whether a write still holds replies that have left the output. With a slow disk, every slow client could have one.
    pub(super) fn is_writing_replies(&self) -> bool {
        self.replies.is_writing()
    }

    /// Whether the next replies are still on the disk.
    pub(super) fn awaits_replies(&self) -> bool {
        self.next_replies.is_empty() && !self.replies.is_empty()
    }

    /// Resolves when a read or write of either spool has ended.
    pub(super) async fn transferred(&mut self) -> Transfer {
        tokio::select! {
            biased;
            result = self.replies.completed() => Transfer::Replies(result),
            result = self.requests.completed() => Transfer::Requests(result),
        }
    }

    fn is_unused(&self) -> bool {
        !self.has_input_ended
            && self.requests.is_empty()
            && self.reply_bytes() == 0
            && self.discarded == 0
            && !self.takes_requests
            && !self.takes_replies
    }
}

impl Connection {
    /// Begins the reads and writes of the spools that are due. Call it before each wait, unless there is no spool and the socket has
    /// taken all replies.
    pub(super) fn drive_spools(&mut self) {
        let mut spools = self.spools.take().unwrap_or_default();
        self.drive_replies(&mut spools);
        self.drive_requests(&mut spools);
        self.client.io_stats.set_spooled(SpoolUsage {
            requests: spools.requests.len(),
            replies: spools.reply_bytes() as u64,
            disk: spools.requests.disk_bytes() + spools.replies.disk_bytes(),
        });
        self.spools = Some(spools).filter(|spools| !spools.is_unused());
        self.count_output();
    }

    fn drive_replies(&mut self, spools: &mut Spools) {
        let space = &self.node.spools;
        let room = space.max_bytes().saturating_sub(space.used_bytes());
        if !spools.takes_replies
            && let Some(since) = self.output_waits_since
            && self.state.may_run_commands()
            && (self.output.len() + WRITE_BYTES) as u64 <= room
            && !mutants::is_on(Mutant::KeepSlowReplies)
        {
            spools.takes_replies =
                slow_client::should_spool_replies(self.share.bytes(), since.elapsed(), || {
                    self.client.budget.is_short()
                });
        }
        if spools.takes_replies && spools.reply_bytes() == 0 {
            spools.next_replies = self.output.take(REPLY_READ_BYTES);
        }
        if spools.next_replies.is_empty() {
            spools.replies.fetch(REPLY_READ_BYTES);
        }
        if spools.takes_replies
            && !spools.replies.is_busy()
            && !self.output.is_empty()
            && room >= WRITE_BYTES as u64
        {
            spools.replies.append(space, self.output.take(WRITE_BYTES));
        }
        if self.output.is_empty() || room < WRITE_BYTES as u64 {
            spools.takes_replies = false;
        }
    }

    fn drive_requests(&mut self, spools: &mut Spools) {
        spools.takes_requests = false;
        let is_closing = self.pipeline.close_mode() != CloseMode::No;
        if is_closing {
            spools.requests = Spool::default();
        }
        let unsent = self.output.len() + spools.reply_bytes();
        if self.pipeline.wants_input(self.input.len(), unsent) {
            return spools.requests.fetch(CONNECTION_INPUT_BYTES_MAX);
        }
        let waits_for_client = self.pipeline.waits_for_client(unsent) || self.until_drained.is_some();
        let has_input_ended = spools.has_input_ended || self.client.is_gone();
        if !waits_for_client
            || has_input_ended
            || spools.requests.is_busy()
            || mutants::is_on(Mutant::WaitForSendingClient)
        {
            return;
        }
        let is_logged_in = self.state.may_run_commands();
        let client = SendingClient {
            full_for: self.stall.full_for(),
            stalled_for: self.stall.duration(),
            spooled: spools.requests.len() + spools.discarded,
            limit: if is_logged_in { self.node.config.client_spool_limit.get() } else { 0 },
            total: self.node.spools.used_bytes(),
            total_max: self.node.spools.max_bytes(),
        };
        match slow_client::for_requests(client) {
            RequestAction::Wait => {}
            RequestAction::Spool => spools.takes_requests = true,
            RequestAction::Close if is_logged_in => self.close_for_spool(&format!(
                "it has sent more than client-spool-limit ({} bytes) without reading its replies. Send shorter pipelines, or raise the limit",
                client.limit
            )),
            RequestAction::Close => self.close_for_spool("it sends requests without reading their replies, and has not logged in"),
        }
    }

    /// Reads the available bytes into the spool. A connection that is closing drops them, so that its client comes to read the replies.
    pub(super) fn read_into_spool(&mut self) -> io::Result<()> {
        let mut bytes = BytesMut::with_capacity(WRITE_BYTES);
        let mut has_ended = false;
        while bytes.len() < WRITE_BYTES && !has_ended {
            match self.stream.try_read_buf(&mut bytes) {
                Ok(0) => has_ended = true,
                Ok(read) => self.count_input(read),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        let spools = self.spools.as_mut().expect("it takes requests");
        spools.takes_requests = false;
        // The socket reports the end again when the spool is empty.
        spools.has_input_ended = has_ended;
        if bytes.is_empty() {
            return Ok(());
        }
        if self.pipeline.close_mode() == CloseMode::No {
            spools.requests.append(&self.node.spools, bytes.freeze());
        } else {
            spools.discarded += bytes.len() as u64;
            self.pipeline.observe(Event::End(CloseMode::Linger));
        }
        self.touch();
        self.stall.note_sending(self.last_active);
        Ok(())
    }

    pub(super) fn finish_transfer(&mut self, transfer: Transfer) {
        match transfer {
            Transfer::Requests(Ok(bytes)) | Transfer::Replies(Ok(bytes)) if bytes.is_empty() => {}
            Transfer::Requests(Ok(bytes)) => {
                self.input.extend_from_slice(&bytes);
                self.pipeline.observe(Event::Input);
            }
            Transfer::Replies(Ok(bytes)) => {
                self.spools.as_mut().expect("it has read them").next_replies = bytes;
                self.pipeline.observe(Event::SocketWritable);
            }
            Transfer::Requests(Err(error)) | Transfer::Replies(Err(error)) => {
                let directory = self.node.config.data_dir.display();
                self.close_for_spool(&format!(
                    "cannot use a temporary file in {directory} for its requests or replies: {error}"
                ));
            }
        }
    }

    fn close_for_spool(&mut self, reason: &str) {
        self.node
            .telemetry
            .refusals
            .record(&Refusal::new(Cause::SpoolLimit, self.client.account().name()), reason);
        tracing::warn!(client = %self.client.peer(), details = self.client.line(), "closing client: {reason}");
        self.pipeline.observe(Event::End(CloseMode::Now));
    }
}
