//! Passes a follower's edits to the standby's shards.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use rivermark_cluster::Topology;
use rivermark_commands::command::{Fragment, StageMode, StandbyCommand};
use rivermark_commands::point::PointError;
use rivermark_commands::{Outcome, Rejection};
use rivermark_protocol::ReplyError;
use rivermark_raft::mutants::{self, Mutant};
use rivermark_standby::messages::{StageRequest, StagedChange};
use rivermark_types::{ShardId, StreamKey, versions};

use crate::cluster::points::Failure;
use crate::cluster::shards::Shards;

/// Returns the shards that have staged something.
pub(super) async fn stage(
    shards: &Shards,
    StageRequest { epoch, point, change }: StageRequest,
) -> Result<Vec<ShardId>, Failure> {
    match change {
        StagedChange::Hidden(fragments) if !mutants::is_on(Mutant::ShowBeforeCommit) => {
            stage_fragments(shards, epoch, point, StageMode::Hidden, fragments).await
        }
        StagedChange::Hidden(fragments) | StagedChange::Direct(fragments) => {
            stage_fragments(shards, epoch, point, StageMode::Direct, fragments).await
        }
        StagedChange::Shrinking(fragments) => {
            stage_fragments(shards, epoch, point, StageMode::Unlimited, fragments).await
        }
        StagedChange::Resume(from) => restage(shards, epoch, from, point).await,
        StagedChange::Copy(from, to) => {
            let topology = shards.topology();
            let shard = owner(&topology, &to)?;
            if owner(&topology, &from)? != shard {
                return Ok(Vec::new());
            }
            propose(shards, &topology, shard, StandbyCommand::StageCopy { epoch, point, from, to })
                .await
                .map(|_| vec![shard])
        }
    }
}

pub(super) async fn stage_fragments(
    shards: &Shards,
    epoch: u64,
    point: u64,
    mode: StageMode,
    fragments: Vec<Fragment>,
) -> Result<Vec<ShardId>, Failure> {
    let topology = shards.topology();
    let mut by_shard: BTreeMap<ShardId, Vec<Fragment>> = BTreeMap::new();
    for fragment in fragments {
        by_shard.entry(owner(&topology, &fragment.key)?).or_default().push(fragment);
    }
    let staged = by_shard.keys().copied().collect();
    let stage = |(shard, fragments)| {
        propose(shards, &topology, shard, StandbyCommand::Stage { epoch, point, mode, fragments })
    };
    try_join_all(by_shard.into_iter().map(stage)).await?;
    Ok(staged)
}

async fn restage(shards: &Shards, epoch: u64, from: u64, to: u64) -> Result<Vec<ShardId>, Failure> {
    let topology = shards.topology();
    if topology.version() < versions::RESUMED_STAGING {
        return Err(PointError::PointGone.into());
    }
    let owners: Vec<ShardId> = topology.slot_owners().map(|shard| shard.id).collect();
    let restage =
        |shard: &ShardId| propose(shards, &topology, *shard, StandbyCommand::Restage { epoch, from, to });
    let outcomes = try_join_all(owners.iter().map(restage)).await?;
    let staged = owners.into_iter().zip(outcomes).filter(|(_, outcome)| *outcome == Outcome::Integer(1));
    Ok(staged.map(|(shard, _)| shard).collect())
}

/// The point must be committed.
pub(super) async fn swap(shards: &Shards, point: u64, staged: Vec<ShardId>) -> Result<(), Failure> {
    let topology = shards.topology();
    // A shard is removed only once it has nothing staged.
    let existing = staged.into_iter().filter(|shard| topology.shard(*shard).is_some());
    try_join_all(existing.map(|shard| propose(shards, &topology, shard, StandbyCommand::Swap { point })))
        .await
        .map(drop)
}

fn owner(topology: &Topology, key: &StreamKey) -> Result<ShardId, ReplyError> {
    topology.shard_of(key.slot()).ok_or(ReplyError::ClusterDown)
}

async fn propose(
    shards: &Shards,
    topology: &Topology,
    shard: ShardId,
    command: StandbyCommand,
) -> Result<Outcome, Failure> {
    let rejection = match shards.propose_to(topology, shard, &command.into()).await? {
        Outcome::Rejected(rejection) => rejection,
        outcome => return Ok(outcome),
    };
    Err(match rejection {
        Rejection::OutOfMemory | Rejection::MemoryShort | Rejection::DiskShort => PointError::Full.into(),
        Rejection::Resharded | Rejection::Fenced | Rejection::ForeignSlot => PointError::Migrating.into(),
        Rejection::Reserved(_) => PointError::KeyInTransit.into(),
        Rejection::PayloadInvalid => PointError::Mismatch.into(),
        other => ReplyError::from(&other).into(),
    })
}
