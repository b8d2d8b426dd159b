//! Sends the streams of a restore to the cluster.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_cluster::Command;
use rivermark_commands::command::Load;
use rivermark_types::StreamKey;

use crate::chain::Chain;
use crate::loads::{LOAD_BYTES_TARGET, Target, split_into_calls};
use crate::progress::Progress;
use crate::remote::RemoteCluster;
use crate::restore::existing::{Mode, stream_restore_id, which_exist};

/// Keeps track of the streams that were not loaded, or not completely.
pub(crate) struct Loader<'a> {
    remote: &'a RemoteCluster,
    chain: &'a Chain,
    mode: Mode,
    /// The streams that the cluster lists as half-loaded, with their ids. Always empty in [`Mode::Exclusive`].
    half_loaded: BTreeMap<StreamKey, u64>,
    /// The streams that exist and were left unchanged.
    pub skipped: BTreeSet<StreamKey>,
    /// The streams that a client changed while they were loaded.
    pub modified: BTreeSet<StreamKey>,
}

impl<'a> Loader<'a> {
    pub fn new(remote: &'a RemoteCluster, chain: &'a Chain, mode: Mode) -> Self {
        Self {
            remote,
            chain,
            mode,
            half_loaded: BTreeMap::new(),
            skipped: BTreeSet::new(),
            modified: BTreeSet::new(),
        }
    }

    fn id_of(&self, target: &Target<'_>) -> u64 {
        stream_restore_id(self.chain.latest().id(), &target.listed.key, &target.key)
    }

    /// Removes the targets that exist, except those that an interrupted run left half-loaded.
    pub async fn skip_existing(&mut self, targets: &mut Vec<Target<'_>>) -> anyhow::Result<()> {
        let existing = which_exist(self.remote, targets).await?;
        let mut to_continue = Vec::new();
        for (target, exists) in targets.iter_mut().zip(existing) {
            let id = self.id_of(target);
            if self.remote.topology.is_restoring(id) {
                self.half_loaded.insert(target.key.clone(), id);
                if exists {
                    to_continue.push(target);
                }
            } else if exists {
                self.skipped.insert(target.key.clone());
            }
        }
        find_progress(self.remote, to_continue.into_iter()).await?;
        targets.retain(|target| !self.skipped.contains(&target.key));
        Ok(())
    }

    pub async fn load(&mut self, targets: &[Target<'_>], progress: &Progress) -> anyhow::Result<()> {
        let chain = self.chain;
        let loads = targets.iter().flat_map(|target| {
            target.loads(LOAD_BYTES_TARGET, |span| chain.records(span)).map(move |load| Ok((target, load?)))
        });
        let bytes = |next: &anyhow::Result<(&Target<'_>, Load)>| {
            next.as_ref().map_or(0, |(_, load)| load.key.name().len() + load.records.len())
        };
        for call in split_into_calls(loads, bytes) {
            let mut loads = Vec::new();
            for next in call {
                let (target, load) = next?;
                progress.advance(load.records.len() as u64);
                if !self.modified.contains(&load.key) {
                    self.before_load(target, &load).await?;
                    loads.push(load);
                }
            }
            for (load, held) in loads.iter().zip(self.remote.load(&loads).await?) {
                self.after_load(load, held.is_some()).await?;
            }
        }
        Ok(())
    }

    /// Registers a stream as half-loaded before its first partial load. A stream that takes a single load is complete
    /// or absent.
    async fn before_load(&mut self, target: &Target<'_>, load: &Load) -> anyhow::Result<()> {
        if self.mode == Mode::SkipExisting && !is_last(load) && !self.half_loaded.contains_key(&load.key) {
            let id = self.id_of(target);
            self.remote.propose(&Command::BeginRestore(id)).await?;
            self.half_loaded.insert(load.key.clone(), id);
        }
        Ok(())
    }

    async fn after_load(&mut self, load: &Load, is_accepted: bool) -> anyhow::Result<()> {
        match (is_accepted, self.half_loaded.get(&load.key)) {
            (true, Some(id)) if is_last(load) && !self.modified.contains(&load.key) => {
                self.remote.propose(&Command::EndRestore(*id)).await?;
            }
            (true, _) => {}
            // A client has created the stream since the check, and the only load has changed nothing.
            (false, None) if self.mode == Mode::SkipExisting => drop(self.skipped.insert(load.key.clone())),
            (false, _) => drop(self.modified.insert(load.key.clone())),
        }
        Ok(())
    }
}

fn is_last(load: &Load) -> bool {
    load.totals.is_some()
}

pub(crate) async fn find_progress<'a, 'b: 'a>(
    remote: &RemoteCluster,
    targets: impl Iterator<Item = &'a mut Target<'b>>,
) -> anyhow::Result<()> {
    // The length of a value says nothing once a client has changed it. So all its loads are repeated, which compares their records.
    let streams = targets.filter(|target| !target.listed.is_value());
    for targets in split_into_calls(streams, |target| target.key.name().len()) {
        let probes: Vec<Load> = targets.iter().map(|target| target.probe()).collect();
        for (target, held) in targets.into_iter().zip(remote.load(&probes).await?) {
            // If the key holds a conflicting stream, the loads detect that again and report it.
            target.held = held.unwrap_or(0);
        }
    }
    Ok(())
}
