//! A running server or cluster as the source. Keeps track of its nodes and of their [history](super::loss_detector).

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use futures_util::future::try_join_all;
use redis::cmd;
use rivermark_types::limits::DATABASES;
use tokio::sync::Mutex;

use super::loss_detector::{Epoch, History, INFO_SECTIONS, Identity};
use super::{cluster, replica};
use crate::databases::Databases;
use crate::endpoint::{Address, Endpoint};
use crate::fault::{Fault, Result};
use crate::paging::Pager;
use crate::progress::note;
use crate::server::{Place, Server};

/// How many databases are tried if the server withholds INFO, which would list those that have keys.
const PROBED_DATABASES_MAX: u32 = 256;

pub(crate) struct Live {
    pub server: Server,
    pub pager: Pager,
    /// The databases that are scanned even if INFO lists no keys in them.
    pub offered: BTreeSet<u32>,
    history: RefCell<History>,
    is_cluster: Cell<bool>,
    /// The history was verified after this many of the server's answers.
    verified: Mutex<u64>,
    had_outage: Cell<bool>,
    /// All that the source has had during this run.
    replicas: RefCell<BTreeSet<Address>>,
}

impl Live {
    pub async fn open(endpoint: Endpoint, databases: &Databases) -> anyhow::Result<Self> {
        let mut server = Server::new(endpoint, Databases::default());
        server.open().await?;
        if !server.has_info() {
            note(
                "The source withholds INFO, so streams that it deletes are kept, and a failover may go unnoticed. Grant +info.",
            );
        }
        let offered = match databases.chosen() {
            Some(chosen) => chosen,
            None => offered_databases(&server).await?,
        };
        Ok(Self {
            pager: Pager::new(&server),
            server,
            offered,
            history: RefCell::default(),
            is_cluster: Cell::new(false),
            verified: Mutex::new(0),
            had_outage: Cell::new(false),
            replicas: RefCell::default(),
        })
    }

    pub fn epoch(&self) -> Epoch {
        let epoch = self.history.borrow().epoch;
        Epoch { displacements: epoch.displacements + self.server.relocations(), ..epoch }
    }

    pub fn last_event(&self) -> String {
        self.history.borrow().cause.clone()
    }

    /// After an outage, in which the node that the user named may have died.
    pub fn reconnect(&self) {
        let (history, seed) = (self.history.borrow(), self.server.seed());
        let next = match self.is_cluster.get() {
            true if seed == *self.server.address() => history.leaders.iter().find(|node| **node != seed),
            true => history
                .leaders
                .range((Excluded(&seed), Unbounded))
                .find(|node| *node != self.server.address()),
            false => None,
        };
        self.server.reconnect(next.unwrap_or(self.server.address()).clone());
        self.had_outage.set(true);
    }

    /// Brings the epoch up to date with all answers so far. Concurrent calls share their requests.
    pub async fn verify(&self) -> Result<()> {
        let due = self.server.answers();
        let mut verified = self.verified.lock().await;
        if self.had_outage.get() {
            Box::pin(self.survey()).await?;
        }
        if !self.server.has_info() {
            // Nothing rules out an eviction or a flush.
            self.history.borrow_mut().epoch.displacements += 1;
        } else if *verified < due {
            let (answers, places) = (self.server.answers(), self.server.places_read(*verified));
            for (node, identity) in try_join_all(places.into_iter().map(|place| self.identify(place))).await?
            {
                self.history.borrow_mut().observe(node, identity);
            }
            *verified = answers;
        }
        Ok(())
    }

    /// Finds the nodes that can have keys, and verifies their history.
    async fn survey(&self) -> Result<BTreeSet<Address>> {
        // Any node of Rivermark serves all keys.
        let mut leaders =
            if self.server.is_rivermark() { BTreeSet::new() } else { cluster::leaders(&self.server).await? };
        self.is_cluster.set(!leaders.is_empty());
        if leaders.is_empty() {
            leaders.insert(self.server.address().clone());
        }
        let identities = try_join_all(leaders.iter().map(|node| self.identify((node.clone(), 0)))).await?;
        let mut history = self.history.borrow_mut();
        history.survey(identities.into_iter().collect());
        if self.had_outage.take() && !self.server.has_info() {
            history.begin(format!("{} may have restarted", self.server.address()));
        }
        Ok(leaders)
    }

    async fn identify(&self, place: Place) -> Result<(Address, Identity)> {
        if !self.server.has_info() {
            return Ok((place.0, Identity::default()));
        }
        let info = self.server.info(&place, &INFO_SECTIONS).await?;
        replica::ensure_linked(&self.server, &place.0, &info)?;
        self.replicas.borrow_mut().extend(replica::linked_replicas(&info));
        Ok((place.0, Identity::of(&info)))
    }

    /// The databases of all nodes that can have keys. Those that are not selected are listed only if they have keys.
    pub async fn places(&self) -> Result<Vec<Place>> {
        let of_node = async |node: Address| {
            let mut used = BTreeSet::new();
            if self.server.has_info() {
                let names = self.server.info(&(node.clone(), 0), &["keyspace"]).await?.into_keys();
                used.extend(names.filter_map(|name| name.strip_prefix("db")?.parse::<u32>().ok()));
            }
            let all = used.union(&self.offered);
            Ok::<_, Fault>(all.map(|database| (node.clone(), *database)).collect::<Vec<_>>())
        };
        let leaders = {
            // Surveys that overlap could take in their answers out of order.
            let _verified = self.verified.lock().await;
            self.survey().await?
        };
        Ok(try_join_all(leaders.into_iter().map(of_node)).await?.concat())
    }

    /// Returns once the source has all writes that were acknowledged before the call.
    pub async fn catch_up(&self, patience: Duration) -> Result<()> {
        if self.server.has_info() {
            // After a failover, a proxy or a DNS name leads only new connections to the new primary.
            self.verify().await?;
            self.server.reconnect(self.server.seed());
        }
        match (self.is_cluster.get(), self.server.has_info()) {
            (true, _) => Ok(()),
            (false, true) => {
                let replicas = self.replicas.borrow().clone();
                replica::ensure_not_superseded(&self.server, &replicas).await?;
                replica::catch_up(&self.server, patience).await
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

/// Clusters and many hosts have only database 0.
async fn offered_databases(server: &Server) -> Result<BTreeSet<u32>> {
    let mut offered = BTreeSet::from([0]);
    for database in 1..if server.has_info() { DATABASES.into() } else { PROBED_DATABASES_MAX } {
        match server.ask(cmd("SELECT").arg(database)).await {
            Ok(_) => offered.insert(database),
            Err(Fault::Refused(_)) => break,
            Err(Fault::Forbidden(_)) => {
                note("Only database 0 is read, because the user may not run SELECT at the source.");
                break;
            }
            Err(fault) => return Err(fault),
        };
    }
    // The connection is in the wrong database.
    server.reconnect(server.address().clone());
    Ok(offered)
}
