//! The connections of this node, for CLIENT LIST, KILL, UNBLOCK and PAUSE.
//!
//! A [`Client`] is the part of a connection that other tasks can see, and through which they can close or unblock it.
//! Everything else belongs to the connection's own task (`ConnectionState`).

pub(crate) mod access;
pub(crate) mod connection_state;
mod io_stats;
mod line;
pub(crate) mod monitors;
pub(crate) mod pauses;
pub(crate) mod reply_budget;
pub(crate) mod sentinel;
mod subscriptions;

pub use io_stats::{BufferUsage, IoStats};

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rivermark_protocol::commands::parsed::{
    CallerPolicy, ClientKill, ClientKind, OptInTracking, UnblockReason,
};
use rivermark_protocol::{Protocol, RedisVersion};
use rivermark_router::Transport;
use rivermark_types::ConnectionId;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::reply_budget::ReplyBudget;
use self::subscriptions::Subscriptions;
use crate::clients::access::Account;
use crate::clients::pauses::Pauses;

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
    info: Mutex<ClientInfo>,
    killed: CancellationToken,
    /// Set if the connection may answer its in-flight requests before it closes.
    retired: AtomicBool,
    /// Set when the client has closed its sending side. From then on, nothing may block on its behalf.
    gone: AtomicBool,
    blocked: AtomicBool,
    unblock: Mutex<Option<UnblockReason>>,
    unblocked: Notify,
    /// How long the current command has been blocked, in microseconds.
    waited_us: AtomicU64,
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
    pub account: Arc<Account>,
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
    pub subscriptions: Subscriptions,
}

impl ClientInfo {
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
        if self.info.lock().subscriptions.is_empty() { ClientKind::Normal } else { ClientKind::PubSub }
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

    pub fn account(&self) -> Arc<Account> {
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

    fn matches(&self, kill: &ClientKill) -> bool {
        let is = |text: &Option<Bytes>, address: SocketAddr| {
            text.as_ref().is_none_or(|text| text[..] == *address.to_string().as_bytes())
        };
        kill.id.is_none_or(|id| id == self.id)
            && is(&kill.address, self.peer)
            && is(&kill.local_address, self.local)
            && kill.kind.is_none_or(|kind| kind == self.kind())
            && kill.user.as_ref().is_none_or(|user| user == self.account().name())
            && kill.age_s_min.is_none_or(|age| self.age().as_secs() >= age)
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

#[derive(Debug, Default)]
pub struct Clients {
    last_id: AtomicU64,
    /// The value of `last_id` at the last CONFIG RESETSTAT.
    counted_from: AtomicU64,
    connected: RwLock<BTreeMap<ConnectionId, Arc<Client>>>,
    /// CLIENT PAUSE.
    pub pauses: Pauses,
    pub reply_budget: Arc<ReplyBudget>,
    redis_version: RedisVersion,
}

impl Clients {
    pub fn new(redis_version: RedisVersion) -> Self {
        Self { redis_version, ..Self::default() }
    }

    /// Registers a new connection, which starts as the user `account`. Returns `None` if there are already `max`
    /// connections. `connection_bytes` is the size of the state that the connection's own task keeps.
    pub fn enter(
        self: &Arc<Self>,
        max: usize,
        transport: Transport,
        peer: SocketAddr,
        local: SocketAddr,
        account: Arc<Account>,
        connection_bytes: usize,
    ) -> Option<ClientRegistration> {
        let mut connected = self.connected.write();
        if connected.len() >= max {
            return None;
        }
        let id = ConnectionId::new(self.last_id.fetch_add(1, Ordering::Relaxed) + 1);
        let client = Arc::new(Client {
            id,
            transport,
            redis_version: self.redis_version,
            peer,
            local,
            connected: Instant::now(),
            connection_bytes,
            io_stats: IoStats::default(),
            info: Mutex::new(ClientInfo {
                name: Bytes::new(),
                library_name: Bytes::new(),
                library_version: Bytes::new(),
                database: 0,
                queued: -1,
                account,
                command: "NULL",
                commands: 0,
                protocol: Protocol::Resp2,
                watched: 0,
                queued_bytes: 0,
                monitors: false,
                no_evict: false,
                no_touch: false,
                tracking: None,
                subscriptions: Subscriptions::default(),
            }),
            killed: CancellationToken::new(),
            retired: AtomicBool::new(false),
            gone: AtomicBool::new(false),
            blocked: AtomicBool::new(false),
            unblock: Mutex::new(None),
            unblocked: Notify::new(),
            waited_us: AtomicU64::new(0),
        });
        connected.insert(id, Arc::clone(&client));
        Some(ClientRegistration { client, clients: Arc::clone(self) })
    }

    pub fn get(&self, id: ConnectionId) -> Option<Arc<Client>> {
        self.connected.read().get(&id).cloned()
    }

    /// Returns all connections, oldest first.
    pub fn all(&self) -> Vec<Arc<Client>> {
        self.connected.read().values().cloned().collect()
    }

    pub fn count(&self) -> usize {
        self.connected.read().len()
    }

    /// The number of connections since the start of the node.
    pub fn total(&self) -> u64 {
        self.last_id.load(Ordering::Relaxed)
    }

    /// The number of connections since the last CONFIG RESETSTAT.
    pub fn total_counted(&self) -> u64 {
        self.total() - self.counted_from.load(Ordering::Relaxed)
    }

    /// CONFIG RESETSTAT.
    pub fn reset_count(&self) {
        self.counted_from.store(self.total(), Ordering::Relaxed);
    }

    /// The number of blocked connections.
    pub fn blocked(&self) -> usize {
        self.connected.read().values().filter(|client| client.is_blocked()).count()
    }

    /// Evicts clients whose unread replies use memory that other clients need. Returns how many were evicted.
    pub fn enforce_reply_budget(&self, max: u64) -> u64 {
        self.reply_budget.set_max(usize::try_from(max).unwrap_or(usize::MAX));
        let evicted = self.reply_budget.select_evictions(|| {
            let evictable = self.all().into_iter().filter(|client| !client.info.lock().no_evict);
            evictable
                .map(|client| (Arc::clone(&client), client.io_stats.output().capacity, client.idle()))
                .collect()
        });
        for client in &evicted {
            tracing::warn!(client = %client.peer, details = client.line(), "closing client: it is not reading its replies and maxmemory-clients is exceeded");
            client.kill();
        }
        evicted.len() as u64
    }

    /// CLIENT KILL with filters. Returns how many connections it closed.
    pub fn kill(&self, filter: &ClientKill, caller: ConnectionId) -> i64 {
        let spared = |client: &Client| filter.caller == CallerPolicy::Skip && client.id == caller;
        let matched: Vec<_> =
            self.all().into_iter().filter(|client| !spared(client) && client.matches(filter)).collect();
        matched.iter().for_each(|client| client.kill());
        matched.len() as i64
    }

    /// CLIENT KILL with an address. Returns false if no connection has it.
    pub fn kill_address(&self, address: &[u8]) -> bool {
        let found = self.all().into_iter().find(|client| client.peer.to_string().as_bytes() == address);
        found.inspect(|client| client.kill()).is_some()
    }
}

/// A connection's entry in the registry, which is removed on drop.
pub struct ClientRegistration {
    client: Arc<Client>,
    clients: Arc<Clients>,
}

impl std::ops::Deref for ClientRegistration {
    type Target = Arc<Client>;

    fn deref(&self) -> &Arc<Client> {
        &self.client
    }
}

impl Drop for ClientRegistration {
    fn drop(&mut self) {
        self.clients.connected.write().remove(&self.client.id);
    }
}
