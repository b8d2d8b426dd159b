//! The first pass over the data directories: chooses a replica of each shard, and records its slots and messages.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use anyhow::Context;
use anyhow::{anyhow, bail, ensure};
use bytes::Bytes;
use rivermark_cluster::{METADATA, SlotRange, SlotRanges, Topology};
use rivermark_commands::command::Settings;
use rivermark_commands::point::CommittedPoint;
use rivermark_commands::{BlobLocation, MachineKind, StateMachine};
use rivermark_output::say_err;
use rivermark_raft::LogEnd;
use rivermark_standby::messages::open_completion;
use rivermark_stream::backup::Ledger;
use rivermark_stream::{Machine, STREAMS};
use rivermark_types::{ShardId, Slot, UnixMillis};

use crate::directories::holders::{Holder, Holders, ImageId};
use crate::directories::later_writes::{ComparedLog, later_writes};
use crate::directories::replay::{Replayed, Replicas, downcast, report_unusable, streams_of};
use crate::packing::{Damage, entries_at};

#[derive(Default)]
pub(super) struct Sources {
    pub topology: Topology,
    /// The time of the latest change in any shard.
    pub moment: UnixMillis,
    /// For a standby, the time up to which its copy is complete.
    pub source_time: Option<UnixMillis>,
    /// With the completion of all shards.
    pub committed: CommittedPoint,
    pub shards: BTreeMap<ShardId, Source>,
    /// The slots of every image that a source had at any point of its log.
    pub images: BTreeMap<ImageId, SlotRanges>,
    pub holders: Holders,
    pub ledger: Ledger,
    /// With the slots of their streams.
    pub held_dead_letters: Vec<(Slot, Bytes)>,
    pub has_values: bool,
    /// The shards that are left out.
    pub missing_shards: BTreeSet<ShardId>,
    /// The shards that lack some of their streams or entries.
    pub incomplete_shards: BTreeSet<ShardId>,
}

/// The replica from which a shard is read.
pub(super) struct Source {
    pub directory: usize,
    /// Whether missing entries are dropped in each replay.
    pub has_gaps: bool,
    pub slot_epoch: u64,
    pub slots: SlotRanges,
}

struct Candidate {
    directory: usize,
    log_end: LogEnd,
    replayed: Replayed,
    gaps: Vec<BlobLocation>,
    images: BTreeMap<ImageId, SlotRanges>,
}

impl Sources {
    pub fn find(replicas: &Replicas) -> anyhow::Result<Self> {
        let mut sources = Self::default();
        match choose(replicas, ShardId::METADATA, METADATA) {
            Ok(chosen) => {
                let metadata = downcast::<rivermark_cluster::Machine>(chosen.replayed.machine);
                let topology = (*metadata.topology()).clone();
                sources.committed.point = topology.standby().point;
                if topology.standby().is_read_only() {
                    let progress = metadata.copy_progress();
                    let completion =
                        open_completion(&progress.completion).context("the standby's metadata is damaged")?;
                    sources.committed = CommittedPoint { point: progress.point, completion };
                    sources.source_time = progress.complete_at;
                }
                sources.topology =
                    topology.forked_as(replicas.directories[0].data.cluster()).unwrap_or(topology);
                sources.check_end(replicas, ShardId::METADATA, chosen.directory, chosen.log_end);
            }
            Err(damage) => sources.leave_out(replicas, ShardId::METADATA, damage)?,
        }
        let mut shards: Vec<ShardId> =
            replicas.directories.iter().flat_map(|directory| directory.data.shards()).collect();
        shards.extend(sources.topology.shards().keys());
        shards.retain(|shard| *shard != ShardId::METADATA);
        shards.sort_by_key(|shard| (sources.topology.is_shard_removed(*shard), *shard));
        shards.dedup();
        let mut unreadable = Vec::new();
        for shard in shards {
            match choose(replicas, shard, STREAMS) {
                Ok(chosen) => sources.add(replicas, shard, chosen),
                Err(damage) => unreadable.push((shard, damage)),
            }
        }
        for (shard, damage) in unreadable {
            let is_needed = sources.topology.shard(shard).is_some_and(|shard| sources.holders.need(shard));
            if is_needed || sources.topology.cluster_id().is_none() {
                sources.leave_out(replicas, shard, damage)?;
            }
        }
        sources.check_slots(replicas)?;
        for image in sources.unattached_images() {
            let mut machine = Machine::new(Settings::default());
            replicas.attach(&mut machine, image, &sources.images[&image])?;
            sources.held_dead_letters.extend(machine.held_dead_letters());
            sources.has_values |= machine.has_values();
        }
        Ok(sources)
    }

    /// The images that have the latest state of a slot.
    pub fn unattached_images(&self) -> BTreeSet<ImageId> {
        let holders = self.holders.all();
        self.images.keys().copied().filter(|image| holders.contains(&Holder::Image(*image))).collect()
    }

    /// Removed shards must come last.
    fn add(
        &mut self,
        replicas: &Replicas,
        shard: ShardId,
        Candidate { directory, log_end, replayed, gaps, images }: Candidate,
    ) {
        let machine = downcast::<Machine>(replayed.machine);
        let slot_epoch = machine.slot_epoch();
        let mut slots = slot_ranges(&machine.bounds().slots);
        // A shard learns its first slots from its leader, a moment after it has started.
        if let Some(listed) =
            self.topology.shard(shard).filter(|listed| listed.slot_epoch == 0 && slot_epoch == 0)
        {
            slots = slots.union(&listed.slots);
        }
        self.holders.add(Holder::Shard(shard), slot_epoch, &slots);
        for (image, slots) in &images {
            self.holders.add(Holder::Image(*image), image.id, slots);
        }
        self.images.extend(images);
        // An old directory may still have a shard that has since sent everything that it had.
        if self.topology.is_shard_removed(shard) && !self.holders.all().contains(&Holder::Shard(shard)) {
            return;
        }
        self.moment = self.moment.max(machine.last_stamp());
        self.ledger.add(shard, &machine);
        self.held_dead_letters.extend(machine.held_dead_letters());
        self.has_values |= machine.has_values();
        self.report_gaps(shard, &gaps);
        self.check_end(replicas, shard, directory, log_end);
        if replayed.missing_image.is_some() {
            self.incomplete_shards.insert(shard);
        }
        self.shards.insert(shard, Source { directory, has_gaps: !gaps.is_empty(), slot_epoch, slots });
    }

    /// Records a gap unless the directories prove that the chosen replica has all acknowledged writes.
    fn check_end(&mut self, replicas: &Replicas, shard: ShardId, chosen: usize, end: LogEnd) {
        let chosen = &replicas.directories[chosen];
        let all = &replicas.directories;
        let logs = all.iter().map(|directory| ComparedLog::new(directory, shard, all, chosen, end));
        for warning in later_writes(&Vec::from_iter(logs), self.topology.replicas(shard), &chosen.name) {
            say_err!("warning: shard {shard}: {warning}");
            self.incomplete_shards.insert(shard);
        }
    }

    pub fn report_gaps(&mut self, shard: ShardId, gaps: &[BlobLocation]) {
        for gap in gaps {
            say_err!("the backup is partial: it lacks {}, which are damaged", entries_at(gap));
            self.incomplete_shards.insert(shard);
        }
    }

    fn leave_out(
        &mut self,
        replicas: &Replicas,
        shard: ShardId,
        damage: Option<Damage>,
    ) -> anyhow::Result<()> {
        match damage {
            _ if replicas.may_be_partial => self.missing_shards.insert(shard),
            Some(damage) => return Err(lost(&damage)),
            None => bail!(
                "no data directory has an intact replica of shard {shard}: add another node's directory with --folder, \
                 or add --partial to skip the shard"
            ),
        };
        Ok(())
    }

    /// A source may have given slots to a target whose replica is older, or is in none of the directories.
    fn check_slots(&mut self, replicas: &Replicas) -> anyhow::Result<()> {
        let has_migrated =
            self.topology.slot_map_epoch() > 0 || self.shards.values().any(|source| source.slot_epoch > 0);
        let gaps = self.holders.gaps();
        if !has_migrated || gaps.is_empty() {
            return Ok(());
        }
        ensure!(
            replicas.may_be_partial,
            "slots {gaps} have migrated, and no data directory has a replica that has received them: add another node's \
             directory with --folder, or add --partial to save the rest"
        );
        say_err!("the backup is partial: it lacks the streams of slots {gaps}");
        self.incomplete_shards.extend(gaps.iter().filter_map(|slot| self.topology.shard_of(slot)));
        Ok(())
    }
}

/// The intact replica that gets furthest. If there is none, the error has the damage that stopped the newest one, if any.
fn choose(replicas: &Replicas, shard: ShardId, kind: MachineKind) -> Result<Candidate, Option<Damage>> {
    let mut damage = None::<(LogEnd, Damage)>;
    let mut best = None::<Candidate>;
    for (log_end, directory) in replicas.ranked(shard, kind) {
        let candidate = match replay(replicas, (shard, kind), directory, log_end) {
            Ok(candidate) => candidate,
            Err(error) => {
                report_unusable(shard, &replicas.directories[directory], &error);
                damage = damage.or(Damage::behind(&error).map(|damage| (log_end, damage.clone())));
                continue;
            }
        };
        // An older log only succeeds because it lacks the writes that need the damaged entries.
        if damage.as_ref().is_some_and(|(newest, _)| log_end < *newest) {
            break;
        }
        // A replica with a shorter log may have the missing slot image in its snapshot.
        let last_attach = |candidate: &Candidate| candidate.replayed.machine.last_attach();
        let further = best.filter(|best| last_attach(best) >= last_attach(&candidate)).unwrap_or(candidate);
        let is_complete = further.replayed.missing_image.is_none();
        best = Some(further);
        if is_complete {
            break;
        }
    }
    let chosen = best.ok_or(damage.map(|(_, damage)| damage))?;
    report_choice(replicas, shard, &chosen);
    Ok(chosen)
}

fn replay(
    replicas: &Replicas,
    (shard, kind): (ShardId, MachineKind),
    directory: usize,
    log_end: LogEnd,
) -> std::io::Result<Candidate> {
    let blobs = &replicas.blobs();
    let mut gaps = Vec::new();
    let mut images = BTreeMap::new();
    let mut record_image = |machine: &mut dyn StateMachine| {
        if let Some((id, slots, _)) = streams_of(machine).and_then(|machine| machine.detached()) {
            images.entry(ImageId { id, source: shard }).or_insert_with(|| slot_ranges(slots));
        }
    };
    let salvaged = replicas.may_be_partial.then_some(&mut gaps);
    let mut replayed = replicas.replay(directory, (shard, kind), salvaged, &mut |machine, payload| {
        record_image(machine);
        machine.apply_payload(payload, blobs).map(|_| ControlFlow::Continue(()))
    })?;
    record_image(&mut *replayed.machine);
    Ok(Candidate { directory, log_end, replayed, gaps, images })
}

fn report_choice(replicas: &Replicas, shard: ShardId, chosen: &Candidate) {
    let name = &replicas.directories[chosen.directory].name;
    match chosen.replayed.missing_image {
        None => say_err!("shard {shard}: read from {name} up to log entry {}", chosen.log_end.index()),
        Some(ImageId { id, source }) => say_err!(
            "warning: shard {shard}: read from {name} only up to migration {id}, because no replica of shard {source} has the \
             slots that it receives there. Add a more recent data directory if there is one"
        ),
    }
}

fn slot_ranges(ranges: &[(Slot, Slot)]) -> SlotRanges {
    ranges.iter().filter_map(|(first, last)| SlotRange::new(*first, *last)).collect()
}

pub(super) fn lost(damage: &Damage) -> anyhow::Error {
    anyhow!(
        "{damage} are damaged or missing in every data directory: add another node's directory with --folder, or add \
         --partial to save the rest"
    )
}
