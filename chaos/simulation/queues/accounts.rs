//! Audits of the groups' accounts under faults, and what backups and their restores must keep of them.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures_util::future::try_join_all;
use rivermark_checkers::accounts::Audit;
use rivermark_commands::{NoBlobs, Outcome, Query};
use rivermark_oracle::Account;
use rivermark_stream::Machine;
use rivermark_types::GroupName;
use rivermark_workload::replies::account;
use rivermark_workload::{Connection, QueueOptions, Recorder};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

use crate::clients::SimulatedNodes;
use crate::cluster::ClusterSpec;
use crate::features::Feature;
use crate::final_checks::ask;
use crate::queues::backup::key;
use crate::trials::hash_tag;
use crate::workload::accounts::{AUDITED_GROUPS, Auditor};

const START_INTERVAL: Duration = Duration::from_millis(700);
/// In a repaired cluster, a dead letter reaches its stream within this time.
const TRANSIT_TIME: Duration = Duration::from_secs(2);
const AUDITS: u32 = 4;
const PAUSE_MS_MAX: u64 = 40;

/// Empty in most seeds.
#[derive(Default)]
pub struct Audits {
    recorded: RefCell<Vec<Rc<RefCell<Audit>>>>,
    tasks: RefCell<Vec<JoinHandle<Result<Auditor>>>>,
}

impl Audits {
    /// Returns once the audits have worked for a while.
    pub async fn start(
        &self,
        recorder: &Arc<Recorder>,
        spec: ClusterSpec,
        seed: u64,
        is_over: impl Fn() -> bool + Clone + 'static,
    ) {
        for mut auditor in auditors(recorder, spec, seed) {
            let is_over = is_over.clone();
            self.recorded.borrow_mut().push(auditor.audit());
            self.tasks
                .borrow_mut()
                .push(spawn_local(async move { auditor.run(is_over).await.map(|()| auditor) }));
            sleep(START_INTERVAL).await;
        }
    }

    /// Must follow the last migration, which holds dead letters back.
    ///
    /// # Errors
    /// If a command has got a reply that no fault explains, or the repaired cluster does not serve.
    pub async fn settle(&self) -> Result<()> {
        let settle = async |task: JoinHandle<Result<Auditor>>| {
            let mut auditor = task.await??;
            sleep(TRANSIT_TIME).await;
            auditor.settle().await
        };
        try_join_all(self.tasks.take().into_iter().map(&settle)).await.map(drop)
    }

    pub fn recorded(&self) -> Vec<Audit> {
        self.recorded.borrow().iter().map(|audit| audit.borrow().clone()).collect()
    }
}

fn auditors(recorder: &Arc<Recorder>, spec: ClusterSpec, seed: u64) -> Vec<Auditor> {
    if !spec.has(Feature::Audits) {
        return Vec::new();
    }

    let options = QueueOptions {
        nodes: Rc::new(SimulatedNodes(spec.nodes)),
        recorder: Arc::clone(recorder),
        seed,
        pause_ms_max: PAUSE_MS_MAX,
        has_keys: true,
        prefix: &|number| hash_tag(number % spec.tags(), spec.tags()),
    };
    (0..AUDITS)
        .map(|number| {
            Auditor::new(&options, number)
                .with_paths(spec.version >= rivermark_types::versions::PATHS)
                .with_memory_limit(spec.has(Feature::TightMemory))
        })
        .collect()
}

/// An audited stream in a backup.
pub struct Saved<'a> {
    pub key: &'a str,
    accounts: Vec<Account>,
}

/// The stream under each of its names that the backup has.
pub fn saved<'a>(contents: &Machine, audit: &'a Audit) -> Vec<Saved<'a>> {
    let account = |name: &str, group: &'static str| {
        let query = Query::XInfoAccount(key(name), GroupName::new(group.into()));
        let Ok(Outcome::Account(info)) = contents.try_query(contents.last_stamp(), &query, &NoBlobs) else {
            return None;
        };
        let rivermark_commands::outcome::Account {
            offered,
            acknowledged,
            open,
            dead_lettered,
            discarded,
            lost,
            filtered,
        } = info.account;
        Some(Account { offered, acknowledged, open, dead_lettered, discarded, lost, filtered })
    };
    let under = |key: &'a String| {
        Some(Saved {
            key,
            accounts: AUDITED_GROUPS.iter().map(|group| account(key, group)).collect::<Option<_>>()?,
        })
    };
    audit.keys.iter().filter_map(under).collect()
}

/// Whether the totals of its accounts never fall.
fn is_monotonic(audit: &Audit) -> bool {
    !audit.steps.iter().any(|step| step.action.resets_accounts())
}

/// A backup that began at a time must have the stream once, with accounts that lie between two consecutive views since then.
pub fn violation(contents: &Machine, began_ns: u64, audit: &Audit) -> Option<String> {
    let first = audit.steps.iter().rposition(|step| step.time_ns < began_ns)?;
    let found = saved(contents, audit);
    let [Saved { key, accounts }] = &found[..] else {
        return Some(format!("has {} under {} names", audit.keys[0], found.len()));
    };
    let fits = (first..audit.steps.len()).any(|index| {
        let of =
            |step: usize, group: usize| audit.steps.get(step).map(|step| step.view.groups[group].account);
        accounts.iter().enumerate().all(|(group, account)| {
            of(index, group).is_some_and(|earlier| account.can_follow(&earlier))
                && of(index + 1, group).is_none_or(|later| later.can_follow(account))
        })
    });
    (!fits && is_monotonic(audit))
        .then(|| format!("has accounts that {key} did not have at that time: {accounts:?}"))
}

/// Since the restore, only timers have worked on the copy.
///
/// # Errors
/// If the cluster does not serve.
pub async fn check_restored(
    connection: &mut Connection,
    copy: &str,
    saved: &Saved<'_>,
) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for (group, saved) in AUDITED_GROUPS.iter().zip(&saved.accounts) {
        let restored = account(&ask(connection, &["XINFO", "POLICY", copy, group, "ACCOUNT"]).await?);
        if !restored.is_some_and(|it| it.can_follow(saved) && it.acknowledged == saved.acknowledged) {
            found.push(format!("group {group} of {copy} has {restored:?}, but was saved with {saved:?}"));
        }
    }
    Ok(found)
}
