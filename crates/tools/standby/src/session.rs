//! One run of a follower: its right to write to the standby, its check of the source for losses, and its reports.
//!
//! A standby accepts only the writes that carry the id of its latest follower. After an outage, a write of unknown outcome could
//! still arrive behind newer ones, so the follower then takes a new id.
//!
//! The standby stores the source's stamps before any data that was read up to them. Otherwise, the next follower could miss that the
//! source has lost this data, and delete it.

use std::cell::{Cell, RefCell};

use tokio::sync::Mutex;

use crate::losses::{Loss, Position};
use crate::messages::Point;
use crate::role::CopySource;
use crate::sites::{Done, Failure, Site, Sites, ask, is_selected, read_position};
use crate::start::{Facts, Start};

/// Bounds a problem or a warning, which may quote a long key.
const TEXT_CHARS_MAX: usize = 500;

/// The state of one run of a follower. Any call may be repeated after a failure.
pub struct Session {
    databases: Option<Vec<u32>>,
    /// The source's latest position before any loss.
    position: RefCell<Position>,
    loss: Cell<Option<Loss>>,
    /// Counts the requests for a position.
    polls_begun: Cell<u64>,
    /// The number of the last request that was answered.
    last_poll: Mutex<u64>,
    /// The lock keeps reports in order, and their id valid.
    writer: Mutex<Writer>,
    has_written: Cell<bool>,
    /// What keeps the follower from copying. Empty if nothing does.
    pub problem: RefCell<String>,
    /// What needs a person, although the follower goes on.
    pub warning: RefCell<String>,
}

/// The right to write to the standby, from XSTANDBY FOLLOW.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Registration {
    pub follower: u64,
    /// The epoch of the standby's role, as far as this follower knows.
    pub epoch: u64,
}

struct Writer {
    registration: Registration,
    is_confirmed: bool,
    source: CopySource,
    /// The stamps in the last report that the standby has stored.
    stored_stamps: Option<String>,
}

impl Writer {
    /// Takes another id, unless the standby may be about to confirm the current one.
    fn renew(&mut self) {
        if self.is_confirmed {
            self.is_confirmed = false;
            self.registration.follower = random_id();
        }
    }

    async fn confirm<S: Sites>(&mut self, sites: &S) -> Done<S, Registration> {
        if !self.is_confirmed {
            let Registration { follower, epoch } = self.registration;
            let CopySource { address, cluster_id, selection, losses } = self.source.clone();
            let arguments =
                vec![follower.to_string(), epoch.to_string(), address, cluster_id, selection, losses];
            self.registration.epoch = ask(sites, Site::Standby, "FOLLOW", arguments).await?.count()?;
            self.is_confirmed = true;
        }
        Ok(self.registration)
    }
}

/// What a report says about the copy.
#[derive(Clone, Copy)]
enum Completeness {
    Unchanged,
    Incomplete,
}

impl Session {
    /// Begins a session, whose first write or report makes the target a standby. The standby's status shows `address` and `selection`.
    /// Its copy becomes incomplete if the selection differs from that of its last follower.
    pub fn new(facts: &Facts, start: Start, address: String, selection: String) -> Self {
        let losses = match start {
            Start::Continue => facts.position.counters.to_text(),
            Start::SaveFirst => String::new(),
        };
        Self {
            databases: facts.databases.clone(),
            position: RefCell::new(facts.position.clone()),
            loss: Cell::new(None),
            polls_begun: Cell::new(0),
            last_poll: Mutex::new(0),
            writer: Mutex::new(Writer {
                registration: Registration { follower: random_id(), epoch: facts.target.epoch },
                is_confirmed: false,
                source: CopySource {
                    address,
                    cluster_id: facts.source.cluster_id.clone(),
                    selection,
                    losses,
                },
                stored_stamps: None,
            }),
            has_written: Cell::new(false),
            problem: RefCell::default(),
            warning: RefCell::default(),
        }
    }

    /// Returns the source's topology epoch at the last check. It changes with users, default policies, functions and nodes.
    pub fn topology_epoch(&self) -> u64 {
        self.position.borrow().topology_epoch
    }

    /// Returns whether a restore into the source was unfinished at the last check.
    pub(crate) fn has_unfinished_restore(&self) -> bool {
        self.position.borrow().has_unfinished_restore
    }

    /// Checks that the source has lost nothing up to now that the standby may have. Concurrent calls share their requests.
    ///
    /// # Errors
    /// The source has had a loss, or does not answer.
    pub async fn verify_source<S: Sites>(&self, sites: &S) -> Done<S> {
        let begun_before = self.polls_begun.get();
        let mut last_poll = self.last_poll.lock().await;
        if self.loss.get().is_none() && *last_poll <= begun_before {
            self.polls_begun.update(|count| count + 1);
            let earlier = self.position.borrow().clone();
            let position = read_position(sites, &earlier.cursor, self.databases.as_deref()).await?;
            // Old voters that have missed a recovery answer like this. The source itself has lost nothing then.
            if position.cluster_id == earlier.cluster_id
                && position.shard_without(&earlier.counters).is_some()
            {
                return Err(Failure::OutdatedNode);
            }
            match position.loss_since(&earlier) {
                Some(loss) => self.loss.set(Some(loss)),
                None => *self.position.borrow_mut() = position,
            }
            *last_poll = self.polls_begun.get();
        }
        match self.loss.get() {
            Some(loss) => Err(Failure::Loss(loss)),
            None => Ok(()),
        }
    }

    /// Checks that a point which the source has just taken may be copied, and stores the stamps that cover it.
    pub(crate) async fn verify_point<S: Sites>(&self, sites: &S, point: &Point) -> Done<S> {
        self.verify_source(sites).await?;
        if point.cluster_id != self.position.borrow().cluster_id.as_bytes() {
            return Err(Failure::ForeignPoint);
        }
        // Old voters that have missed a recovery may still serve, and each request can go to another node.
        let selects = |database| is_selected(self.databases.as_deref(), database);
        if !point.shards.iter().all(|part| self.position.borrow().has_losses_of(part, selects)) {
            return Err(Failure::OutdatedNode);
        }
        self.id_for_write(sites).await.map(drop)
    }

    /// Returns the id for writing what was read before the last [`Self::verify_source`]. Concurrent calls share a report.
    ///
    /// # Errors
    /// The standby does not answer, or has another follower.
    pub async fn id_for_write<S: Sites>(&self, sites: &S) -> Done<S, u64> {
        self.has_written.set(true);
        let mut writer = self.writer.lock().await;
        if writer.stored_stamps != Some(self.stamps()) {
            self.send_report(sites, &mut writer, Completeness::Unchanged).await?;
        }
        Ok(writer.confirm(sites).await?.follower)
    }

    /// Registers with the standby. With `is_new`, the follower takes another id. The standby then drops what is staged, and refuses what
    /// is still on its way.
    pub(crate) async fn register<S: Sites>(&self, sites: &S, is_new: bool) -> Done<S, Registration> {
        let mut writer = self.writer.lock().await;
        if is_new {
            writer.renew();
        }
        writer.confirm(sites).await
    }

    /// Notes the cause for the next report, and gives up the id if a write may still be on its way.
    pub async fn note_outage(&self, cause: String) {
        self.problem.replace(cause);
        if self.has_written.take() {
            self.writer.lock().await.renew();
        }
    }

    /// Lets followers overwrite the standby, after what only it has was saved. It covers the source's losses before the session.
    ///
    /// # Errors
    /// The source has had another loss since, or the standby does not answer.
    pub async fn accept_losses<S: Sites>(&self, sites: &S) -> Done<S> {
        if let Some(loss) = self.loss.get() {
            return Err(Failure::Loss(loss));
        }
        let counters = self.position.borrow().counters.to_text();
        self.store_losses(sites, counters).await
    }

    /// Keeps later followers from starting, if this session has found a loss.
    ///
    /// # Errors
    /// The standby does not answer, or has another follower.
    pub async fn record_loss<S: Sites>(&self, sites: &S) -> Done<S> {
        if self.loss.get().is_none() {
            return Ok(());
        }
        self.store_losses(sites, String::new()).await
    }

    /// Sets [`CopySource::losses`] at the standby, which takes it only with a new id.
    async fn store_losses<S: Sites>(&self, sites: &S, losses: String) -> Done<S> {
        let mut writer = self.writer.lock().await;
        writer.confirm(sites).await?;
        if writer.source.losses != losses {
            writer.source.losses = losses;
            writer.renew();
            writer.confirm(sites).await?;
        }
        Ok(())
    }

    /// Tells the standby that its follower is running, and its problem and warning.
    ///
    /// # Errors
    /// The standby does not answer, or has another follower.
    pub async fn report<S: Sites>(&self, sites: &S) -> Done<S> {
        self.send_report(sites, &mut *self.writer.lock().await, Completeness::Unchanged).await
    }

    /// Marks the copy as incomplete until its next point, whose edits then take effect at once. It must precede any deletion in a resync.
    ///
    /// # Errors
    /// The standby does not answer, or has another follower.
    pub async fn report_incomplete<S: Sites>(&self, sites: &S) -> Done<S> {
        self.send_report(sites, &mut *self.writer.lock().await, Completeness::Incomplete).await
    }

    async fn send_report<S: Sites>(&self, sites: &S, writer: &mut Writer, copy: Completeness) -> Done<S> {
        let follower = writer.confirm(sites).await?.follower;
        let complete_at = match copy {
            Completeness::Unchanged => "KEEP",
            Completeness::Incomplete => "0",
        };
        let lag_ms = "0";
        let stamps = self.stamps();
        let arguments = vec![
            follower.to_string(),
            complete_at.to_owned(),
            lag_ms.to_owned(),
            shortened(&self.problem),
            stamps.clone(),
            shortened(&self.warning),
        ];
        ask(sites, Site::Standby, "REPORT", arguments).await?;
        writer.stored_stamps = Some(stamps);
        Ok(())
    }

    fn stamps(&self) -> String {
        self.position.borrow().cursor.stamps_as_text()
    }
}

fn shortened(text: &RefCell<String>) -> String {
    text.borrow().chars().take(TEXT_CHARS_MAX).collect()
}

fn random_id() -> u64 {
    rand::random_range(1..=i64::MAX as u64)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::FutureExt;
    use rivermark_commands::point::PreviousState;
    use rivermark_types::{DatabaseIndex, ShardId, UnixMillis};

    use super::*;
    use crate::losses::tests::{ROW, Row, changes};
    use crate::messages::PointShard;
    use crate::reply::Reply;

    /// A source with one shard, and a standby that accepts everything.
    struct FakeSites {
        shard: Cell<Row>,
        /// Each subcommand, with its losses or its stamps.
        received: RefCell<Vec<String>>,
    }

    impl Sites for FakeSites {
        type Error = ();

        async fn send(&self, _: Site, command: Vec<Bytes>) -> Result<Reply, ()> {
            let word = |index: usize| String::from_utf8_lossy(&command[index]);
            let (argument, reply) = match &*word(1) {
                "CHANGES" => (3, changes("a", &[self.shard.get()])),
                "FOLLOW" => (7, Reply::Integer(1)),
                _ => (6, Reply::Null),
            };
            self.received.borrow_mut().push(format!("{} {}", word(1), word(argument)));
            Ok(reply)
        }
    }

    fn begin(start: Start) -> (FakeSites, Session) {
        let position = Position::parse(&changes("a", &[ROW]), |_| true).expect("a valid reply");
        let facts = Facts { position, ..Facts::default() };
        let sites = FakeSites { shard: Cell::new(ROW), received: RefCell::default() };
        (sites, Session::new(&facts, start, String::new(), String::new()))
    }

    fn point(cluster_id: &'static str, row: Row) -> Point {
        let loss = |[database, time]: &[i64; 2]| {
            (DatabaseIndex::new(*database as u8).expect("a database"), UnixMillis::new(*time as u64))
        };
        let part = PointShard {
            shard: ShardId::new(row.shard as u32),
            slots: Vec::new(),
            previous: PreviousState::Missing,
            losses: row.losses.iter().map(loss).collect(),
        };
        Point { cluster_id: cluster_id.into(), shards: vec![part], ..Point::default() }
    }

    fn run<T>(call: impl Future<Output = T>) -> T {
        call.now_or_never().expect("the sites answer at once")
    }

    #[test]
    fn the_standby_stores_the_stamps_of_a_point_before_it_is_copied() {
        let (sites, session) = begin(Start::Continue);
        for (index, expected) in [
            (5, &["CHANGES 5@0-5", "FOLLOW v1 1=7", "REPORT 1 0@0-5"][..]),
            (5, &["CHANGES 5@0-5"]),
            (8, &["CHANGES 5@0-5", "REPORT 1 0@0-8"]),
            (8, &["CHANGES 8@0-8"]),
        ] {
            sites.shard.set(Row { index, ..ROW });
            run(session.verify_point(&sites, &point("a", ROW))).expect("no loss");
            assert_eq!(sites.received.take(), expected);
        }
        assert!(matches!(run(session.verify_point(&sites, &point("b", ROW))), Err(Failure::ForeignPoint)));
    }

    #[test]
    fn a_point_from_the_other_side_of_a_recovery_is_not_copied() {
        let (sites, mut session) = begin(Start::Continue);
        session.databases = Some(vec![0]);
        for losses in [&[][..], &[[0, 6]], &[[0, 8]]] {
            let verified = run(session.verify_point(&sites, &point("a", Row { losses, ..ROW })));
            assert!(matches!(verified, Err(Failure::OutdatedNode)), "{losses:?}: {verified:?}");
        }
        let in_other_database = Row { losses: &[[0, 7], [1, 9]], ..ROW };
        let removed = Row { shard: 2, losses: &[[0, 3]], ..ROW };
        for row in [ROW, in_other_database, removed] {
            run(session.verify_point(&sites, &point("a", row))).expect("it has the same losses");
        }
    }

    #[test]
    fn a_node_that_lacks_an_accepted_loss_is_not_followed_and_does_not_end_the_session() {
        let (sites, session) = begin(Start::Continue);
        for (index, losses) in [(9, &[][..]), (4, &[]), (9, &[[0, 6]])] {
            let outdated = Row { index, losses, ..ROW };
            sites.shard.set(outdated);
            let verified = run(session.verify_point(&sites, &point("a", outdated)));
            assert!(matches!(verified, Err(Failure::OutdatedNode)), "{outdated:?}: {verified:?}");
        }
        sites.shard.set(ROW);
        run(session.verify_point(&sites, &point("a", ROW))).expect("this node is up to date");
    }

    #[test]
    fn a_loss_lasts_for_the_session_and_the_standby_keeps_the_stamps_from_before_it() {
        let (sites, session) = begin(Start::Continue);
        for shard in [Row { index: 9, is_rolled_back: true, ..ROW }, ROW] {
            sites.shard.set(shard);
            let verified = run(session.verify_point(&sites, &point("a", ROW)));
            assert!(matches!(verified, Err(Failure::Loss(Loss::RolledBack { shard: 1 }))), "{verified:?}");
        }
        assert!(matches!(run(session.accept_losses(&sites)), Err(Failure::Loss(_))));
        run(session.record_loss(&sites)).expect("the standby answers");
        run(session.report(&sites)).expect("the standby answers");
        assert_eq!(sites.received.take(), ["CHANGES 5@0-5", "FOLLOW v1 1=7", "FOLLOW ", "REPORT 1 0@0-5"]);
    }

    #[test]
    fn a_resync_keeps_other_followers_out_until_it_accepts_the_losses() {
        let (sites, session) = begin(Start::SaveFirst);
        run(session.report_incomplete(&sites)).expect("the standby answers");
        assert_eq!(sites.received.take(), ["FOLLOW ", "REPORT 1 0@0-5"]);
        run(session.accept_losses(&sites)).expect("the standby answers");
        run(session.record_loss(&sites)).expect("there is nothing to record");
        assert_eq!(sites.received.take(), ["FOLLOW v1 1=7"]);
    }
}
