//! A running server or cluster as the source. Tracks its nodes, and checks them for data loss with a [`LossDetector`].

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use redis::cmd;
use rivermark_standby::Cursor;
use rivermark_types::limits::DATABASES;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::changes::{ChangeTracker, Changes};
use super::loss_detector::{Epoch, INFO_SECTIONS, Identity, LossDetector};
use super::{cluster, replica};
use crate::databases::Databases;
use crate::endpoint::{Address, Endpoint};
use crate::fault::{Fault, Result, if_supported};
use crate::model::Key;
use crate::paging::Pager;
use crate::progress::note;
use crate::server::{NodeDatabase, Server};

/// How many databases are probed if the server does not allow INFO, which would list those that have keys.
const PROBED_DATABASES_MAX: u32 = 256;
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Live {
    pub server: Server,
    pub pager: Pager,
    /// The databases that are scanned even if INFO lists no keys in them.
    pub known_databases: BTreeSet<u32>,
    detector: RefCell<LossDetector>,
    /// Only for Rivermark 0.5 and later. No node is watched then.
    tracker: Option<RefCell<ChangeTracker>>,
    databases: Databases,
    is_cluster: Cell<bool>,
    /// The server's reply count when the epoch was last verified.
    verified: Mutex<u64>,
    had_outage: Cell<bool>,
    /// Every replica that the source has had during this run.
    replicas: RefCell<BTreeSet<Address>>,
}

impl Live {
    pub async fn open(endpoint: Endpoint, databases: &Databases) -> anyhow::Result<Self> {
        let mut server = Server::new(endpoint, Databases::default());
        server.open().await?;
        if !server.has_info() {
            note(
                "The source does not allow INFO, so streams deleted there are kept at the target, and a failover may go \
                 unnoticed. Grant the user +info.",
            );
        }
        let known_databases = match databases.chosen() {
            Some(chosen) => chosen,
            None => probe_databases(&server).await?,
        };
        let mut live = Self {
            tracker: None,
            databases: databases.clone(),
            pager: Pager::new(&server),
            server,
            known_databases,
            detector: RefCell::default(),
            is_cluster: Cell::new(false),
            verified: Mutex::new(0),
            had_outage: Cell::new(false),
            replicas: RefCell::default(),
        };
        if live.server.is_rivermark() {
            live.open_cluster().await?;
        }
        Ok(live)
    }

    async fn open_cluster(&mut self) -> Result<()> {
        if self.server.knows_standbys()
            && let Some(reply) = if_supported(self.server.send(&Changes::request(&Cursor::default())).await)?
        {
            let changes = Changes::parse(reply, &self.databases)?;
            self.server.learn_nodes(&changes.position.cluster_id).await?;
            self.tracker = Some(RefCell::new(ChangeTracker::new(changes)));
        } else {
            self.check_peers(
                self.server.slot_ranges().await?.into_iter().flat_map(|range| range.nodes).collect(),
            )
            .await;
        }
        Ok(())
    }

    /// Looks for flushes, which any node of Rivermark can run. Nodes that do not answer at the start are not asked again.
    async fn check_peers(&self, nodes: BTreeSet<Address>) {
        let check = async |node: Address| match timeout(
            PEER_TIMEOUT,
            self.server.info(&(node.clone(), 0), &["commandstats"]),
        )
        .await
        {
            Ok(Ok(info)) => self.detector.borrow_mut().observe_flushes(node, Identity::of(&info)),
            Ok(Err(_)) | Err(_) => self.server.disconnect_from(&node),
        };
        join_all(nodes.into_iter().map(check)).await;
    }

    /// Returns the source's topology epoch at the last poll, or `None` if the source does not list its changes.
    pub fn topology_epoch(&self) -> Option<u64> {
        Some(self.tracker.as_ref()?.borrow().latest.position.topology_epoch)
    }

    /// Returns the values behind which dead letters waited at the last poll.
    pub fn blocking_values(&self) -> BTreeSet<Key> {
        self.tracker
            .as_ref()
            .map(|tracker| tracker.borrow().latest.blocking_values.clone())
            .unwrap_or_default()
    }

    /// Returns the keys that have changed between the last call and the last poll, or `None` if any key may have.
    pub fn take_changes(&self) -> Option<BTreeSet<Key>> {
        self.tracker.as_ref()?.borrow_mut().take()
    }

    /// Asks the source for its changes, if it lists them.
    pub async fn poll(&self) -> Result<()> {
        self.poll_locked(&mut *self.verified.lock().await).await
    }

    async fn poll_locked(&self, verified: &mut u64) -> Result<()> {
        let Some(tracker) = &self.tracker else { return Ok(()) };
        let reply_count = self.server.reply_count();
        let request = Changes::request(&tracker.borrow().latest.position.cursor);
        let changes = Changes::parse(self.server.send(&request).await?, &self.databases)?;
        if let Some(loss) = tracker.borrow_mut().advance(changes) {
            self.detector.borrow_mut().start_generation(loss.to_string());
        }
        *verified = reply_count;
        Ok(())
    }

    pub fn epoch(&self) -> Epoch {
        let epoch = self.detector.borrow().epoch;
        if self.tracker.is_some() {
            return epoch;
        }
        Epoch { key_losses: epoch.key_losses + self.server.relocations(), ..epoch }
    }

    pub fn last_event(&self) -> String {
        self.detector.borrow().cause.clone()
    }

    /// Reconnects after an outage, in which the node that the user gave may have died.
    pub async fn reconnect(&self) {
        if self.tracker.is_some() {
            return self.server.fail_over().await;
        }
        let detector = self.detector.borrow();
        let seed = self.server.seed();
        let next = match self.is_cluster.get() {
            true if seed == *self.server.address() => detector.primaries.iter().find(|node| **node != seed),
            true => detector
                .primaries
                .range((Excluded(&seed), Unbounded))
                .find(|node| *node != self.server.address()),
            false => None,
        };
        self.server.reconnect(next.unwrap_or(self.server.address()).clone());
        self.had_outage.set(true);
    }

    /// Updates the epoch to cover all replies so far. Concurrent calls share their requests.
    pub async fn verify(&self) -> Result<()> {
        let due = self.server.reply_count();
        let mut verified = self.verified.lock().await;
        if self.tracker.is_some() {
            return if *verified < due { Box::pin(self.poll_locked(&mut verified)).await } else { Ok(()) };
        }
        if self.had_outage.get() {
            Box::pin(self.refresh_nodes()).await?;
        }
        if !self.server.has_info() {
            // Nothing rules out an eviction or a flush.
            self.detector.borrow_mut().epoch.key_losses += 1;
        } else if *verified < due {
            let reply_count = self.server.reply_count();
            let node_dbs = self.server.node_dbs_read(*verified);
            for (node, identity) in
                try_join_all(node_dbs.into_iter().map(|node_db| self.identify(node_db))).await?
            {
                self.detector.borrow_mut().observe(node, identity);
            }
            let peers = self.detector.borrow().peers.keys().cloned().collect();
            Box::pin(self.check_peers(peers)).await;
            *verified = reply_count;
        }
        Ok(())
    }

    /// Finds the nodes that can have keys, and checks them for data loss.
    async fn refresh_nodes(&self) -> Result<BTreeSet<Address>> {
        // Any node of Rivermark serves all keys.
        let mut primaries = if self.server.is_rivermark() {
            BTreeSet::new()
        } else {
            cluster::primaries(&self.server).await?
        };
        self.is_cluster.set(!primaries.is_empty());
        if primaries.is_empty() {
            primaries.insert(self.server.address().clone());
        }
        let identities = try_join_all(primaries.iter().map(|node| self.identify((node.clone(), 0)))).await?;
        let mut detector = self.detector.borrow_mut();
        detector.observe_primaries(identities.into_iter().collect());
        if self.had_outage.take() && !self.server.has_info() {
            detector.start_generation(format!("{} may have restarted", self.server.address()));
        }
        Ok(primaries)
    }

    async fn identify(&self, node_db: NodeDatabase) -> Result<(Address, Identity)> {
        if !self.server.has_info() {
            return Ok((node_db.0, Identity::default()));
        }
        let info = self.server.info(&node_db, &INFO_SECTIONS).await?;
        replica::ensure_linked(&self.server, &node_db.0, &info)?;
        self.replicas.borrow_mut().extend(replica::linked_replicas(&info));
        Ok((node_db.0, Identity::of(&info)))
    }

    /// The databases of all nodes that can have keys. Those that are not selected are listed only if they have keys.
    pub async fn node_dbs(&self) -> Result<Vec<NodeDatabase>> {
        let list_databases = async |node: Address| {
            let mut used = BTreeSet::new();
            if self.server.has_info() {
                let names = self.server.info(&(node.clone(), 0), &["keyspace"]).await?.into_keys();
                used.extend(names.filter_map(|name| name.strip_prefix("db")?.parse::<u32>().ok()));
            }
            let all = used.union(&self.known_databases);
            Ok::<_, Fault>(all.map(|database| (node.clone(), *database)).collect::<Vec<_>>())
        };
        let primaries = if self.tracker.is_some() {
            BTreeSet::from([self.server.seed()])
        } else {
            // Overlapping refreshes could record their replies out of order.
            let _verified = self.verified.lock().await;
            self.refresh_nodes().await?
        };
        Ok(try_join_all(primaries.into_iter().map(list_databases)).await?.concat())
    }

    /// Returns once the source has all writes that were acknowledged before the call.
    pub async fn catch_up(&self, max_wait: Duration) -> Result<()> {
        if self.tracker.is_some() {
            return self.poll().await;
        }
        if self.server.has_info() {
            // After a failover, a proxy or a DNS name routes only new connections to the new primary.
            self.verify().await?;
            self.server.reconnect(self.server.seed());
        }
        match (self.is_cluster.get(), self.server.has_info()) {
            (true, _) => Ok(()),
            (false, true) => {
                let replicas = self.replicas.borrow().clone();
                replica::ensure_not_superseded(&self.server, &replicas).await?;
                replica::catch_up(&self.server, max_wait).await
            }
            (false, false) if self.server.hello("role").await? != "replica" => Ok(()),
            (false, false) => Err(Fault::Refused(format!(
                "{} is a replica, and only INFO can show that it is up to date. Grant the user +info, or import from \
                 its primary",
                self.server.describe(self.server.address())
            ))),
        }
    }
}

/// Finds the databases that SELECT accepts. Clusters and many hosted services have only database 0.
async fn probe_databases(server: &Server) -> Result<BTreeSet<u32>> {
    let mut known_databases = BTreeSet::from([0]);
    for database in 1..if server.has_info() { DATABASES.into() } else { PROBED_DATABASES_MAX } {
        match server.send(cmd("SELECT").arg(database)).await {
            Ok(_) => known_databases.insert(database),
            Err(Fault::Refused(_)) => break,
            Err(Fault::Forbidden(_)) => {
                note("Only database 0 is read, because the source user has no permission to run SELECT.");
                break;
            }
            Err(fault) => return Err(fault),
        };
    }
    // The connection is in the wrong database.
    server.reconnect(server.address().clone());
    Ok(known_databases)
}
