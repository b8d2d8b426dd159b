//! The services of a running node.
//!
//! Each service has one job, and a handler takes the services that it needs. Only the code that hands them out takes
//! the whole [`Node`]: node startup, the listeners, and a connection's dispatcher.

pub(crate) mod backup;
pub(crate) mod colocation;
pub(crate) mod coordinator;
pub(crate) mod disk_limit;
pub(crate) mod goal_file;
pub(crate) mod history_service;
pub(crate) mod memory_limit;
pub(crate) mod saves;
pub(crate) mod upgrade;

use std::sync::Arc;

use rivermark_config::Config;
use rivermark_protocol::ReplyError;
use rivermark_raft::RaftNode;
use rivermark_shards::{ShardClients, ShardHost};

use self::disk_limit::DiskLimit;
use self::memory_limit::MemoryLimit;
use crate::clients::Clients;
use crate::clients::access::Access;
use crate::clients::pubsub::PubSub;
use crate::clients::sentinel::Sentinel;
use crate::cluster::handle::ClusterHandle;
use crate::cluster::shards::Shards;
use crate::health::checks::clients::ClientHints;
use crate::health::monitor::HealthMonitor;
use crate::health::serving::Serving;
use crate::inspect::{Responder, SearchSlots, StatsScanner};
use crate::node::saves::Saves;
use crate::process::clock::unix_time;
use crate::process::shutdown_signals::ShutdownSignals;
use crate::security::tls::Certificates;
use crate::telemetry::Telemetry;

pub struct Node {
    /// The startup configuration, including later changes by CONFIG SET.
    pub config: Arc<Config>,
    pub cluster: Arc<ClusterHandle>,
    pub shards: Arc<Shards>,
    pub access: Arc<Access>,
    pub clients: Arc<Clients>,
    pub telemetry: Arc<Telemetry>,
    pub lifetime: Arc<ShutdownSignals>,
    pub memory: Arc<MemoryLimit>,
    pub disk: Arc<DiskLimit>,
    pub saves: Arc<Saves>,
    pub sentinel: Arc<Sentinel>,
    pub pubsub: Arc<PubSub>,
    pub scanner: Arc<StatsScanner>,
    pub responder: Arc<Responder>,
    pub certificates: Option<Arc<Certificates>>,
    pub health_monitor: Arc<HealthMonitor>,
    pub serving: Arc<Serving>,
}

impl Node {
    pub fn new(
        config: Config,
        raft: Arc<RaftNode>,
        host: Arc<ShardHost>,
        shard_clients: Arc<ShardClients>,
        certificates: Option<Arc<Certificates>>,
        default_history_memory: u64,
    ) -> Arc<Self> {
        let config = Arc::new(config);
        let cluster = Arc::new(ClusterHandle::new(raft, config.retry_ms_max));
        let clients = Arc::new(Clients::new(config.redis_version.0));
        let lifetime: Arc<ShutdownSignals> = Arc::default();
        let telemetry = Arc::new(Telemetry::new(Arc::clone(&config)));
        let counted = Arc::clone(&telemetry);
        let count_slow = Box::new(move |count| counted.stats.slow_client_disconnects.add(count));
        let pubsub = Arc::new(PubSub::new(
            Arc::clone(&config),
            Arc::clone(&cluster),
            Arc::clone(&clients.reply_budget),
            count_slow,
        ));
        let sentinel = Arc::new(Sentinel::new(Arc::clone(&cluster), &config.sentinel_names.0));
        let health_monitor = Arc::new(HealthMonitor::new(
            Arc::clone(&config),
            Arc::clone(&cluster),
            Arc::clone(&clients),
            Arc::clone(&telemetry),
            certificates.clone(),
            ClientHints::new(Arc::clone(&sentinel), Arc::clone(pubsub.subscribers())),
            lifetime.started,
        ));
        let access = Arc::new(Access::new(Arc::clone(&config), Arc::clone(&cluster)));

        let scanner = Arc::new(StatsScanner::new(Arc::clone(&cluster)));
        let responder = Arc::new(Responder {
            cluster: Arc::clone(&cluster),
            access: Arc::clone(&access),
            clients: Arc::clone(&clients),
            searches: SearchSlots::default(),
            telemetry: Arc::clone(&telemetry),
            scanner: Arc::clone(&scanner),
        });
        Arc::new(Self {
            pubsub,
            shards: Shards::new(shard_clients, host, cluster.watch_topology()),
            memory: Arc::new(MemoryLimit::new(Arc::clone(&config), default_history_memory)),
            disk: Arc::new(DiskLimit::new(Arc::clone(&config))),
            saves: Arc::new(Saves::new(unix_time().0)),
            sentinel,
            serving: Arc::default(),
            access,
            telemetry,
            scanner,
            responder,
            certificates,
            health_monitor,
            config,
            cluster,
            clients,
            lifetime,
        })
    }

    /// # Errors
    /// This node rejects commands that store more, for lack of memory or disk space.
    pub fn check_limits(&self) -> Result<(), ReplyError> {
        self.memory.check(&self.cluster)?;
        if self.disk.is_short() { Err(ReplyError::DiskShort) } else { Ok(()) }
    }
}
