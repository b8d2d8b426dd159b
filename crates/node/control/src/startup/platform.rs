//! A node's environment: a real machine, or a simulated one.
//!
//! Commands get their threads, files, sockets, clocks and measurements of memory only from here. So a simulation runs the same node.

use std::sync::Arc;
use std::time::Duration;

use rivermark_commands::MachineKind;
use rivermark_config::{Config, HISTORY_MEMORY_MIN};
use rivermark_fs::{OsFileSystem, SharedFileSystem};
use rivermark_raft::{Dialer, HistoryOptions, ScrubOptions, TcpDialer};
use rivermark_server::process::clock::SystemClock;
use rivermark_server::process::memory_meter::{KernelMemoryMeter, MemoryMeter};
use rivermark_server::process::reexec::ReexecOnPanic;
use rivermark_server::process::socket::{AnyListener, listen};
use rivermark_server::process::{open_files, usage};
use rivermark_server::security::secret::{ClusterSecret, SecretDialer};
use rivermark_server::security::tls::{Certificates, TlsDialer};
use rivermark_store::Cache;
use rivermark_types::Clock;

const LOG_TARGET: &str = "rivermark_server::startup::platform";
/// Comparing replicas reads whole machines, so it must be rare.
const COMPARE_EVERY: Duration = Duration::from_secs(600);
const CACHE_DIRECTORY: &str = "cache";
const MIB: u64 = 1024 * 1024;

pub struct Listeners {
    /// For clients without TLS.
    pub resp: Option<AnyListener>,
    /// For clients that use TLS.
    pub resp_tls: Option<AnyListener>,
    /// For other nodes.
    pub rpc: AnyListener,
    /// For health, metrics and status.
    pub http: AnyListener,
}

/// The services that a node needs from a real or a simulated machine.
pub struct Platform {
    pub fs: SharedFileSystem,
    pub clock: Arc<dyn Clock>,
    pub memory_meter: Arc<dyn MemoryMeter>,
    /// Connects to other nodes.
    pub dialer: Arc<dyn Dialer>,
    /// The secret that connecting nodes must know. `None` if anyone may connect.
    pub secret: Option<Arc<ClusterSecret>>,
    /// How the log uses threads and files.
    pub log: rivermark_raft_log::Options,
    /// A shard makes a snapshot when its log has grown by this many bytes.
    pub snapshot_log_bytes: u64,
    /// How entries are stored in files. Its memory applies while `history-memory` is 0.
    pub history: HistoryOptions,
    /// The machine of stream shards.
    pub streams: MachineKind,
    /// How the disk is scrubbed. Needs threads.
    pub scrub: ScrubOptions,
    /// The shortest time between two comparisons of replicas by a leader. Zero means never.
    pub compare_every: Duration,
    /// The latest cluster version that the node supports. A simulation lowers it to act as an earlier release.
    pub protocol_version: u32,
    /// Makes starts faster, and keeps charts and events. Needs threads.
    pub cache: Option<Arc<Cache>>,
}

impl Listeners {
    /// Opens the listeners that the configuration asks for.
    ///
    /// # Errors
    /// An address is in use, or does not belong to this machine.
    pub fn open(config: &Config) -> anyhow::Result<Self> {
        Ok(Self {
            resp: config.resp_listen().map(|address| listen(address, "clients")).transpose()?,
            resp_tls: config.resp_tls_listen().map(|address| listen(address, "clients")).transpose()?,
            rpc: listen(config.rpc_address, "other nodes")?,
            http: listen(config.http_address, "HTTP")?,
        })
    }
}

impl Platform {
    /// The machine on which this process runs.
    pub fn for_host(
        config: &Config,
        certificates: Option<&Arc<Certificates>>,
        secret: Option<Arc<ClusterSecret>>,
    ) -> Self {
        Self {
            fs: Arc::new(OsFileSystem),
            clock: Arc::new(SystemClock),
            memory_meter: Arc::new(KernelMemoryMeter),
            dialer: dialer(certificates.filter(|_| config.tls_cluster), secret.as_ref()),
            secret,
            log: log_options(config),
            snapshot_log_bytes: config.snapshot_log_mib * MIB,
            history: history_options(),
            streams: rivermark_stream::STREAMS,
            scrub: ScrubOptions {
                bytes_per_second: config.scrub_mib_per_second.saturating_mul(MIB),
                interval: Duration::from_secs(config.scrub_interval_seconds),
            },
            compare_every: COMPARE_EVERY,
            protocol_version: rivermark_types::versions::PROTOCOL_VERSION,
            cache: open_cache(config),
        }
    }
}

fn history_options() -> HistoryOptions {
    let options = HistoryOptions::default();
    let quarter = usage::real_memory().map(|real| (real.limit_bytes / 4).max(HISTORY_MEMORY_MIN));
    HistoryOptions {
        memory_bytes: quarter.unwrap_or(options.memory_bytes),
        open_files: open_files::history_files(),
        ..options
    }
}

fn log_options(config: &Config) -> rivermark_raft_log::Options {
    let options = rivermark_raft_log::Options::default();
    let spares = config.log_spare_mib.saturating_mul(MIB) / options.segment_bytes;
    rivermark_raft_log::Options {
        spare_segments_max: usize::try_from(spares).unwrap_or(usize::MAX),
        ..options
    }
}

/// Connects to other nodes with these certificates and this secret.
pub fn dialer(
    certificates: Option<&Arc<Certificates>>,
    secret: Option<&Arc<ClusterSecret>>,
) -> Arc<dyn Dialer> {
    let dialer: Arc<dyn Dialer> = match certificates {
        Some(certificates) => Arc::new(TlsDialer::new(Arc::clone(certificates))),
        None => Arc::new(TcpDialer),
    };
    match secret {
        Some(secret) => Arc::new(SecretDialer::new(dialer, Arc::clone(secret))),
        None => dialer,
    }
}

/// A node starts without the cache, only more slowly and without past charts.
fn open_cache(config: &Config) -> Option<Arc<Cache>> {
    // The cache's database panics on some kinds of damage. In that case the cache is deleted.
    let _guard = ReexecOnPanic::begin();
    match Cache::open(&config.data_dir.join(CACHE_DIRECTORY)) {
        Ok(cache) => Some(Arc::new(cache)),
        Err(error) => {
            tracing::warn!(target: LOG_TARGET, %error, "cannot open the startup cache; starting without it");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spare_log_files_stay_within_their_setting() {
        let spares =
            |log_spare_mib| log_options(&Config { log_spare_mib, ..Config::default() }).spare_segments_max;
        assert_eq!([0, 63, 64, Config::default().log_spare_mib].map(spares), [0, 0, 1, 4]);
    }
}
