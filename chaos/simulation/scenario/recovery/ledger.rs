//! Writes around a recovery, and the check of what is left of them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use rivermark_types::{EntryId, Slot};
use rivermark_workload::replies::id;
use tokio::time::sleep;

use crate::calls::{RETRY_PAUSE, retry};
use crate::clients::connect;
use crate::final_checks::ask;

/// Far ahead of the clock, so that `*` only counts up, and would repeat the ids of lost entries.
const FUTURE_ID: &str = "99999999999999-1";
const ROUNDS: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Before,
    /// The survivor receives nothing.
    AtRisk,
    After,
}

/// An acknowledged XADD.
struct Added {
    key: String,
    id: EntryId,
    value: String,
    may_be_lost: bool,
    phase: Phase,
}

pub(super) struct Ledger {
    /// One for each shard.
    tags: Vec<String>,
    added: RefCell<Vec<Added>>,
    values: Cell<u64>,
    is_stopped: Cell<bool>,
}

impl Ledger {
    pub(super) fn new(tags: Vec<String>) -> Self {
        Self { tags, added: Default::default(), values: Default::default(), is_stopped: Default::default() }
    }

    /// Writes through a node. Each shard sends transactions and moves to the next. `AtRisk` goes on until it is stopped.
    pub(super) async fn write(self: Rc<Self>, node: u64, phase: Phase) {
        let write_from = async |first: usize| {
            let tags = [first, first + 1].map(|index| self.tags[index % self.tags.len()].as_str());
            if phase == Phase::Before {
                retry(node, &["XADD", &format!("{}ledger-from", tags[0]), FUTURE_ID, "f", "first"]).await;
            }
            let mut rounds = 0;
            while if phase == Phase::AtRisk { !self.is_stopped.get() } else { rounds < ROUNDS } {
                match self.round(node, tags, phase).await {
                    Ok(()) => rounds += 1,
                    Err(_) => sleep(RETRY_PAUSE).await,
                }
            }
        };
        join_all((0..self.tags.len()).map(write_from)).await;
    }

    async fn round(&self, node: u64, [from, to]: [&str; 2], phase: Phase) -> Result<()> {
        let mut client = connect(node).await?;
        let value = self.values.replace(self.values.get() + 1).to_string();
        let keys = [format!("{from}ledger-from"), format!("{to}ledger-to")];
        ask(&mut client, &["MULTI"]).await?;
        for key in &keys {
            ask(&mut client, &["XADD", key, "*", "f", &value]).await?;
        }
        let replies = ask(&mut client, &["EXEC"]).await?;
        ensure!(replies.items().len() == keys.len());
        for (key, reply) in keys.into_iter().zip(replies.items()) {
            let id = id(reply).context("a part has failed")?;
            self.added.borrow_mut().push(Added { key, id, value: value.clone(), may_be_lost: false, phase });
        }
        // A reservation that a recovery has left behind would block this for ever.
        let source = format!("{from}ledger-source");
        let target = format!("{to}ledger-target");
        ask(&mut client, &["XADD", &source, "*", "f", &value]).await?;
        ask(&mut client, &["RENAME", &source, &target]).await.map(drop)
    }

    pub(super) fn stop_writing(&self) {
        self.is_stopped.set(true);
    }

    /// Lets the writes that the survivor has missed be gone, in these slots.
    pub(super) fn allow_loss(&self, is_recovered: impl Fn(Slot) -> bool) {
        for added in self.added.borrow_mut().iter_mut() {
            added.may_be_lost = added.phase == Phase::AtRisk && is_recovered(Slot::of(added.key.as_bytes()));
        }
    }

    /// # Errors
    /// A write is there twice or is missing, or an id was given out twice.
    pub(super) async fn check(self: Rc<Self>, node: u64) -> Result<(), String> {
        let keys: BTreeSet<String> = self.added.borrow().iter().map(|added| added.key.clone()).collect();
        for key in keys {
            let reply = retry(node, &["XRANGE", &key, "-", "+"]).await;
            let mut stored = Vec::new();
            for entry in reply.items() {
                let value = entry.items()[1].items()[1].text().unwrap_or_default();
                if value != "first" && stored.iter().any(|(_, other)| *other == value) {
                    return Err(format!("write {value} was applied twice to {key}"));
                }
                stored.push((id(&entry.items()[0]), value));
            }
            let mut ids = BTreeSet::new();
            for Added { id, value, may_be_lost, .. } in self.added.borrow().iter().filter(|it| it.key == key)
            {
                if !ids.insert(*id) {
                    return Err(format!("{key} has given out {id} twice"));
                }
                if !may_be_lost && !stored.contains(&(Some(*id), value.clone())) {
                    return Err(format!("{id} of {key} is lost, although the recovery could not lose it"));
                }
            }
        }
        Ok(())
    }
}
