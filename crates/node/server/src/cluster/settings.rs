//! Propagates the cluster's settings, version, role, default policies and owners of slots to the shards that this node leads.
//!
//! CONFIG SET changes the cluster's metadata first, and then updates every shard. If it is interrupted in between, or a
//! shard is unreachable, the shard's leader detects the difference here and reconciles it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use rivermark_cluster::Topology;
use rivermark_commands::Command;
use rivermark_commands::command::{Bound, MigrationCommand, Settings, SlotMap};
use rivermark_raft::Replica;
use rivermark_shards::SubmitFuture;
use rivermark_stream::Machine;
use rivermark_types::ShardId;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::cluster::handle::ClusterHandle;
use crate::cluster::policies;
use crate::cluster::shards::Shards;

const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval while a shard does not know its slots yet, as in a new cluster.
const INITIAL_RECONCILE_INTERVAL: Duration = Duration::from_millis(20);
/// A changed slot map is copied at once, because it raises and lifts fences. This is for new leaders and lost proposals.
const SLOT_MAP_INTERVAL: Duration = Duration::from_millis(250);

/// The settings of the cluster that affect how a shard applies commands.
pub fn shard_settings(topology: &Topology) -> Settings {
    Settings {
        block_entries_max: topology.settings().stream_node_max_entries(),
        block_bytes_max: topology.settings().stream_node_max_bytes(),
        idempotent_s: topology.settings().stream_idmp_duration_s(),
        idempotent_pairs_max: topology.settings().stream_idmp_maxsize(),
    }
}

/// The commands that bring a shard's machine up to date. Most epochs change nothing for it, and must not cost a log entry.
fn missing_commands(topology: &Topology, shard: ShardId, machine: &Machine) -> Vec<Command> {
    let Some(placed) = topology.shard(shard) else { return Vec::new() };
    let map = topology.has_migrated().then(|| topology.slot_map(shard)).filter(|map| {
        let differs = |known: &SlotMap| *known != SlotMap { epoch: known.epoch, ..map.clone() };
        machine.slot_map().is_none_or(|known| known.epoch < map.epoch && differs(known))
    });
    let map = map.map(|map| MigrationCommand::SetMap(map).into());
    if placed.is_retired() {
        return Vec::from_iter(map);
    }
    let version = topology.version();
    let settings = shard_settings(topology);
    let known = machine.cluster_info();
    let info = topology.cluster_info();
    let lacks_info =
        known.epoch <= info.epoch && (&known.owners, &known.defaults) != (&info.owners, &info.defaults);
    let slots: Vec<_> = placed.slots.as_slice().iter().map(|range| (range.first(), range.last())).collect();
    // After its first migration, only migrations change the slots of a shard.
    let lacks_slots = machine.slot_epoch() == 0 && slots != machine.bounds().slots;
    let mut missing = Vec::new();
    if machine.version() < version {
        missing.push(Command::Version(version));
    }
    if machine.settings() != settings {
        missing.push(Command::Configure(settings));
    }
    if lacks_info {
        missing.push(Command::ClusterInfo(Box::new(info)));
    }
    if lacks_slots {
        missing.push(Command::Bound(Bound::Slots(slots)));
    }
    // The role precedes the slot map, so a new shard has it before it gets any slot.
    if machine.role().epoch < topology.standby().assigned.epoch {
        missing.push(topology.standby().role_command());
    }
    missing.extend(map);
    missing
}

/// Reconciles the shards until the node stops.
pub async fn follow(cluster: Arc<ClusterHandle>, shards: Arc<Shards>, stopping: CancellationToken) {
    stopping.run_until_cancelled(reconcile_forever(&cluster, &shards)).await;
}

async fn reconcile_forever(cluster: &ClusterHandle, shards: &Shards) {
    let mut rounds = cluster.raft.ticks(RECONCILE_INTERVAL);
    let mut map_rounds = cluster.raft.ticks(SLOT_MAP_INTERVAL);
    let mut topologies = cluster.watch_topology();
    // Proposals are not awaited, so that a shard without a quorum does not keep the others fenced.
    let mut in_flight = BTreeMap::new();
    loop {
        let is_full_round = tokio::select! {
            biased;
            _ = rounds.tick() => true,
            () = sleep(INITIAL_RECONCILE_INTERVAL), if is_initializing(cluster, shards) => true,
            _ = map_rounds.tick(), if cluster.topology().has_migrated() => false,
            Ok(()) = topologies.changed() => false,
        };
        let topology = cluster.topology();
        if topology.has_migrated() {
            shards.clients.retain(|shard| !topology.is_shard_removed(shard));
        } else if !is_full_round {
            continue;
        }
        in_flight.retain(|shard, proposal: &mut SubmitFuture| {
            let ended = proposal.now_or_never();
            if let Some(Err(error)) = &ended {
                tracing::warn!(%shard, %error, "could not apply cluster settings to shard; will retry");
            }
            ended.is_none()
        });
        for replica in shards.host.led_replicas() {
            // Read for each shard: a CONFIG SET in the meantime must not be undone.
            let topology = cluster.topology();
            let shard = replica.shard();
            let mut commands = replica.with_machine(|machine| missing_commands(&topology, shard, machine));
            if is_full_round && cluster.raft.has_caught_up() && !in_flight.contains_key(&shard) {
                commands.extend(policies::suspensions(&replica, &topology));
            } else {
                // Settings have no epoch, so a stale topology would restore old ones. A slot map and a role have one, and are urgent.
                commands.retain(|command| {
                    matches!(command, Command::Migration(_) | Command::SetRole(_) | Command::Standby(_))
                });
            }
            if !commands.is_empty() {
                in_flight.insert(shard, shards.clients.submit(shard, commands));
            }
        }
    }
}

fn is_initializing(cluster: &ClusterHandle, shards: &Shards) -> bool {
    let topology = cluster.topology();
    let lacks_slots = |replica: &Arc<Replica>| {
        topology.slot_epoch(replica.shard()) == 0
            && topology.shard(replica.shard()).is_some_and(|shard| !shard.slots.is_empty())
            && replica.with_machine(|machine: &Machine| machine.bounds().slots.is_empty())
    };
    let is_too_old = |replica: &Arc<Replica>| {
        topology.shard(replica.shard()).is_some_and(|shard| !shard.is_retired())
            && replica.with_machine(Machine::version) < cluster.raft.required_version()
    };
    !cluster.raft.has_caught_up()
        || topology.slot_owners().any(|shard| !shard.is_bootstrapped)
        || cluster.raft.replicas().iter().any(lacks_slots)
        || shards.host.led_replicas().iter().any(is_too_old)
}

#[cfg(test)]
mod tests {
    use rivermark_cluster::command::Bootstrap;
    use rivermark_cluster::{self as cluster, Command as Change, Node, NodeState, Setting, Step};
    use rivermark_commands::{Batch, NoBlobs, PartBuilder};
    use rivermark_types::{NodeId, SessionId, UnixMillis, versions};

    use super::*;

    const SHARD: ShardId = ShardId::new(1);

    fn metadata_at(version: u32) -> cluster::Machine {
        let rpc_address = "host:1".to_owned();
        let resp_address = "host:2".to_owned();
        let id = NodeId::new(1);
        let resp_tls_address = String::new();
        let http_address = String::new();
        let node =
            Node { id, rpc_address, resp_address, resp_tls_address, http_address, state: NodeState::Active };
        let bootstrap = Bootstrap { cluster_id: 1, nodes: vec![node], shards: 2, replication: 1 };
        let mut metadata = cluster::Machine::new();
        metadata.apply(&Change::BootstrapAt { bootstrap, version });
        metadata.apply(&Change::MarkBootstrapped([SHARD, ShardId::new(2)].into()));
        metadata
    }

    /// Applies the missing commands, and returns their names.
    fn reconcile(topology: &Topology, machine: &mut Machine) -> String {
        let mut names = Vec::new();
        for command in missing_commands(topology, SHARD, machine) {
            let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
            part.push(&command);
            let batch = Batch { stamp: UnixMillis::new(1).into(), parts: vec![part.finish()] };
            machine.try_apply(&batch, &NoBlobs).expect("nothing is cold");
            names.extend(format!("{command:?}").split('(').next().map(str::to_owned));
        }
        assert_eq!(missing_commands(topology, SHARD, machine), []);
        names.join(" ")
    }

    #[test]
    fn a_new_shard_gets_its_version_and_its_slots() {
        let topology = metadata_at(versions::PREVIOUS).topology();
        assert_eq!(reconcile(&topology, &mut Machine::new(Settings::default())), "Version ClusterInfo Bound");
        assert_eq!(missing_commands(&topology, ShardId::new(3), &Machine::new(Settings::default())), []);
    }

    #[test]
    fn only_a_change_that_concerns_the_shard_costs_a_command() {
        let mut metadata = metadata_at(8);
        let mut machine = Machine::new(Settings::default());
        let first = metadata.topology();
        reconcile(&first, &mut machine);
        let slots = first.shards()[&SHARD].slots.clone();
        let steps = vec![Step::BeginMigration { source: SHARD, target: ShardId::new(2), slots }];
        let mut previous = Arc::clone(&first);
        for (change, expected) in [
            (Change::TakeSteps { epoch: first.epoch(), steps }, "Migration"),
            (Change::SetSettings([(Setting::PipelineOrder, 1)].into()), ""),
            (Change::SetSettings([(Setting::StreamNodeMaxEntries, 7)].into()), "Configure"),
            (Change::RaiseVersion { version: 9, supported_by: [NodeId::new(1)].into() }, "Version"),
            (Change::AbortMigration(first.epoch() + 1), "Migration"),
        ] {
            previous = metadata.topology();
            metadata.apply(&change).into_result().expect("it is valid");
            assert_eq!(reconcile(&metadata.topology(), &mut machine), expected, "{change:?}");
        }
        assert_eq!(reconcile(&previous, &mut machine), "", "a stale topology raises no fence");
    }
}
