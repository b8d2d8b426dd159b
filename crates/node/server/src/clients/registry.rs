//! The registry of all connections of this node.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rivermark_config::{ClientListScope, Config, RedisMode};
use rivermark_protocol::{Protocol, RedisVersion};
use rivermark_raft::NODE_ID_MAX;
use rivermark_router::Transport;
use rivermark_types::{ConnectionId, NodeId};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::reply_budget::{Holder, ReplyBudget};
use super::spool_space::{self, SpoolSpace};
use super::{Client, ClientInfo, IoStats};
use crate::clients::access::Principal;
use crate::clients::pauses::Pauses;

#[derive(Debug, Default)]
pub struct Clients {
    total: AtomicU64,
    /// Set if the ids must be unique in the cluster.
    node_in_ids: Option<NodeId>,
    /// The value of `total` at the last CONFIG RESETSTAT.
    counted_from: AtomicU64,
    connected: RwLock<BTreeMap<ConnectionId, Arc<Client>>>,
    /// CLIENT PAUSE.
    pub pauses: Pauses,
    pub reply_budget: Arc<ReplyBudget>,
    redis_version: RedisVersion,
    pub redis_mode: RedisMode,
}

impl Clients {
    pub fn new(config: &Config, node: NodeId) -> Self {
        Self {
            node_in_ids: (config.client_list_scope == ClientListScope::Cluster).then_some(node),
            redis_version: config.redis_version.0,
            redis_mode: config.redis_mode,
            ..Self::default()
        }
    }

    /// The node is in the low bits, so that ids grow, and JavaScript represents those of the first 2^33 connections exactly.
    fn next_id(&self) -> ConnectionId {
        let number = self.total.fetch_add(1, Ordering::Relaxed) + 1;
        ConnectionId::new(self.node_in_ids.map_or(number, |node| number * (NODE_ID_MAX + 1) + node.get()))
    }

    /// Registers a new connection, which starts as the user `account`. Returns `None` if there are already `max`
    /// connections. `connection_bytes` is the size of the state that the connection's own task keeps.
    pub fn enter(
        self: &Arc<Self>,
        max: usize,
        transport: Transport,
        peer: SocketAddr,
        local: SocketAddr,
        account: Arc<Principal>,
        connection_bytes: usize,
    ) -> Option<ClientRegistration> {
        let mut connected = self.connected.write();
        if connected.len() >= max {
            return None;
        }
        let id = self.next_id();
        let client = Arc::new(Client {
            id,
            transport,
            redis_version: self.redis_version,
            peer,
            local,
            connected: Instant::now(),
            connection_bytes,
            io_stats: IoStats::default(),
            budget: Arc::clone(&self.reply_budget),
            written: Default::default(),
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
                subscriptions: Default::default(),
            }),
            killed: CancellationToken::new(),
            retired: AtomicBool::new(false),
            gone: AtomicBool::new(false),
            blocked: AtomicBool::new(false),
            unblock: Mutex::new(None),
            unblocked: Notify::new(),
            reserved: Mutex::default(),
            waited_us: AtomicU64::new(0),
            deferral: Default::default(),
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
        self.total.load(Ordering::Relaxed)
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

    /// The memory of all connections, with a shared message counted once.
    pub fn memory_bytes(&self) -> usize {
        self.all().iter().map(|client| client.memory_bytes_without_output()).sum::<usize>()
            + self.reply_budget.held_bytes()
    }

    /// Evicts clients whose unread replies use memory that other clients need. Returns them.
    pub fn enforce_reply_budget(&self, max: u64, spools: &SpoolSpace) -> Vec<Arc<Client>> {
        self.reply_budget.set_max(usize::try_from(max).unwrap_or(usize::MAX));
        if !self.reply_budget.is_short() && spools.used_bytes() == 0 {
            return Vec::new();
        }
        let evictable =
            self.all().into_iter().filter(|client| !client.info.lock().no_evict && !client.is_killed());
        let holders = evictable.map(|client| Holder {
            in_memory: client.io_stats.apportioned_bytes(),
            spooled: usize::try_from(client.io_stats.spooled().replies).unwrap_or(usize::MAX),
            stalled_for: client.io_stats.stalled_for(),
            client,
        });
        let evicted = self.reply_budget.select_evictions(holders.collect());
        for client in &evicted {
            tracing::warn!(client = %client.peer, details = client.line(), "closing client: it is not reading its replies and maxmemory-clients is exceeded");
            client.kill();
        }
        evicted
    }

    /// Evicts the clients with the largest spools until the others fit. Returns them.
    pub fn enforce_spool_max(&self, spools: &SpoolSpace) -> Vec<Arc<Client>> {
        let max = spools.max_bytes();
        if spools.used_bytes() <= max {
            return Vec::new();
        }
        let holders = self.all().into_iter().filter(|client| !client.is_killed()).map(|client| {
            let bytes = client.io_stats.spooled().disk;
            (client, bytes)
        });
        let evicted = spool_space::select_evictions(holders.collect(), max);
        for (client, spooled) in &evicted {
            tracing::warn!(
                client = %client.peer,
                spooled,
                max,
                details = client.line(),
                "closing client: it has spooled the most, and the spools exceed maxdisk-clients or half of the free disk space. \
                 Send shorter pipelines, or add space"
            );
            client.kill();
        }
        evicted.into_iter().map(|(client, _)| client).collect()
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
