//! The services that the commands of clients use. `rivermark_control` creates them.

mod client_limits;
pub mod database_limits;
pub mod disk_limit;
mod limits;
mod long_waits;
pub mod memory_limit;
mod retained_memory;
pub mod saves;

use std::sync::Arc;

use rivermark_config::Config;
use rivermark_protocol::ReplyError;
use tokio_util::task::TaskTracker;

use self::database_limits::DatabaseLimits;
use self::disk_limit::DiskLimit;
use self::memory_limit::MemoryLimit;
use self::saves::Saves;
use crate::clients::Clients;
use crate::clients::access::{Access, retire_connections_of_deleted_users};
use crate::clients::pubsub::PubSub;
use crate::clients::sentinel::Sentinel;
use crate::clients::spool_space::SpoolSpace;
use crate::cluster::handle::ClusterHandle;
use crate::cluster::health::ClusterHealth;
use crate::cluster::scripts::KnownScripts;
use crate::cluster::shards::Shards;
use crate::cluster::{outbox, settings};
use crate::process::shutdown_signals::ShutdownSignals;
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
    pub database_limits: DatabaseLimits,
    pub spools: Arc<SpoolSpace>,
    pub saves: Arc<Saves>,
    pub sentinel: Arc<Sentinel>,
    pub pubsub: Arc<PubSub>,
    pub scripts: Arc<KnownScripts>,
    pub health: Arc<dyn ClusterHealth>,
}

impl Node {
    /// Starts the loops that run until the node stops.
    pub fn spawn_loops(self: &Arc<Self>, services: &TaskTracker) {
        let Self { cluster, shards, access, clients, memory, health, lifetime, .. } = &**self;
        let stopping = &lifetime.stopping;
        services.spawn(settings::follow(Arc::clone(cluster), Arc::clone(shards), stopping.clone()));
        services.spawn(retire_connections_of_deleted_users(
            Arc::clone(cluster),
            Arc::clone(access),
            Arc::clone(clients),
            Arc::clone(self.pubsub.subscribers()),
            stopping.clone(),
        ));
        services.spawn(outbox::run(
            Arc::clone(cluster),
            Arc::clone(shards),
            disk_limit::disk_room(health),
            stopping.clone(),
        ));
        services.spawn(Arc::clone(memory).run(Arc::clone(cluster), Arc::clone(shards), stopping.clone()));
        services.spawn(client_limits::enforce(Arc::clone(self)));
        services.spawn(limits::run(Arc::clone(self)));
        services.spawn(long_waits::record(Arc::clone(self)));
        services.spawn(Arc::clone(&self.disk).run(
            Arc::clone(cluster),
            Arc::clone(shards),
            Arc::clone(health),
            stopping.clone(),
        ));
        services.spawn(Arc::clone(&self.sentinel).run(stopping.clone()));
        services.spawn(Arc::clone(&self.pubsub).run(stopping.clone()));
    }

    /// # Errors
    /// This node rejects commands that store more, for lack of memory or disk space.
    pub fn check_limits(&self) -> Result<(), ReplyError> {
        self.memory.check(&self.cluster)?;
        if self.disk.is_short() { Err(ReplyError::DiskShort) } else { Ok(()) }
    }
}
