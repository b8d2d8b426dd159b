//! Has the cluster take the point of a backup, and retries until it has one.

use std::time::Duration;

use futures_util::future::try_join_all;
use rivermark_cluster::Topology;
use rivermark_types::{NodeId, SLOT_COUNT, ShardId, UnixMillis, versions};
use rivermark_wire::backup as wire;
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::point::{
    NOT_ONE_INSTANT, RECOVERY_FACTOR, ShardReader, TakenPoint, WRITE_PAUSE_MAX, bad_response, is_down,
};
use crate::previous_release::capture::take_images;
use crate::remote::RemoteCluster;

/// A partial backup waits this long for a shard, so that an election does not make it partial.
const SHARD_AWAITED_FOR: Duration = Duration::from_secs(5);

/// `topology` is the latest that the caller knows.
pub(crate) async fn take_point(
    remote: &RemoteCluster,
    topology: &mut Topology,
    may_be_partial: bool,
) -> anyhow::Result<TakenPoint> {
    let mut retry_timeout = remote.retry_timeout();
    let started = Instant::now();
    let mut request =
        wire::BackupPointRequest { cluster: remote.cluster(), reader: rand::random(), ..Default::default() };
    loop {
        let has_points = topology.version() >= versions::BACKUPS_FROM_POINTS;
        // The node that takes a point waits for leaders itself.
        let has_waited = has_points || started.elapsed() >= SHARD_AWAITED_FOR.min(remote.wait_max);
        request.may_leave_out_shards = may_be_partial && has_waited;
        let attempt = if has_points {
            attempt(remote, topology, &request).await
        } else {
            take_images(remote, topology, may_be_partial, request.may_leave_out_shards).await
        };
        let failure = match attempt {
            Ok(point) if point.is_one_instant || may_be_partial => return Ok(point),
            Ok(_) => anyhow::bail!(NOT_ONE_INSTANT),
            Err(status) => status,
        };
        match retry_timeout.pause(&failure).await {
            Err(error) if !may_be_partial && is_down(&failure) => {
                anyhow::bail!("{error}. To save the other shards, add --partial")
            }
            // The wait has ended before the first attempt that may leave shards out.
            Err(_) if is_down(&failure) && !request.may_leave_out_shards => {}
            paused => paused?,
        }
        request.failures += 1;
        // Replicas and slots may have moved, also to new nodes.
        if let Ok(latest) = remote.operator.topology().await {
            remote.operator.add_nodes_of(&latest);
            *topology = latest;
        }
    }
}

/// Any node can take the point. Each failure turns to the next one.
async fn attempt(
    remote: &RemoteCluster,
    topology: &Topology,
    request: &wire::BackupPointRequest,
) -> Result<TakenPoint, Status> {
    let nodes = topology.nodes();
    let node = *nodes.keys().nth(request.failures as usize % nodes.len()).expect("a cluster has nodes");
    let began = Instant::now();
    let point = remote.call(node, async |mut client| client.take_backup_point(request.clone()).await).await;
    if point.as_ref().is_err_and(|status| status.code() == tonic::Code::Unavailable && !is_down(status)) {
        sleep(began.elapsed().min(WRITE_PAUSE_MAX) * RECOVERY_FACTOR).await;
    }
    let point = point?;
    let mut owners = vec![ShardId::METADATA; usize::from(SLOT_COUNT)];
    for part in &point.shards {
        for range in &part.slots {
            let slots = owners
                .get_mut(range.first as usize..=range.last as usize)
                .ok_or_else(|| bad_response(node))?;
            slots.fill(ShardId::new(part.shard));
        }
    }
    let open = async |part: &wire::BackupPointShard| {
        let first = wire::ExportRequest { point: point.id, ..Default::default() };
        let mut reader =
            ShardReader::open(remote, ShardId::new(part.shard), NodeId::new(part.node), first).await?;
        reader.bytes = part.bytes;
        Ok::<_, Status>(reader)
    };
    Ok(TakenPoint {
        shards: try_join_all(point.shards.iter().map(open)).await?,
        moment: UnixMillis::new(point.moment_ms),
        has_values: point.has_values,
        is_one_instant: point.is_one_instant,
        missing_shards: point.missing_shards.clone(),
        owners,
    })
}
