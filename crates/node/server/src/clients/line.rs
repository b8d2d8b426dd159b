//! A connection as CLIENT LIST and CLIENT INFO show it.
//!
//! The fields and their order are those of Redis 8. Fields for which this server has no value (`argv-mem`, `rbs`,
//! `rbp`, `io-thread`) are omitted. Redis documents that any field may be missing.

use std::fmt::Write;

use bytes::Bytes;
use rivermark_protocol::Protocol;
use rivermark_protocol::commands::parsed::Topic;

use super::{Client, ClientInfo};

impl Client {
    /// One line of CLIENT LIST, without the line break.
    pub fn line(&self) -> String {
        let info = self.info();
        let (input, output) = (self.io_stats.input(), self.io_stats.output());
        let (total_input, total_output) = self.io_stats.totals();
        let (watch, totals) = if self.redis_version.has_newer_fields() {
            let totals =
                format!(" tot-net-in={total_input} tot-net-out={total_output} tot-cmds={}", info.commands);
            (format!(" watch={}", info.watched), totals)
        } else {
            Default::default()
        };
        let mut line = String::with_capacity(384);
        let _ = write!(
            line,
            "id={} addr={} laddr={} fd={} name={} age={} idle={} flags={} db={} sub={} psub={} ssub={} multi={}{watch} \
             qbuf={} qbuf-free={} multi-mem={} obl={} oll=0 omem={} tot-mem={} events={} cmd={} \
             user={} redir={} resp={} lib-name={} lib-ver={}{totals}",
            self.id,
            self.peer,
            self.local,
            self.io_stats.descriptor(),
            text(&info.name),
            self.age().as_secs(),
            self.idle().as_secs(),
            self.flags(&info),
            info.database,
            info.subscriptions[Topic::Channel as usize],
            info.subscriptions[Topic::Pattern as usize],
            info.subscriptions[Topic::ShardChannel as usize],
            info.queued,
            input.bytes,
            input.capacity.saturating_sub(input.bytes),
            info.queued_bytes,
            output.bytes,
            self.io_stats.waiting_bytes(),
            self.memory_bytes(),
            self.io_stats.events(),
            info.command,
            text(info.account.name()),
            info.tracking_redirect(),
            match info.protocol {
                Protocol::Resp2 => 2,
                Protocol::Resp3 => 3,
            },
            text(&info.library_name),
            text(&info.library_version),
        );
        line
    }

    /// The memory of the connection: its buffers, its queued commands and the connection itself.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes_without_output() + self.io_stats.waiting_bytes()
    }

    pub(super) fn memory_bytes_without_output(&self) -> usize {
        let own = size_of::<Self>() + self.connection_bytes;
        let queued = self.info.lock().queued_bytes;
        own + self.io_stats.input().capacity + queued
    }

    fn flags(&self, info: &ClientInfo) -> String {
        let flags: String = [
            (info.monitors, 'O'),
            (info.is_subscriber(), 'P'),
            (self.is_blocked(), 'b'),
            (info.queued >= 0, 'x'),
            (info.tracking.is_some(), 't'),
            (info.no_evict, 'e'),
            (info.no_touch, 'T'),
        ]
        .into_iter()
        .filter_map(|(is, flag)| is.then_some(flag))
        .collect();
        if flags.is_empty() { "N".to_owned() } else { flags }
    }
}

fn text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
