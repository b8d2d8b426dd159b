//! The services of a running node: those of the data path that the control plane uses, and its own.

pub(crate) mod backup;
pub(crate) mod colocation;
pub(crate) mod coordinator;
pub(crate) mod goal_file;
pub(crate) mod history_service;
pub(crate) mod password_files;

use std::sync::Arc;

use rivermark_config::Config;
use rivermark_fs::SharedFileSystem;
use rivermark_raft::RaftNode;
use rivermark_server::clients::Clients;
use rivermark_server::clients::access::Access;
use rivermark_server::clients::pubsub::{Disconnection, PubSub};
use rivermark_server::clients::sentinel::Sentinel;
use rivermark_server::clients::spool_space::SpoolSpace;
use rivermark_server::cluster::handle::ClusterHandle;
use rivermark_server::cluster::scripts::KnownScripts;
use rivermark_server::cluster::shards::Shards;
use rivermark_server::node::disk_limit::DiskLimit;
use rivermark_server::node::memory_limit::MemoryLimit;
use rivermark_server::node::saves::Saves;
use rivermark_server::process::clock::unix_time;
use rivermark_server::process::memory_meter::MemoryMeter;
use rivermark_server::process::shutdown_signals::ShutdownSignals;
use rivermark_server::security::tls::Certificates;
use rivermark_server::telemetry::Telemetry;
use rivermark_server::telemetry::refusals::Cause;
use rivermark_shards::{ShardClients, ShardHost};
use rivermark_types::Random;

use crate::health::checks::clients::ClientHints;
use crate::health::monitor::HealthMonitor;
use crate::health::serving::Serving;
use crate::inspect::{Responder, SearchSlots, StatsScanner};

pub struct Node {
    pub data_path: Arc<rivermark_server::node::Node>,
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
    pub pubsub: Arc<PubSub>,
    pub scanner: Arc<StatsScanner>,
    pub responder: Arc<Responder>,
    pub certificates: Option<Arc<Certificates>>,
    pub health_monitor: Arc<HealthMonitor>,
    pub serving: Arc<Serving>,
}

/// What a node has of its machine's memory and disk.
pub struct Resources {
    pub memory_meter: Arc<dyn MemoryMeter>,
    pub default_history_memory: u64,
    pub fs: SharedFileSystem,
}

impl Node {
    pub fn new(
        config: Config,
        raft: Arc<RaftNode>,
        host: Arc<ShardHost>,
        shard_clients: Arc<ShardClients>,
        certificates: Option<Arc<Certificates>>,
        Resources { memory_meter, default_history_memory, fs }: Resources,
    ) -> Arc<Self> {
        let config = Arc::new(config);
        let cluster = Arc::new(ClusterHandle::new(raft, config.retry_ms_max));
        let clients = Arc::new(Clients::new(&config, cluster.id()));
        let lifetime: Arc<ShutdownSignals> = Arc::default();
        let telemetry = Arc::new(Telemetry::new(Arc::clone(&config)));
        let counted = Arc::clone(&telemetry);
        let count_disconnected = Box::new(move |reason, count| match reason {
            Disconnection::TooSlow => counted.refusals.count(Cause::OutputLimit, count),
            Disconnection::Gap => counted.refusals.count(Cause::MissedMessages, count),
        });
        let pubsub = Arc::new(PubSub::new(
            Arc::clone(&config),
            Arc::clone(&cluster),
            &host,
            Arc::clone(&clients),
            count_disconnected,
        ));
        let sentinel = Arc::new(Sentinel::new(Arc::clone(&cluster), &config.sentinel_names.0));
        let spools = Arc::new(SpoolSpace::new(fs, config.data_dir.clone()));
        let disk = Arc::new(DiskLimit::new(Arc::clone(&config), Arc::clone(&spools)));
        let access = Arc::new(Access::new(Arc::clone(&config), Arc::clone(&cluster)));
        let health_monitor = Arc::new(HealthMonitor::new(
            Arc::clone(&config),
            Arc::clone(&cluster),
            (Arc::clone(&clients), Arc::clone(&access)),
            Arc::clone(&telemetry),
            certificates.clone(),
            ClientHints::new(
                Arc::clone(&cluster),
                Arc::clone(&sentinel),
                Arc::clone(pubsub.subscribers()),
                Arc::clone(&telemetry),
                Arc::clone(shard_clients.counters()),
            ),
            Arc::clone(&disk),
        ));

        let scanner = Arc::new(StatsScanner::new(
            Arc::clone(&cluster),
            Arc::clone(&host),
            config.queues_exclude.0.clone(),
        ));
        let responder = Arc::new(Responder {
            cluster: Arc::clone(&cluster),
            access: Arc::clone(&access),
            clients: Arc::clone(&clients),
            searches: SearchSlots::default(),
            counters: Arc::clone(shard_clients.counters()),
            telemetry: Arc::clone(&telemetry),
            scanner: Arc::clone(&scanner),
        });
        // A simulation must be able to repeat it.
        let seed = Random::new(cluster.raft.now().get()).number() ^ cluster.id().get();
        let shards = Shards::new(shard_clients, host, cluster.watch_topology(), seed);
        let memory = Arc::new(MemoryLimit::new(Arc::clone(&config), memory_meter, default_history_memory));
        let data_path = Arc::new(rivermark_server::node::Node {
            config: Arc::clone(&config),
            cluster: Arc::clone(&cluster),
            shards: Arc::clone(&shards),
            access: Arc::clone(&access),
            clients: Arc::clone(&clients),
            telemetry: Arc::clone(&telemetry),
            lifetime: Arc::clone(&lifetime),
            memory: Arc::clone(&memory),
            disk: Arc::clone(&disk),
            database_limits: Default::default(),
            pubsub: Arc::clone(&pubsub),
            scripts: KnownScripts::new(Arc::clone(&cluster), &shards),
            spools,
            saves: Arc::new(Saves::new(unix_time().0)),
            sentinel,
            health: Arc::clone(&health_monitor) as _,
        });
        Arc::new(Self {
            data_path,
            pubsub,
            shards,
            memory,
            disk,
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
}
