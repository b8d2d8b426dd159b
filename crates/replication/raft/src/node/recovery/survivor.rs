//! A node's side of a recovery: it says what it has of a shard, and makes its replica the only voter.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::EntryPayload;
use rivermark_cluster::{Command, Recovery};
use rivermark_commands::{Batch, BatchBuilder, PartBuilder};
use rivermark_raft_log::{EntryCodec, LeaderId, LogEntry, LogId, OnDurable, ShardLog, Vote};
use rivermark_store::SnapshotStore;
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_tasks::offload;
use rivermark_types::{LogIndex, ReplicaId, SessionId, ShardId, Stamp, Term, UnixMillis};
use rivermark_wire::raft as wire;
use tokio::time::timeout;

use crate::clocks::{CLOCK_DIFFERENCE_MAX_MS, Clocks};
use crate::codec::{Codec, decode_snapshot_meta};
use crate::node::cluster_view::ClusterView;
use crate::node::data_directory::DataDirectory;
use crate::node::hosted::HostedReplicas;
use crate::replica::convert::{leader_to_log, log_id_from_log, log_id_to_wire};
use crate::replica::data::{check_history, find_damage};
use crate::type_config::{Entry, Membership, Payload};

/// How long the record of a recovery may take to reach this node.
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);
/// Each election and change of members leaves an entry without a timestamp.
const ENTRIES_SEARCHED: u64 = 64;

pub(crate) struct Survivor {
    pub(crate) view: Arc<ClusterView>,
    pub(crate) directory: Arc<DataDirectory>,
    pub(crate) hosted: Arc<HostedReplicas>,
    pub(crate) clocks: Arc<Clocks>,
    pub(crate) taking_over: tokio::sync::Mutex<()>,
}

impl Survivor {
    pub(crate) async fn inspect(&self, shard: ShardId) -> wire::InspectReplicaResponse {
        let stored = async {
            let log = self.directory.log.as_ref()?.shard(shard);
            let snapshots = self.directory.snapshots.clone();
            offload(move || inspect_log(&log, &snapshots)).await.ok()?.ok()?
        };
        let stored = stored.await;
        let running = self.hosted.get(shard);
        let voters = running.iter().flat_map(|replica| replica.members().0.voters);
        let log = stored.map(|stored| wire::InspectedLog {
            replica: self.directory.replica_id(shard).get(),
            voters: voters
                .map(|set| wire::inspected_log::Voters {
                    replicas: set.into_iter().map(ReplicaId::get).collect(),
                })
                .collect(),
            leads: running
                .as_ref()
                .is_some_and(|replica| replica.is_leader() && replica.has_quorum_contact()),
            ..stored
        });
        let acknowledged = self.directory.watermarks.indexes(shard).into_iter();
        wire::InspectReplicaResponse {
            log,
            acknowledged: acknowledged.map(|(replica, index)| (replica.get(), index.get())).collect(),
            now_ms: self.clocks.now().get(),
            own_ms: self.clocks.own_ms(),
            clock_ahead_ms: self.clocks.last_known_ahead_ms(),
        }
    }

    /// `command` records the recovery. It must not be cancelled.
    ///
    /// # Errors
    /// A human-readable reason.
    pub(crate) async fn take_over(&self, inspected: ReplicaId, command: Bytes) -> Result<(), String> {
        let Ok(Command::Recover(recover)) = Command::decode(&command) else {
            return Err("this is no recovery".to_owned());
        };
        let recovery = &recover.recovery;
        let _alone = self.taking_over.lock().await;
        let payloads = if recovery.shard == ShardId::METADATA {
            vec![command]
        } else {
            self.first_batches(recovery).await?
        };
        let shard = recovery.shard;
        let log = self.directory.log.as_ref().ok_or("it hosts no replicas")?;
        if self.directory.replica_id(shard) != inspected {
            return Err("its replica has been replaced meanwhile".to_owned());
        }
        self.hosted.set_aside(shard, "its shard is being recovered from it".to_owned()).await;
        // With its old id, it would pass the new term on to the old voters.
        let numbered = self.directory.set_replica_number(shard, recovery.survivor.number()).await;
        numbered.map_err(|error| error.to_string())?;
        let appended =
            append_first_entries(log.shard(shard), self.directory.snapshots.clone(), recovery, payloads)
                .await;
        appended.map_err(|error| format!("cannot write its log: {error}"))?;
        tracing::warn!(%shard, replica = %recovery.survivor, entries_lost = recovery.entries_lost, "recovering the shard from this replica");
        self.hosted.revive(shard);
        Ok(())
    }

    async fn first_batches(&self, recovery: &Recovery) -> Result<Vec<Bytes>, String> {
        let mut topologies = self.view.follow_topology();
        let recorded = topologies
            .wait_for(|it| it.recovery(recovery.shard).is_some_and(|it| it.survivor == recovery.survivor));
        let topology =
            timeout(RECORD_TIMEOUT, recorded).await.ok().and_then(Result::ok).map(|it| Arc::clone(&it));
        let topology = topology.ok_or("it has not heard of this recovery, or another one has followed")?;
        // The clock of the lost leader may have been ahead.
        let now = self.clocks.now().plus_ms(CLOCK_DIFFERENCE_MAX_MS + 1);
        let mut commands = topology.commands_after(recovery, now);
        commands.retain(|_| !mutants::is_on(Mutant::RecoverWithoutResuming));
        let epoch = self.hosted.get(recovery.shard).map_or(0, |replica| replica.stamp().epoch);
        // Without a stamp of its own, the first makes no timer due before these commands have run.
        let batches = [(Stamp::default(), commands), (Stamp { epoch, at: now }, Vec::new())].map(
            |(stamp, commands)| {
                let mut batch = BatchBuilder::new(stamp);
                let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
                for command in &commands {
                    part.push(command);
                }
                batch.push_part(&part.finish());
                batch.finish()
            },
        );
        Ok(batches.into())
    }
}

/// The last entry of the log or, after a crash during its installation, of the snapshot.
fn last_entry(log: &ShardLog, snapshots: &SnapshotStore) -> io::Result<Option<LogId>> {
    let meta = snapshots.latest(log.shard())?.map(|snapshot| decode_snapshot_meta(snapshot.meta().clone()));
    let covered = meta.transpose()?.and_then(|meta| meta.last_log_id);
    let covered =
        covered.map(|id| LogId { leader: leader_to_log(id.leader_id), index: LogIndex::new(id.index) });
    Ok(log.state()?.last.into_iter().chain(covered).max_by_key(|id| (id.leader, id.index)))
}

/// `None` if it is empty or damaged.
fn inspect_log(log: &ShardLog, snapshots: &SnapshotStore) -> io::Result<Option<wire::InspectedLog>> {
    let is_intact = find_damage(log, snapshots).is_none() && check_history(log, snapshots).is_ok();
    let Some(last) = last_entry(log, snapshots)?.filter(|_| is_intact) else { return Ok(None) };
    let stamp_at = |index: u64| {
        let stored = log.read(LogIndex::new(index)..LogIndex::new(index + 1), usize::MAX).ok()?.pop()?;
        let entry = Codec::decode(log_id_from_log(stored.id), stored.payload).ok()?;
        let EntryPayload::Normal(payload) = entry.payload else { return None };
        Batch::stamp_of(&payload.0)
            .map(UnixMillis::get)
            .filter(|ms| *ms > 0 && log.shard() != ShardId::METADATA)
    };
    Ok(Some(wire::InspectedLog {
        last: Some(log_id_to_wire(log_id_from_log(last))),
        committed: log.committed()?.map_or(0, |id| id.index.get()),
        term: log.vote()?.map_or(0, |vote| vote.leader.term.get()).max(last.leader.term.get()),
        last_write_ms: (last.index.get().saturating_sub(ENTRIES_SEARCHED)..=last.index.get())
            .rev()
            .find_map(stamp_at),
        ..wire::InspectedLog::default()
    }))
}

/// Writes what a leader of the recovery's term would have. The membership comes last, so that a torn write elects nobody.
async fn append_first_entries(
    log: ShardLog,
    snapshots: SnapshotStore,
    recovery: &Recovery,
    payloads: Vec<Bytes>,
) -> io::Result<()> {
    let leader = LeaderId { term: Term::new(recovery.term), replica: recovery.survivor };
    let read = log.clone();
    let last = offload(move || last_entry(&read, &snapshots))
        .await??
        .ok_or_else(|| io::Error::other("it is empty"))?;
    if log.state()?.last != Some(last) {
        durably(|on_durable| log.truncate_after(None, on_durable)).await?;
        durably(|on_durable| log.purge(last, on_durable)).await?;
    }
    durably(|on_durable| log.save_vote(Vote { leader, committed: true }, on_durable)).await?;
    let alone = Membership::new_with_defaults(vec![[recovery.survivor].into()], []);
    let payloads = payloads
        .into_iter()
        .map(|it| EntryPayload::Normal(Payload(it)))
        .chain([EntryPayload::Membership(alone)]);
    let entries = (last.index.get() + 1..).zip(payloads).map(|(index, payload)| {
        let id = LogId { leader, index: LogIndex::new(index) };
        LogEntry { id, payload: Codec::encode(&Entry { log_id: log_id_from_log(id), payload }).into() }
    });
    durably(|on_durable| log.append(entries.collect(), on_durable)).await
}

async fn durably(
    change: impl FnOnce(OnDurable) -> Result<(), rivermark_raft_log::LogError>,
) -> io::Result<()> {
    let (on_durable, durable) = OnDurable::awaited();
    change(on_durable)?;
    durable.await.map_err(io::Error::other)
}
