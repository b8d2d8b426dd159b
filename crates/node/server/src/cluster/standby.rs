//! XSTANDBY: a source lists its changes and serves points, and a standby takes a follower, commits points, and is promoted.
//!
//! The metadata shard decides the cluster's role, and each shard enforces it. So a change of the role is complete only once it is in
//! the log of every shard. Their leaders finish one that was interrupted (`settings.rs`).

mod staging;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use rivermark_cluster::archive::ArchiveChange;
use rivermark_cluster::standby::{CopyProgress, CopySource, KnownStandby, StandbyChange, StandbyRefusal};
use rivermark_cluster::{self as metadata, Topology};
use rivermark_commands::Rejection;
use rivermark_commands::codec::WireValue;
use rivermark_commands::command::StageMode;
use rivermark_commands::command::{QueueCommand, Role, ShardPair};
use rivermark_commands::outcome::{Changes, Transfer, Transfers};
use rivermark_commands::point::{PointError, Purpose, ReadRequest};
use rivermark_commands::{Outcome, Query};
use rivermark_protocol::commands::parsed::StandbyRequest;
use rivermark_protocol::{Frame, ReplyError};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_standby::messages::{self, CommitRequest, PointRequest};
use rivermark_types::{ShardId, Stamp, StreamKey, StreamUid, UnixMillis, versions};
use tokio::time::{Instant, sleep};

use crate::cluster::handle::ClusterHandle;
use crate::cluster::health::ClusterHealth;
use crate::cluster::points::{self, Failure, sealed};
use crate::cluster::reply::{internal, reply_error};
use crate::cluster::shards::Shards;

/// A promotion waits for the follower as long as the copy is younger than this, and no longer than this.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs a subcommand of XSTANDBY. `peer` is absent for the console, through which no follower connects.
///
/// # Errors
/// A shard has no leader, or the cluster's role does not allow the request.
pub async fn execute(
    cluster: &ClusterHandle,
    shards: &Shards,
    health: &dyn ClusterHealth,
    request: StandbyRequest,
    peer: Option<IpAddr>,
) -> Result<Frame, ReplyError> {
    let now = cluster.raft.now();
    if request == (StandbyRequest::Promote { is_forced: false })
        && cluster.topology().standby().is_read_only()
        && !health.poll_times_ahead().await.is_empty()
    {
        return Err(ReplyError::StandbyTimeAhead);
    }
    match request {
        StandbyRequest::Changes(after) => changes(shards, &after, now).await,
        StandbyRequest::Follow { follower, seen_epoch, address, cluster_id, selection, losses } => {
            let source = CopySource { address, cluster_id, selection, losses };
            let topology =
                change_role(cluster, shards, StandbyChange::Follow { follower, seen_epoch, source, now })
                    .await?;
            let assigned = topology.standby().assigned;
            if assigned.role.admits(follower) {
                Ok(number(assigned.epoch))
            } else {
                Err(ReplyError::NotFollower)
            }
        }
        StandbyRequest::Report { follower, complete_at: None, problem, cursor, warning, .. } => {
            change(cluster, StandbyChange::Heartbeat { follower, now, problem, cursor, warning })
                .await
                .map(|()| Frame::OK)
        }
        StandbyRequest::Point(request, patterns) => {
            let mut request: PointRequest = open_request(&request)?;
            request.selection.patterns = patterns;
            if let Some(peer) = peer {
                note_standby(cluster, &request, peer);
            }
            reply(points::take_or_keep(cluster, shards, Purpose::Standby, request).await)
        }
        StandbyRequest::Read(request, patterns) => {
            let mut request: ReadRequest = open_request(&request)?;
            request.selection.patterns = patterns;
            reply(points::read(shards, request).await)
        }
        StandbyRequest::Stage(request) => reply(staging::stage(shards, open_request(&request)?).await),
        StandbyRequest::Commit { request, has_unfinished_restore } => {
            let CommitRequest { follower, point, time, lag_ms, completion, staged } = open_request(&request)?;
            let completion =
                if completion.is_empty() { Vec::new() } else { messages::seal(&completion).into() };
            change(
                cluster,
                StandbyChange::Commit {
                    follower,
                    point,
                    complete_at: time,
                    lag_ms,
                    now,
                    completion,
                    has_unfinished_restore,
                },
            )
            .await?;
            reply(staging::swap(shards, point, staged).await.map(|()| true))
        }
        StandbyRequest::Report {
            follower,
            complete_at: Some(complete_at),
            lag_ms,
            problem,
            cursor,
            warning,
        } => {
            let progress = CopyProgress {
                complete_at,
                lag_ms,
                reported_at: now,
                problem,
                cursor,
                warning,
                ..CopyProgress::default()
            };
            change(cluster, StandbyChange::Report { follower, progress }).await.map(|()| Frame::OK)
        }
        StandbyRequest::Archived(is_archived) => {
            expect_archive(cluster, is_archived).await.map(|()| Frame::OK)
        }
        StandbyRequest::Info => info(cluster).await,
        StandbyRequest::Promote { is_forced } => promote(cluster, shards, is_forced).await.map(time),
    }
}

/// Records that a standby has the cluster's data, so that an erasure can name it. The point does not wait for the metadata shard.
fn note_standby(cluster: &ClusterHandle, request: &PointRequest, peer: IpAddr) {
    let standby =
        KnownStandby { id: request.reader, follower_host: peer.to_string(), seen_at: cluster.raft.now() };
    let topology = cluster.topology();
    if topology.version() >= versions::KNOWN_STANDBYS && standby.is_news(topology.known_standbys()) {
        let raft = Arc::clone(&cluster.raft);
        // After a failure, the next point tries again.
        tokio::spawn(
            async move { drop(raft.propose_metadata(metadata::Command::NoteStandby(standby)).await) },
        );
    }
}

async fn expect_archive(cluster: &ClusterHandle, is_expected: bool) -> Result<(), ReplyError> {
    let topology = cluster.current_topology().await?;
    if !topology.standby().is_read_only() {
        return Err(ReplyError::NotStandby);
    }
    // The follower repeats the request, so the standby learns it once its upgrade is finished.
    if topology.version() >= versions::ARCHIVE_INVENTORY {
        cluster
            .change(metadata::Command::Archive(ArchiveChange::Expect { is_expected }))
            .await?
            .map_err(internal)?;
    }
    Ok(())
}

fn open_request<T: WireValue>(request: &Bytes) -> Result<T, ReplyError> {
    messages::open(request).ok_or(ReplyError::StandbyRequestDamaged)
}

fn reply<T: WireValue>(result: Result<T, Failure>) -> Result<Frame, ReplyError> {
    sealed(result).map(Frame::Bulk)
}

/// Lists the changes. `now` is from before the shards are asked, so the reply covers every write that was acknowledged by then.
async fn changes(
    shards: &Shards,
    after: &BTreeMap<ShardId, (u64, Option<Stamp>)>,
    now: UnixMillis,
) -> Result<Frame, ReplyError> {
    let attempt = move |topology: Arc<Topology>| async move {
        let topology = &*topology;
        let ask = |shard: ShardId| async move {
            let (after, seen) = after.get(&shard).copied().unwrap_or_default();
            let query = Query::Changes { after, seen };
            shards.query_shard(topology, shard, query).await.map(|outcome| (shard, outcome))
        };
        let owners: Vec<ShardId> = topology.slot_owners().map(|shard| shard.id).collect();
        try_join_all(owners.into_iter().map(ask)).await
    };
    let answers = shards.with_replanning(attempt, |result| {
        result.as_ref().ok()?.iter().map(|(_, outcome)| outcome).find(|it| matches!(it, Outcome::Rejected(_)))
    });
    let mut rows = Vec::new();
    for (shard, outcome) in answers.await.map_err(reply_error)? {
        let Outcome::Changes(changes) = outcome else { return Err(refusal(&outcome)) };
        rows.push(shard_row(shard, *changes));
    }
    let topology = shards.topology();
    Ok(Frame::fields([
        ("cluster-id", cluster_id(&topology)),
        ("epoch", number(topology.epoch())),
        ("time", number(now.get())),
        ("shards", Frame::Array(rows)),
        ("restoring", number(topology.has_unfinished_restore().into())),
    ]))
}

fn shard_row(
    shard: ShardId,
    Changes { index, keys, renames, losses, stamp, is_rolled_back, blocking_values, has_messages, transfers }: Changes,
) -> Frame {
    let losses = losses
        .into_iter()
        .take(if mutants::is_on(Mutant::HideLosses) { 0 } else { usize::MAX })
        .map(|(database, at)| Frame::Array(vec![number(database.get().into()), number(at.get())]));
    let changed_row = |(key, is_created): (StreamKey, bool)| key_row(&key, [number(is_created.into())]);
    let rename_row = |(key, uid): (StreamKey, StreamUid)| key_row(&key, [Frame::text(uid.to_string())]);
    let keys = keys.map(|keys| keys.into_iter().map(changed_row).collect());
    let renames = renames.map(|renames| renames.into_iter().map(rename_row).collect());
    Frame::Array(vec![
        number(shard.get().into()),
        number(index),
        Frame::Array(losses.collect()),
        keys.map_or(Frame::NullArray, Frame::Array),
        stamp.map_or(Frame::Null, |stamp| Frame::text(format!("{}-{}", stamp.epoch, stamp.at.get()))),
        number(is_rolled_back.into()),
        renames.map_or(Frame::NullArray, Frame::Array),
        Frame::Array(blocking_values.iter().map(|key| key_row(key, [])).collect()),
        number(has_messages.into()),
        transfers_row(transfers),
    ])
}

fn transfers_row(Transfers { sent, in_outbox, in_inbox, held }: Transfers) -> Frame {
    let sent_row = |Transfer { from, to, is_redrive }| {
        key_row(&from, [Frame::Bulk(to.name().clone()), number(is_redrive.into())])
    };
    let messages_row = |(ShardPair { from, to }, (first, last))| {
        Frame::Array([from.get().into(), to.get().into(), first, last].map(number).into())
    };
    Frame::Array(vec![
        sent.map_or(Frame::NullArray, |sent| Frame::Array(sent.into_iter().map(sent_row).collect())),
        Frame::Array(in_outbox.into_iter().map(messages_row).collect()),
        Frame::Array(in_inbox.into_iter().map(messages_row).collect()),
        Frame::Array(held.iter().map(|key| key_row(key, [])).collect()),
    ])
}

fn key_row(key: &StreamKey, details: impl IntoIterator<Item = Frame>) -> Frame {
    let key = [number(key.database().get().into()), Frame::Bulk(key.name().clone())];
    Frame::Array(key.into_iter().chain(details).collect())
}

async fn info(cluster: &ClusterHandle) -> Result<Frame, ReplyError> {
    let topology = cluster.current_topology().await?;
    let progress = progress(cluster).await?;
    let standby = topology.standby();
    let role = match standby.assigned.role {
        Role::Primary => "primary",
        Role::Standby { .. } => "standby",
        Role::Promoting => "promoting",
    };
    // A promotion forgets the point of the copy, but the topology then has that of its completion.
    let point = if standby.is_read_only() { progress.point } else { standby.point };
    let is_copied_by_key = progress.complete_at.is_some() && point == 0;
    // A null tells the follower that the cluster cannot record it yet.
    let source_restoring = (topology.version() >= versions::RESTORES_OF_SOURCES)
        .then_some(standby.has_unfinished_restore.into());
    Ok(Frame::fields([
        ("role", Frame::literal(role)),
        ("epoch", number(standby.assigned.epoch)),
        ("cluster-id", cluster_id(&topology)),
        ("source", Frame::text(&standby.source.address)),
        ("source-id", Frame::text(&standby.source.cluster_id)),
        ("selection", Frame::text(&standby.source.selection)),
        ("losses", Frame::text(&standby.source.losses)),
        ("complete-at", time(progress.complete_at)),
        ("age", progress.age_ms(cluster.raft.now()).map_or(Frame::Null, number)),
        ("promoted-at", time(standby.promoted_at)),
        ("cursor", Frame::text(&progress.cursor)),
        ("point", number(progress.point)),
        ("copied-by-key", number(is_copied_by_key.into())),
        ("archived", number(topology.expects_archive().into())),
        ("source-restoring", source_restoring.map_or(Frame::Null, number)),
    ]))
}

/// Returns the time up to which the copy is complete. Repeating the call finishes a promotion that was interrupted.
async fn promote(
    cluster: &ClusterHandle,
    shards: &Shards,
    is_forced: bool,
) -> Result<Option<UnixMillis>, ReplyError> {
    if let Role::Standby { .. } = cluster.current_topology().await?.standby().assigned.role {
        let_follower_catch_up(cluster).await?;
    }
    let began = Instant::now();
    let assigned = loop {
        let assigned = change_role(cluster, shards, StandbyChange::BeginPromotion { is_forced })
            .await?
            .standby()
            .assigned;
        if assigned.role != Role::Promoting {
            break assigned;
        }
        match prepare_promotion(cluster, shards, assigned.epoch).await {
            Ok(()) => break assigned,
            Err(Failure::Error(error)) => return Err(error),
            Err(Failure::Point(PointError::Migrating)) if began.elapsed() < shards.clients.timeout() => {
                sleep(CATCH_UP_POLL_INTERVAL).await;
            }
            Err(Failure::Point(PointError::Migrating)) => return Err((&Rejection::Fenced).into()),
            Err(Failure::Point(_)) if is_forced => break assigned,
            Err(Failure::Point(_)) => return Err(ReplyError::CopyIncomplete),
        }
    };
    let end = StandbyChange::EndPromotion { seen_epoch: assigned.epoch, now: cluster.raft.now() };
    change_role(cluster, shards, end).await?;
    Ok(progress(cluster).await?.complete_at)
}

/// Stages the completion of the last point. A copy that was made key by key has suspended streams instead, which are resumed.
async fn prepare_promotion(cluster: &ClusterHandle, shards: &Shards, epoch: u64) -> Result<(), Failure> {
    let progress = progress(cluster).await?;
    if progress.point == 0 && !mutants::is_on(Mutant::PromoteWithoutResuming) {
        resume_streams(shards).await?;
    }
    if progress.completion.is_empty() || mutants::is_on(Mutant::PromoteWithoutCompletion) {
        return Ok(());
    }
    let point = progress.completed_point();
    let fragments = messages::open_completion(&progress.completion).ok_or(PointError::Mismatch)?;
    staging::stage_fragments(shards, epoch, point, StageMode::Unlimited, fragments).await.map(drop)
}

/// Waits for the follower, so that in a planned switch the copy has all that was written before the promotion was asked for.
async fn let_follower_catch_up(cluster: &ClusterHandle) -> Result<(), ReplyError> {
    // The age lacks the time that the report was on its way.
    const MARGIN: Duration = Duration::from_millis(500);
    let began = Instant::now();
    while began.elapsed() < CATCH_UP_TIMEOUT {
        let age = progress(cluster).await?.age_ms(cluster.raft.now()).map(Duration::from_millis);
        if age.is_none_or(|age| age + MARGIN < began.elapsed() || age > CATCH_UP_TIMEOUT) {
            break;
        }
        sleep(CATCH_UP_POLL_INTERVAL).await;
    }
    Ok(())
}

async fn resume_streams(shards: &Shards) -> Result<(), ReplyError> {
    loop {
        let outcome = shards.query(Query::Importing).await?;
        let Outcome::Keys(keys) = outcome else { return Err(refusal(&outcome)) };
        if keys.is_empty() {
            return Ok(());
        }
        let resume = |key| shards.propose(QueueCommand::SetImporting { key, is_importing: false }.into());
        if let Some(refused) =
            try_join_all(keys.into_iter().map(resume)).await?.iter().find(|it| **it != Outcome::Done)
        {
            return Err(refusal(refused));
        }
    }
}

/// Returns once every shard enforces the role of the returned topology.
async fn change_role(
    cluster: &ClusterHandle,
    shards: &Shards,
    role: StandbyChange,
) -> Result<Arc<Topology>, ReplyError> {
    change(cluster, role).await?;
    let topology = cluster.topology();
    shards.propose(topology.standby().role_command()).await?;
    Ok(topology)
}

async fn change(cluster: &ClusterHandle, change: StandbyChange) -> Result<(), ReplyError> {
    match cluster.change(metadata::Command::Standby(change)).await? {
        Ok(_) => Ok(()),
        Err(metadata::Rejection::Standby(StandbyRefusal::RoleChanged)) => Err(ReplyError::NotFollower),
        Err(metadata::Rejection::Standby(StandbyRefusal::NotStandby)) => Err(ReplyError::NotStandby),
        Err(metadata::Rejection::Standby(StandbyRefusal::Incomplete)) => Err(ReplyError::CopyIncomplete),
        Err(rejection) => Err(internal(rejection)),
    }
}

pub(super) async fn progress(cluster: &ClusterHandle) -> Result<CopyProgress, ReplyError> {
    let read = cluster.raft.propose_metadata(metadata::Command::Standby(StandbyChange::Read)).await;
    let Ok(metadata::Outcome::Progress { progress, .. }) = read else { return Err(ReplyError::ClusterDown) };
    Ok(progress)
}

fn refusal(outcome: &Outcome) -> ReplyError {
    if let Outcome::Rejected(rejection) = outcome { rejection.into() } else { ReplyError::OutcomeUnknown }
}

fn cluster_id(topology: &Topology) -> Frame {
    Frame::text(format!("{:032x}", topology.cluster_id().unwrap_or(0)))
}

fn time(at: Option<UnixMillis>) -> Frame {
    at.map_or(Frame::Null, |at| number(at.get()))
}

fn number(value: u64) -> Frame {
    Frame::Integer(i64::try_from(value).unwrap_or(i64::MAX))
}
