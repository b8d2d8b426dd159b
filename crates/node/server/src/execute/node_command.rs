//! Commands about the node: TIME, WAIT, ROLE, SLOWLOG, SHUTDOWN and the like. The larger ones have files of their own.

mod latency;
mod wait;

use std::sync::Arc;

use bytes::Bytes;
use rivermark_protocol::commands::parsed::{NodeCommand, Save, Shutdown, ShutdownSave};
use rivermark_protocol::{Frame, RedisVersion, ReplyError};

use super::scripts;
use crate::clients::Client;
use crate::cluster::handle::ClusterHandle;
use crate::cluster::reply::Answer;
use crate::cluster::standby;
use crate::execute::save::{save, save_in_background};
use crate::execute::{
    acl, cluster, config_command, debug, info, limits, memory, moves, pubsub, queue, sentinel,
};
use crate::node::Node;
use crate::node::saves::Saves;
use crate::process::clock::unix_time;
use crate::process::shutdown_request::{LeadershipTransfer, ShutdownRequest};
use crate::process::version::VERSION;

/// So that a limit holds for the commands that follow its CONFIG SET.
async fn enforce_changed_limits(node: &Node, pairs: &[(Bytes, Bytes)]) {
    let is_set = |wanted: &[u8]| pairs.iter().any(|(name, _)| name.eq_ignore_ascii_case(wanted));
    if is_set(b"maxmemory") || is_set(b"history-memory") {
        node.memory.enforce(&node.cluster, &node.shards).await;
    }
    if is_set(b"maxdisk") {
        node.disk.enforce(&node.cluster, &node.shards, &*node.health).await;
    }
}

/// Runs a command with the services that it needs. All earlier requests of the connection are answered.
pub async fn execute(node: &Node, client: &Client, command: NodeCommand) -> Answer {
    let Node { config, cluster, shards, clients, telemetry, lifetime, saves, .. } = node;
    let view = config.address_view_at(client.local().port());
    let result = match command {
        NodeCommand::ConfigGet(patterns) => Ok(config_command::get(config, &cluster.topology(), &patterns)),
        NodeCommand::ConfigSet(pairs) => {
            let set = config_command::set(node, &pairs).await;
            telemetry.shorten_slow_log();
            enforce_changed_limits(node, &pairs).await;
            set
        }
        NodeCommand::ConfigResetStatistics => {
            telemetry.stats.reset();
            telemetry.refusals.reset();
            clients.reset_count();
            shards.clients.counters().reset();
            Ok(Frame::OK)
        }
        NodeCommand::ConfigRewrite => config_command::rewrite(config).await,
        NodeCommand::Info(sections) => Ok(info::execute(node, &sections).await),
        NodeCommand::Standby(request) => {
            Box::pin(standby::execute(
                &node.cluster,
                &node.shards,
                &*node.health,
                *request,
                Some(client.peer().ip()),
            ))
            .await
        }
        NodeCommand::FollowerRename { rename, follower } => {
            return Box::pin(moves::rename_for_follower(node, *rename, follower)).await;
        }
        NodeCommand::Queue(request) => queue::execute(node, request).await,
        NodeCommand::Limit(command) => Box::pin(limits::execute(node, &client.account(), command)).await,
        NodeCommand::Time => Ok(time()),
        NodeCommand::Wait(wanted) => Ok(Frame::Integer(wait::followers(shards, client, wanted).await)),
        // Every acknowledged write is on the leader's disk, so the local count is always one.
        NodeCommand::WaitDurable(wanted) => Ok(Frame::Array(vec![
            Frame::Integer(1),
            Frame::Integer(wait::followers(shards, client, wanted).await),
        ])),
        NodeCommand::Role => Ok(role(cluster)),
        NodeCommand::LastSave => Ok(Frame::Integer(saves.status().last_unix_s.cast_signed())),
        NodeCommand::Save(kind) => execute_save(saves, cluster, kind).await,
        NodeCommand::Shutdown(shutdown) => {
            shut_down(saves, cluster, &lifetime.shutdown, client, shutdown).await
        }
        NodeCommand::AbortShutdown if lifetime.shutdown.is_requested() => {
            Err(ReplyError::ShutdownNotAbortable)
        }
        NodeCommand::AbortShutdown => Err(ReplyError::NoShutdownInProgress),
        NodeCommand::Lolwut => Ok(lolwut(config.redis_version.0)),
        NodeCommand::Memory(command) => Ok(memory::execute(cluster, clients, command)),
        NodeCommand::Latency(command) => latency::execute(telemetry, command),
        NodeCommand::Debug(command) => {
            debug::execute(clients, shards, node.cluster.raft.disk_monitor(), command).await
        }
        NodeCommand::SlowLogGet(count) => {
            let count = count.and_then(|count| usize::try_from(count).ok()).unwrap_or(usize::MAX);
            Ok(telemetry.slow_log.latest(count))
        }
        NodeCommand::SlowLogLength => Ok(Frame::Integer(telemetry.slow_log.length() as i64)),
        NodeCommand::SlowLogReset => {
            telemetry.slow_log.reset();
            Ok(Frame::OK)
        }
        NodeCommand::Cluster(command) => Ok(cluster::execute(cluster, client.transport, view, &command)),
        NodeCommand::Clients(command) => super::client::execute_in_cluster(node, client, command).await,
        NodeCommand::PubSub(command) => Ok(pubsub::execute(&node.pubsub, command).await),
        NodeCommand::Publish(message) => pubsub::publish(node, message).await,
        NodeCommand::Sentinel(command) => sentinel::execute(&node.sentinel, cluster, client, view, command),
        NodeCommand::Script(command) => scripts::manage::execute(node, command).await,
        NodeCommand::Acl(command) => acl::execute(node, client, command).await,
    };
    result.unwrap_or_else(Frame::Error).into()
}

/// Every node accepts writes for every key, which is what clients want to know when they check the role.
fn role(cluster: &ClusterHandle) -> Frame {
    let offset = Frame::Integer(cluster.applied_total().cast_signed());
    Frame::Array(vec![Frame::literal("master"), offset, Frame::Array(Vec::new())])
}

async fn execute_save(
    saves: &Arc<Saves>,
    cluster: &Arc<ClusterHandle>,
    kind: Save,
) -> Result<Frame, ReplyError> {
    Ok(match kind {
        Save::Foreground => {
            save(saves, cluster).await?;
            Frame::OK
        }
        Save::Background { scheduled } => {
            let is_postponed = save_in_background(saves, cluster, scheduled)?;
            Frame::simple(if is_postponed {
                "Background saving scheduled"
            } else {
                "Background saving started"
            })
        }
        Save::Rewrite => {
            let is_postponed = save_in_background(saves, cluster, true)?;
            Frame::simple(if is_postponed {
                "Background append only file rewriting scheduled"
            } else {
                "Background append only file rewriting started"
            })
        }
    })
}

/// Stops the node like SIGTERM. Closing the connection without a reply signals success to the client.
async fn shut_down(
    saves: &Arc<Saves>,
    cluster: &Arc<ClusterHandle>,
    order: &ShutdownRequest,
    client: &Client,
    shutdown: Shutdown,
) -> Result<Frame, ReplyError> {
    let Shutdown { save: kind, now, force } = shutdown;
    if kind == ShutdownSave::Yes
        && let Err(error) = save(saves, cluster).await
        && error != ReplyError::NothingToSave
    {
        tracing::error!(%error, "could not save snapshots before SHUTDOWN");
        if !force {
            return Err(ReplyError::ShutdownFailed);
        }
    }
    order.request(if now { LeadershipTransfer::Skip } else { LeadershipTransfer::Wait });
    client.kill();
    std::future::pending().await
}

fn lolwut(version: RedisVersion) -> Frame {
    Frame::Verbatim(Bytes::from(format!("Redis ver. {}, by Rivermark {VERSION}\n", version.number())))
}

fn time() -> Frame {
    let (seconds, micros) = unix_time();
    Frame::Array(vec![Frame::text(seconds.to_string()), Frame::text(micros.to_string())])
}
