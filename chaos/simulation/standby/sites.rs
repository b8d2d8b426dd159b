//! The follower's connections in the simulation. They also note between which writes each point was taken.

use std::cell::{Cell, RefCell};
use std::ops::RangeInclusive;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use rand::seq::IndexedRandom;
use rivermark_standby::messages::{Point, open_reply};
use rivermark_standby::{self as standby, Site, Sites};
use rivermark_tests::Reply;
use rivermark_types::UnixMillis;
use rivermark_workload::Connection;
use tokio::time::sleep;

use super::STANDBY_NODES;
use crate::calls::RETRY_PAUSE;
use crate::clients::connect;
use crate::cluster::{Machine, SECOND_SITE, latest_topology};
use crate::ledger::Ledger;

pub(super) struct SimulatedSites<'a> {
    source: &'a [Arc<Machine>],
    ledger: &'a Ledger,
    /// Each connection with its node.
    idle: RefCell<Vec<(u64, Connection)>>,
    /// The time of each point, and how many of the ledger's ordered writes it may have.
    points: RefCell<Vec<(UnixMillis, RangeInclusive<u64>)>>,
    /// At the last point.
    pub has_writes_in_transit: Cell<bool>,
    pub withholds_commits: Cell<bool>,
    /// Whether the running follower has copied a point since the source was recovered.
    pub knows_recovery: Cell<bool>,
}

impl<'a> SimulatedSites<'a> {
    pub fn new(source: &'a [Arc<Machine>], ledger: &'a Ledger) -> Self {
        Self {
            source,
            ledger,
            idle: RefCell::default(),
            points: RefCell::default(),
            has_writes_in_transit: Cell::new(false),
            withholds_commits: Cell::new(false),
            knows_recovery: Cell::new(false),
        }
    }

    /// Returns the bounds of each point that has this time. Wrong clocks can give several points the same one.
    pub fn bounds_at(&self, time: UnixMillis) -> Vec<RangeInclusive<u64>> {
        self.points.borrow().iter().filter(|(at, _)| *at == time).map(|(_, bounds)| bounds.clone()).collect()
    }

    pub fn disconnect(&self) {
        self.idle.take();
    }

    /// Returns the nodes to which a subcommand may go.
    ///
    /// Until the follower knows of a recovery, its check for losses avoids the old voters that have missed it. It could not tell that they
    /// are outdated, and a resync would accept their state. Points may come from any node.
    fn nodes(&self, site: Site, subcommand: &[u8]) -> Vec<u64> {
        if site == Site::Standby {
            return Vec::from_iter(SECOND_SITE + 1..=SECOND_SITE + STANDBY_NODES);
        }
        let latest = latest_topology(self.source);
        let is_informed = |machine: &Machine| machine.topology().recoveries().eq(latest.recoveries());
        let allows_any = subcommand != b"CHANGES" || self.knows_recovery.get();
        let allowed = self.source.iter().filter(|machine| allows_any || is_informed(machine));
        allowed.map(|machine| machine.id).collect()
    }

    /// Sends a command on an idle connection, or on a new one to a random node.
    async fn ask(&self, site: Site, words: &[Bytes]) -> Result<Reply> {
        let nodes = self.nodes(site, &words[1]);
        let drawn = *nodes.choose(&mut rand::rng()).expect("some node has the latest topology");
        let idle = self.idle.borrow_mut().extract_if(.., |(node, _)| nodes.contains(node)).next();
        let (node, mut connection) = match idle {
            Some(idle) => idle,
            None => (drawn, connect(drawn).await?),
        };
        let reply = connection.command(words).await?;
        if let Reply::Error(error) = reply {
            bail!("{error}");
        }
        if !rand::random_ratio(1, 8) {
            self.idle.borrow_mut().push((node, connection));
        }
        Ok(reply)
    }
}

impl Sites for SimulatedSites<'_> {
    type Error = anyhow::Error;

    async fn send(&self, site: Site, command: Vec<Bytes>) -> Result<standby::Reply> {
        let subcommand = &command[1];
        ensure!(subcommand != "COMMIT" || !self.withholds_commits.get(), "the follower is killed");
        let acknowledged = self.ledger.acknowledged.get();
        let reply = self.ask(site, &command).await;
        if reply.is_err() {
            self.disconnect();
            sleep(RETRY_PAUSE).await;
        }
        let reply = plain(reply?);
        if subcommand == "POINT"
            && let standby::Reply::String(sealed) = &reply
            && let Ok(point) = open_reply::<Point>(sealed).context("the reply is damaged")?
            && point.id != 0
        {
            self.points.borrow_mut().push((point.time, self.ledger.bounds_since(acknowledged)));
            self.has_writes_in_transit.set(Ledger::is_changed_by(&point.completion));
        }
        Ok(reply)
    }
}

fn plain(reply: Reply) -> standby::Reply {
    match reply {
        Reply::Integer(number) => standby::Reply::Integer(number),
        Reply::Bulk(bytes) => standby::Reply::String(bytes.into()),
        Reply::Array(items) => standby::Reply::List(items.into_iter().map(plain).collect()),
        other => other.text().map_or(standby::Reply::Null, |text| standby::Reply::String(text.into())),
    }
}
