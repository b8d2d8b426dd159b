//! The clients of this node: their connections, and the state and permissions of each.
//!
//! A [`Client`] is the part of a connection that other tasks can see, and through which they can close or unblock it.
//! Everything else belongs to the connection's own task (`ConnectionState`).

pub mod access;
pub(crate) mod connection_state;
pub(crate) mod consumers;
pub(crate) mod deferral;
mod io_stats;
pub(crate) mod monitors;
pub(crate) mod pauses;
pub mod pubsub;
mod registry;
pub(crate) mod reply_budget;
pub(crate) mod selection;
pub mod sentinel;
pub mod spool_space;
mod written;

use std::fmt::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rivermark_protocol::commands::parsed::{ClientKind, OptInTracking, Topic, UnblockReason};
use rivermark_protocol::{Protocol, RedisVersion};
use rivermark_router::Transport;
use rivermark_types::ConnectionId;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::access::Principal;
pub use self::io_stats::{BufferUsage, IoStats, SpoolUsage};
pub use self::registry::{ClientRegistration, Clients};

#[derive(Debug)]
pub struct Client {
    /// Unique on this node.
    pub id: ConnectionId,
    pub transport: Transport,
    pub redis_version: RedisVersion,
    peer: SocketAddr,
    local: SocketAddr,
    connected: Instant,
    connection_bytes: usize,
    /// Buffer usage and bytes transferred.
    pub io_stats: IoStats,
    /// The budget of the node.
    pub budget: Arc<reply_budget::ReplyBudget>,
    pub written: written::WrittenShards,
    info: Mutex<ClientInfo>,
    killed: CancellationToken,
    /// Set if the connection may answer its in-flight requests before it closes.
    retired: AtomicBool,
    /// Set when the client has closed its sending side. From then on, nothing may block on its behalf.
    gone: AtomicBool,
    blocked: AtomicBool,
    unblock: Mutex<Option<UnblockReason>>,
    unblocked: Notify,
    /// What its task has reserved for a reply. It is released if the task blocks.
    pub reserved: Mutex<Option<reply_budget::Share>>,
    /// How long the current command has been blocked, in microseconds.
    waited_us: AtomicU64,
    pub deferral: deferral::Deferral,
}

/// What CLIENT LIST shows of a connection, as of its last command.
#[derive(Clone, Debug)]
pub struct ClientInfo {
    /// CLIENT SETNAME.
    pub name: Bytes,
    /// CLIENT SETINFO LIB-NAME.
    pub library_name: Bytes,
    /// CLIENT SETINFO LIB-VER.
    pub library_version: Bytes,
    /// SELECT.
    pub database: u8,
    /// Commands queued by MULTI; -1 outside of one.
    pub queued: i64,
    pub account: Arc<Principal>,
    /// Full name of the last command.
    pub command: &'static str,
    pub commands: u64,
    /// HELLO.
    pub protocol: Protocol,
    /// The number of keys under WATCH.
    pub watched: usize,
    /// Bytes of the commands queued by MULTI.
    pub queued_bytes: usize,
    /// MONITOR.
    pub monitors: bool,
    /// CLIENT NO-EVICT ON.
    pub no_evict: bool,
    /// CLIENT NO-TOUCH ON.
    pub no_touch: bool,
    /// CLIENT TRACKING.
    pub tracking: Option<OptInTracking>,
    /// How many it has of each [`Topic`].
    pub subscriptions: [usize; Topic::ALL.len()],
}

impl ClientInfo {
    pub fn is_subscriber(&self) -> bool {
        self.subscriptions.iter().any(|count| *count > 0)
    }

    /// The client that would get invalidation messages, as Redis numbers it: 0 for the connection itself, and -1 for none.
    pub fn tracking_redirect(&self) -> i64 {
        if self.tracking.is_some() { 0 } else { -1 }
    }
}

impl Client {
    /// Updates the fields that CLIENT LIST shows.
    pub fn update_info<T>(&self, change: impl FnOnce(&mut ClientInfo) -> T) -> T {
        change(&mut self.info.lock())
    }

    pub fn info(&self) -> ClientInfo {
        self.info.lock().clone()
    }

    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    pub fn local(&self) -> SocketAddr {
        self.local
    }

    pub fn kind(&self) -> ClientKind {
        if self.info.lock().is_subscriber() { ClientKind::PubSub } else { ClientKind::Normal }
    }

    pub fn age(&self) -> Duration {
        self.connected.elapsed()
    }

    /// Records that bytes were received or sent.
    pub fn touch(&self, now: Instant) {
        self.io_stats.touch(now.saturating_duration_since(self.connected));
    }

    /// The time since bytes were last received or sent.
    pub fn idle(&self) -> Duration {
        self.age().saturating_sub(self.io_stats.last_active())
    }

    /// How long the finished command was blocked. Resets the time for the next command.
    pub fn take_waited(&self) -> Duration {
        Duration::from_micros(self.waited_us.swap(0, Ordering::Relaxed))
    }

    /// Closes the connection immediately.
    pub fn kill(&self) {
        self.retired.store(false, Ordering::Release);
        self.killed.cancel();
    }

    /// Closes the connection once its in-flight requests are answered.
    pub fn retire(&self) {
        if !self.killed.is_cancelled() {
            self.retired.store(true, Ordering::Release);
            self.killed.cancel();
        }
    }

    /// Resolves when the connection must close.
    pub async fn killed(&self) {
        self.killed.cancelled().await;
    }

    /// Whether the connection must close without answering its in-flight requests.
    pub fn is_killed(&self) -> bool {
        self.killed.is_cancelled() && !self.retired.load(Ordering::Acquire)
    }

    pub fn account(&self) -> Arc<Principal> {
        Arc::clone(&self.info.lock().account)
    }

    /// Records that the client will send nothing more.
    pub fn set_gone(&self) {
        self.gone.store(true, Ordering::Relaxed);
    }

    /// Whether the client will send nothing more.
    pub fn is_gone(&self) -> bool {
        self.gone.load(Ordering::Relaxed)
    }

    /// Marks the connection as blocked until the guard is dropped.
    pub fn block(&self) -> BlockedGuard<'_> {
        *self.unblock.lock() = None;
        self.reserved.lock().take();
        self.blocked.store(true, Ordering::Release);
        BlockedGuard { client: self, since: Instant::now() }
    }

    /// Whether the connection is blocked waiting for data.
    pub fn is_blocked(&self) -> bool {
        self.blocked.load(Ordering::Acquire)
    }

    /// CLIENT UNBLOCK. Returns false if the connection is not blocked.
    pub fn unblock(&self, reason: UnblockReason) -> bool {
        if !self.is_blocked() {
            return false;
        }
        *self.unblock.lock() = Some(reason);
        self.unblocked.notify_one();
        true
    }
}

/// A connection as CLIENT LIST and CLIENT INFO show it.
///
/// The fields and their order are those of Redis 8. Fields for which this server has no value (`argv-mem`, `rbs`,
/// `rbp`, `io-thread`) are omitted. Redis documents that any field may be missing.
impl Client {
    /// One line of CLIENT LIST, without the line break.
    pub fn line(&self) -> String {
        let info = self.info();
        let input = self.io_stats.input();
        let output = self.io_stats.output();
        let spooled = self.io_stats.spooled();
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
            input.bytes as u64 + spooled.requests,
            input.capacity.saturating_sub(input.bytes),
            info.queued_bytes,
            output.bytes as u64 + spooled.replies,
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

    fn memory_bytes_without_output(&self) -> usize {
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

/// While this guard lives, the connection counts as blocked and can be unblocked.
pub struct BlockedGuard<'a> {
    client: &'a Client,
    since: Instant,
}

impl BlockedGuard<'_> {
    /// Resolves when CLIENT UNBLOCK names this connection.
    pub async fn unblocked(&self) -> UnblockReason {
        loop {
            self.client.unblocked.notified().await;
            if let Some(reason) = self.client.unblock.lock().take() {
                return reason;
            }
        }
    }
}

impl Drop for BlockedGuard<'_> {
    fn drop(&mut self) {
        self.client.blocked.store(false, Ordering::Release);
        let waited = u64::try_from(self.since.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.client.waited_us.fetch_add(waited, Ordering::Relaxed);
    }
}

fn text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
