//! The follower's connections in the simulation. They also note between which writes each point was taken.

use std::cell::{Cell, RefCell};
use std::ops::RangeInclusive;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use rivermark_standby::messages::{Point, open_reply};
use rivermark_standby::{CopyState, Registration, Site, Sites};
use rivermark_tests::Reply;
use rivermark_types::UnixMillis;
use tokio::time::sleep;

use super::STANDBY_NODES;
use crate::clients::connect;
use crate::cluster::SECOND_SITE;
use crate::scenario::client::RETRY_PAUSE;
use crate::scenario::ledger::Ledger;
use crate::scenario::standby::{field, integer};

pub(super) struct SimulatedSites<'a> {
    source_nodes: u64,
    ledger: &'a Ledger,
    registration: Cell<Option<Registration>>,
    /// The time of each point, and how many of the ledger's ordered writes it may have.
    points: RefCell<Vec<(UnixMillis, RangeInclusive<u64>)>>,
    /// At the last point.
    pub has_writes_in_transit: Cell<bool>,
    pub withholds_commits: Cell<bool>,
}

impl<'a> SimulatedSites<'a> {
    pub fn new(source_nodes: u64, ledger: &'a Ledger) -> Self {
        let (registration, points, has_writes_in_transit, withholds_commits) = Default::default();
        Self { source_nodes, ledger, registration, points, has_writes_in_transit, withholds_commits }
    }

    /// Wrong clocks can give several points the same time.
    pub fn bounds_at(&self, time: UnixMillis) -> Vec<RangeInclusive<u64>> {
        self.points.borrow().iter().filter(|(at, _)| *at == time).map(|(_, bounds)| bounds.clone()).collect()
    }

    pub fn forget_registration(&self) {
        self.registration.set(None);
    }

    async fn ask(&self, site: Site, words: &[impl AsRef<[u8]>]) -> Result<Reply> {
        let node = match site {
            Site::Source => rand::random_range(1..=self.source_nodes),
            Site::Standby => SECOND_SITE + rand::random_range(1..=STANDBY_NODES),
        };
        let reply = async { connect(node).await?.command(words).await }.await;
        if !reply.as_ref().is_ok_and(|reply| !reply.is_error()) {
            sleep(RETRY_PAUSE).await;
            bail!("{reply:?}");
        }
        Ok(reply?)
    }

    async fn info<const N: usize>(&self, names: [&str; N]) -> Result<[Reply; N]> {
        let info = self.ask(Site::Standby, &["XSTANDBY", "INFO"]).await?;
        Ok(names.map(|name| field(&info, name).expect("the field exists").clone()))
    }
}

impl Sites for SimulatedSites<'_> {
    type Error = anyhow::Error;

    async fn send(&self, site: Site, mut arguments: Vec<Bytes>) -> Result<Bytes> {
        let subcommand = arguments[0].clone();
        ensure!(subcommand != "COMMIT" || !self.withholds_commits.get(), "the follower is killed");
        let acknowledged = self.ledger.acknowledged.get();
        arguments.insert(0, "XSTANDBY".into());
        let Reply::Bulk(reply) = self.ask(site, &arguments).await? else { bail!("the reply is no string") };
        let reply = Bytes::from(reply);
        if subcommand == "POINT"
            && let Ok(point) = open_reply::<Point>(&reply).context("the reply is damaged")?
            && point.id != 0
        {
            self.points.borrow_mut().push((point.time, acknowledged..=self.ledger.acknowledged.get() + 1));
            self.has_writes_in_transit.set(Ledger::is_changed_by(&point.completion));
        }
        Ok(reply)
    }

    async fn register(&self, is_new: bool) -> Result<Registration> {
        if is_new {
            self.forget_registration();
        }
        if let Some(registration) = self.registration.get() {
            return Ok(registration);
        }
        let follower = rand::random_range(1..=i64::MAX as u64);
        let [seen] = self.info(["epoch"]).await?;
        let (id, seen) = (follower.to_string(), integer(&seen).to_string());
        let epoch =
            self.ask(Site::Standby, &["XSTANDBY", "FOLLOW", &id, &seen, "east:6379", "id", "", "v1"]).await?;
        let registration = Registration { follower, epoch: integer(&epoch) as u64 };
        self.registration.set(Some(registration));
        Ok(registration)
    }

    async fn copy_state(&self) -> Result<CopyState> {
        let [point, complete_at] = self.info(["point", "complete-at"]).await?;
        Ok(CopyState { point: integer(&point) as u64, is_complete: !complete_at.is_null() })
    }

    /// No fault of this scenario loses acknowledged writes.
    async fn verify_source(&self, _: &[u8]) -> Result<()> {
        Ok(())
    }
}
