//! This node's copy of the scripts that its clients use. The metadata shard has the cache of the cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use rivermark_cluster::scripts::{CachedScript, ScriptCache};
use rivermark_cluster::{Command, Outcome};
use rivermark_commands::script::Script;
use rivermark_protocol::ReplyError;

use super::handle::ClusterHandle;
use super::reply::invalid_script;
use super::shards::Shards;

const HASH_DIGITS: usize = 40;

pub struct KnownScripts {
    cluster: Arc<ClusterHandle>,
    local: Mutex<Local>,
    limits_revision: AtomicU64,
    /// New code is checked one piece at a time, which bounds the memory and the threads for it.
    pub compiling: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct Local {
    cache: ScriptCache,
    /// How many flushes the cluster had seen when the cache was last empty.
    flushes: u64,
}

impl KnownScripts {
    pub fn new(cluster: Arc<ClusterHandle>, shards: &Shards) -> Arc<Self> {
        let known = Arc::new(Self {
            cluster,
            local: Mutex::default(),
            limits_revision: AtomicU64::new(0),
            compiling: Arc::default(),
        });
        let (finder, runner) = (Arc::clone(&known), Arc::clone(&shards.host.scripts));
        // The runner also has what was flushed or replaced after a call was made.
        shards.clients.find_sources_with(Box::new(move |hash| {
            runner.sources.get(hash).or_else(|| finder.source(hash))
        }));
        known
    }

    fn source(&self, hash: &[u8]) -> Option<Bytes> {
        let topology = self.cluster.topology();
        let library = topology.libraries().iter().find(|library| library.code.hash == hash);
        library.map(|library| library.code.clone()).or_else(|| self.get(hash)).map(|script| script.source)
    }

    /// See [`rivermark_commands::script::Extension::revision`].
    pub fn limits_revision(&self) -> u64 {
        self.limits_revision.load(Ordering::Relaxed)
    }

    /// Gives the scripts that have failed with extended limits another chance. The time differs from what other nodes have sent.
    pub fn note_changed_limit(&self) {
        self.limits_revision
            .store(self.cluster.raft.now().get().max(self.limits_revision() + 1), Ordering::Relaxed);
    }

    /// Asks no other node, so it may miss a script that the cluster has.
    pub fn get(&self, hash: &[u8]) -> Option<Script> {
        let flushes = self.flushes();
        let own = self.with_cache(flushes, |cache| {
            cache.touch(hash);
            cache.get(hash)
        });
        if let Some(cached) = own.flatten() {
            return Some(cached.script);
        }
        let in_replica = self.cluster.raft.with_metadata(|machine| {
            if machine.topology().script_flushes() >= flushes { machine.scripts().get(hash) } else { None }
        });
        Some(self.remember(flushes, in_replica??))
    }

    /// # Errors
    /// This node lacks the script, and the metadata shard has no leader.
    pub async fn find(&self, hash: &Bytes) -> Result<Option<Script>, ReplyError> {
        let known = self.get(hash);
        if known.is_some() || hash.len() != HASH_DIGITS {
            return Ok(known);
        }
        let flushes = self.flushes();
        let outcome = self.cluster.raft.propose_metadata(Command::FindScript(hash.clone())).await;
        match outcome.map_err(|_| ReplyError::ClusterDown)? {
            Outcome::Found { script, .. } => Ok(Some(self.remember(flushes, script))),
            _ => Ok(None),
        }
    }

    /// Makes a script known to all nodes.
    ///
    /// # Errors
    /// The cache is full, or the metadata shard has no leader.
    pub async fn store(&self, script: &Script, is_loaded: bool) -> Result<(), ReplyError> {
        let script = Script { hash: script.hash.clone(), source: Bytes::copy_from_slice(&script.source) };
        let cached = CachedScript { script, is_loaded };
        let flushes = self.flushes();
        self.cluster.change(Command::CacheScript(cached.clone())).await?.map_err(invalid_script)?;
        self.remember(flushes, cached);
        Ok(())
    }

    /// The number of scripts that this node has, and their size.
    pub fn usage(&self) -> (usize, usize) {
        self.with_cache(self.flushes(), |cache| (cache.count(), cache.bytes())).unwrap_or_default()
    }

    /// `flushes` is from before the script was found in the cluster's cache.
    fn remember(&self, flushes: u64, cached: CachedScript) -> Script {
        let bytes_max = self.cluster.topology().settings().script_cache_bytes();
        self.with_cache(flushes, |cache| cache.insert(cached.clone(), bytes_max));
        cached.script
    }

    /// `None` if there has been a later flush.
    fn with_cache<T>(&self, flushes: u64, act: impl FnOnce(&mut ScriptCache) -> T) -> Option<T> {
        let mut local = self.local.lock();
        if local.flushes < flushes {
            *local = Local { cache: ScriptCache::default(), flushes };
        }
        if local.flushes == flushes { Some(act(&mut local.cache)) } else { None }
    }

    fn flushes(&self) -> u64 {
        self.cluster.topology().script_flushes()
    }
}
