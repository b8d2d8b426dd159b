//! The follower's connections in the simulation. They also note between which writes each point was taken.

use std::cell::{Cell, RefCell};
use std::ops::RangeInclusive;
use std::rc::Rc;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use rivermark_standby::messages::{Point, open_reply};
use rivermark_standby::{
    self as standby, Copied, Facts, Failure, Follower, Mode, Session, Site, Sites, Start,
};
use rivermark_tests::Reply;
use rivermark_types::UnixMillis;
use tokio::time::sleep;

use super::STANDBY_NODES;
use crate::clients::connect;
use crate::cluster::SECOND_SITE;
use crate::scenario::client::RETRY_PAUSE;
use crate::scenario::ledger::Ledger;

pub(super) struct SimulatedSites<'a> {
    source_nodes: u64,
    ledger: &'a Ledger,
    session: RefCell<Option<Rc<Session>>>,
    /// The time of each point, and how many of the ledger's ordered writes it may have.
    points: RefCell<Vec<(UnixMillis, RangeInclusive<u64>)>>,
    /// At the last point.
    pub has_writes_in_transit: Cell<bool>,
    pub withholds_commits: Cell<bool>,
}

impl<'a> SimulatedSites<'a> {
    pub fn new(source_nodes: u64, ledger: &'a Ledger) -> Self {
        Self {
            source_nodes,
            ledger,
            session: RefCell::default(),
            points: RefCell::default(),
            has_writes_in_transit: Cell::new(false),
            withholds_commits: Cell::new(false),
        }
    }

    /// Wrong clocks can give several points the same time.
    pub fn bounds_at(&self, time: UnixMillis) -> Vec<RangeInclusive<u64>> {
        self.points.borrow().iter().filter(|(at, _)| *at == time).map(|(_, bounds)| bounds.clone()).collect()
    }

    pub fn forget_registration(&self) {
        self.session.take();
    }

    /// Copies a point, in a new session if there is none. No fault of this scenario loses acknowledged writes.
    pub async fn step(&self, follower: &mut Follower) -> Result<Copied, Failure<anyhow::Error>> {
        let known = self.session.borrow().clone();
        let session = match known {
            Some(session) => session,
            None => Rc::new(self.begin_session().await?),
        };
        self.session.replace(Some(Rc::clone(&session)));
        let result = follower.step(self, &session).await;
        assert!(!matches!(result, Err(Failure::Loss(_))), "the source has lost nothing: {result:?}");
        result
    }

    async fn begin_session(&self) -> Result<Session, Failure<anyhow::Error>> {
        let facts = Facts::read(self, None).await?;
        let start = facts.decide(Mode::Follow).expect("the source has lost nothing");
        let session = Session::new(&facts, start, "east:6379".to_owned(), String::new());
        if start == Start::SaveFirst {
            session.report_incomplete(self).await?;
            session.accept_losses(self).await?;
        }
        Ok(session)
    }

    async fn ask(&self, site: Site, words: &[impl AsRef<[u8]>]) -> Result<Reply> {
        let node = match site {
            Site::Source => rand::random_range(1..=self.source_nodes),
            Site::Standby => SECOND_SITE + rand::random_range(1..=STANDBY_NODES),
        };
        let reply = async { connect(node).await?.command(words).await }.await;
        if !reply.as_ref().is_ok_and(|reply| !reply.is_error()) {
            // A request of a killed follower has arrived late. The real follower exits, and is started again.
            if format!("{reply:?}").contains("NOTFOLLOWER") {
                self.forget_registration();
            }
            sleep(RETRY_PAUSE).await;
            bail!("{reply:?}");
        }
        Ok(reply?)
    }
}

impl Sites for SimulatedSites<'_> {
    type Error = anyhow::Error;

    async fn send(&self, site: Site, command: Vec<Bytes>) -> Result<standby::Reply> {
        let subcommand = &command[1];
        ensure!(subcommand != "COMMIT" || !self.withholds_commits.get(), "the follower is killed");
        let acknowledged = self.ledger.acknowledged.get();
        let reply = plain(self.ask(site, &command).await?);
        if subcommand == "POINT"
            && let standby::Reply::String(sealed) = &reply
            && let Ok(point) = open_reply::<Point>(sealed).context("the reply is damaged")?
            && point.id != 0
        {
            self.points.borrow_mut().push((point.time, acknowledged..=self.ledger.acknowledged.get() + 1));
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
