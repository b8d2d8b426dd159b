//! The right to write to a standby, and the reports that tell it how old its copy is.
//!
//! A standby accepts only the writes that carry the id of its latest follower. After an outage, a write of unknown outcome could
//! still arrive behind newer ones, so the follower then takes a new id.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use redis::cmd;
use tokio::sync::Mutex;

use crate::fault::{Fault, Result};
use crate::model::{Info, count, text};
use crate::server::Server;
use crate::source::changes::{Cursor, Stamps};

/// A problem may quote a long key.
const PROBLEM_CHARS_MAX: usize = 500;

/// The reply to XSTANDBY INFO.
#[derive(Clone, Debug, Default)]
pub(crate) struct RoleInfo {
    pub role: Role,
    pub epoch: u64,
    pub cluster_id: String,
    pub source: CopySource,
    pub complete_at: Option<u64>,
    pub age_ms: Option<u64>,
    pub promoted_at: Option<u64>,
    pub cursor: Cursor,
    /// 0 unless the copy is a point of the source.
    pub point: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Role {
    #[default]
    Primary,
    Standby,
    Promoting,
}

/// What a standby remembers for its next follower.
#[derive(Clone, Debug, Default)]
pub(crate) struct CopySource {
    pub address: String,
    pub cluster_id: String,
    pub selection: String,
    /// The source's losses that the copy reflects. Empty if the standby may have data that is nowhere else.
    pub losses: String,
}

impl RoleInfo {
    pub async fn read(server: &Server) -> Result<Self> {
        let mut info = Info::parse(server.send(cmd("XSTANDBY").arg("INFO")).await?)?;
        Ok(Self {
            role: match info.required("role", text)?.as_str() {
                "primary" => Role::Primary,
                "standby" => Role::Standby,
                _ => Role::Promoting,
            },
            epoch: info.required("epoch", count)?,
            cluster_id: info.required("cluster-id", text)?,
            source: CopySource {
                address: info.required("source", text)?,
                cluster_id: info.required("source-id", text)?,
                selection: info.required("selection", text)?,
                losses: info.required("losses", text)?,
            },
            complete_at: info.optional("complete-at", count)?,
            age_ms: info.optional("age", count)?,
            promoted_at: info.optional("promoted-at", count)?,
            cursor: Cursor::parse(&info.required("cursor", text)?).ok_or(Fault::Malformed("a cursor"))?,
            point: info.optional("point", count)?.unwrap_or(0),
        })
    }
}

pub(crate) struct Follower {
    registration: Mutex<Registration>,
    has_written: Cell<bool>,
    /// Unset while points are copied, because the standby then knows itself how complete it is.
    pub reports_completeness: Cell<bool>,
    /// The time of the source up to which the copy is complete, and when that was.
    pub complete_at: Cell<Option<(u64, Instant)>>,
    /// Set by [`Self::report_incomplete`]: earlier passes no longer prove anything.
    pub has_discarded: Cell<bool>,
    /// What keeps the follower from copying. Empty if nothing does.
    pub problem: RefCell<String>,
    /// What needs a person, although the follower goes on.
    pub warning: RefCell<String>,
    /// They let the next follower ask whether the source still has all that this one has seen.
    stamps: RefCell<Stamps>,
    /// How often the stamps have changed.
    stamps_version: Cell<u64>,
}

struct Registration {
    id: u64,
    is_confirmed: bool,
    /// The epoch of the standby's role, as far as this follower knows.
    epoch: u64,
    source: CopySource,
    /// The [`Follower::stamps_version`] that the standby has stored.
    reported_version: u64,
}

impl Registration {
    /// Does nothing while the standby may be about to confirm the current id.
    fn renew(&mut self) {
        if std::mem::take(&mut self.is_confirmed) {
            self.id = random_id();
        }
    }

    async fn confirm(&mut self, target: &Server) -> Result<u64> {
        if !self.is_confirmed {
            let CopySource { address, cluster_id, selection, losses } = &self.source;
            let mut follow = cmd("XSTANDBY");
            follow
                .arg("FOLLOW")
                .arg(self.id)
                .arg(self.epoch)
                .arg(address)
                .arg(cluster_id)
                .arg(selection)
                .arg(losses);
            self.epoch = count(Box::pin(target.send(&follow)).await?)?;
            self.is_confirmed = true;
        }
        Ok(self.id)
    }
}

impl Follower {
    /// The first write or report makes the target a standby.
    pub fn new(target: &RoleInfo, source: CopySource, stamps: Stamps) -> Self {
        let continues = target.role == Role::Standby && target.source.selection == source.selection;
        let since = target.age_ms.and_then(|ms| Instant::now().checked_sub(Duration::from_millis(ms)));
        Self {
            registration: Mutex::new(Registration {
                id: random_id(),
                is_confirmed: false,
                epoch: target.epoch,
                reported_version: 0,
                source,
            }),
            has_written: Cell::new(false),
            complete_at: Cell::new(target.complete_at.zip(since).filter(|_| continues)),
            has_discarded: Cell::new(false),
            problem: RefCell::default(),
            warning: RefCell::default(),
            reports_completeness: Cell::new(true),
            stamps: RefCell::new(stamps),
            stamps_version: Cell::new(1),
        }
    }

    /// The source must not have had a loss up to these stamps.
    pub fn note_seen(&self, stamps: Stamps) {
        if self.stamps.replace(Stamps::clone(&stamps)) != stamps {
            self.stamps_version.update(|version| version + 1);
        }
    }

    /// The standby stores the source's stamps before the data that was read up to them. Otherwise, the next follower could miss
    /// that the source has lost this data, and delete it. Concurrent writes share a report.
    pub async fn id_for_write(&self, target: &Server, stamps: Stamps) -> Result<u64> {
        self.has_written.set(true);
        self.note_seen(stamps);
        let needed = self.stamps_version.get();
        let mut registration = self.registration.lock().await;
        if registration.reported_version < needed {
            Box::pin(self.send_report(target, &mut registration)).await?;
        }
        registration.confirm(target).await
    }

    pub async fn register(&self, target: &Server, is_new: bool) -> Result<rivermark_standby::Registration> {
        let mut registration = self.registration.lock().await;
        if is_new {
            registration.renew();
        }
        let follower = registration.confirm(target).await?;
        Ok(rivermark_standby::Registration { follower, epoch: registration.epoch })
    }

    pub async fn note_outage(&self, cause: String) {
        self.problem.replace(cause);
        if self.has_written.take() {
            self.registration.lock().await.renew();
        }
    }

    /// See [`CopySource::losses`].
    pub async fn store_losses(&self, target: &Server, losses: &str) -> Result<()> {
        let mut registration = self.registration.lock().await;
        registration.confirm(target).await?;
        registration.source.losses = losses.to_owned();
        registration.renew();
        registration.confirm(target).await.map(drop)
    }

    pub async fn report(&self, target: &Server) -> Result<()> {
        // The lock keeps reports in order, and the id valid.
        self.send_report(target, &mut *self.registration.lock().await).await
    }

    async fn send_report(&self, target: &Server, registration: &mut Registration) -> Result<()> {
        let id = registration.confirm(target).await?;
        let (complete_at, lag_ms) =
            self.complete_at.get().map_or((0, 0), |(ms, at)| (ms, at.elapsed().as_millis() as u64));
        let problem: String = self.problem.borrow().chars().take(PROBLEM_CHARS_MAX).collect();
        let cursor = Cursor { stamps: self.stamps.borrow().clone(), ..Cursor::default() }.words().join(" ");
        let version = self.stamps_version.get();
        let complete_at =
            if self.reports_completeness.get() { complete_at.to_string() } else { "KEEP".to_owned() };
        // Release 0.5 takes no warning, and gets none.
        let warning: String = self.warning.borrow().chars().take(PROBLEM_CHARS_MAX).collect();
        let mut report = cmd("XSTANDBY");
        report.arg("REPORT").arg(id).arg(complete_at).arg(lag_ms).arg(problem).arg(cursor);
        target.send(report.arg(Some(warning).filter(|text| !text.is_empty()))).await?;
        registration.reported_version = version;
        Ok(())
    }

    /// Must precede the deletion of data that is then copied again.
    pub async fn report_incomplete(&self, target: &Server) -> Result<()> {
        self.complete_at.set(None);
        self.has_discarded.set(true);
        self.reports_completeness.set(true);
        self.report(target).await
    }
}

fn random_id() -> u64 {
    rand::random_range(1..=i64::MAX as u64)
}
