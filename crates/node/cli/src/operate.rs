//! The subcommands that change a running cluster. Those that move replicas or slots are in [`goal`].

mod clocks;
mod goal;
mod preview;
mod progress;
pub mod rpc;
mod split;

use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use futures_util::future::join_all;
use rivermark_cluster::logins::LoginRole;
use rivermark_cluster::{Command, Departure, GoalChange, Node, NodeState, Shard, Topology, prefer_leader};
use rivermark_config::{InitialNode, Role};
use rivermark_control::health::status::LocalNodeInfo;
use rivermark_input::{ConnectionArguments, HttpAddress};
use rivermark_inspect::status::ClusterStatus;
use rivermark_output::result::{self, json};
use rivermark_output::{human, say};
use rivermark_raft::check_upgrade_window;
use rivermark_raft::{AdminClient, RecoveryPlan, RecoveryRefusal};
use rivermark_types::versions::PROTOCOL_VERSION;
use rivermark_types::{NodeId, ShardId, Slot, UnixMillis};
use tokio::time::{Instant, sleep};

use self::goal::GoalRunner;
use self::rpc::{Needs, POLL_INTERVAL, operator, status, try_connecting};
use self::split::Requester;
use crate::admin::{RESPONSE_TIMEOUT, ask, endpoint};
use crate::args::{OperateArguments, OperateTarget, WaitFor};
use crate::client::Client;

const SHARDS_UPGRADED_WITHIN: Duration = Duration::from_secs(30);
/// Long enough for an election, or for most moves between shards.
const RETRY_FOR: Duration = Duration::from_secs(15);
/// A kubelet updates the files of a ConfigMap within this time.
const GOAL_FILES_AGREE_WITHIN: Duration = Duration::from_secs(120);
/// The cluster applies an edit within this time after the files agree.
const GOAL_FILE_ADOPTED_WITHIN: Duration = Duration::from_secs(3);

/// # Errors
/// The cluster cannot be reached or refuses, or the change takes longer than the caller wants to wait.
pub async fn run(arguments: &OperateArguments) -> anyhow::Result<()> {
    let needs = match arguments {
        OperateArguments::Recover { .. } => Needs::Secret,
        _ => Needs::Role(LoginRole::Operator),
    };
    let operation = Operation::open(arguments.target(), needs).await?;
    let performed = operation.perform(arguments).await;
    if result::is_wanted() {
        // The queried node may be the one that was removed.
        result::record(json!({ "status": status(&operation.client).await.ok() }));
    }
    performed
}

/// Finishes the upgrade of a cluster that an earlier release has left. Returns false if there was none to finish.
///
/// # Errors
/// The cluster cannot be reached, or refuses.
pub async fn finish_upgrade_if_needed(connection: &ConnectionArguments) -> anyhow::Result<bool> {
    let client = Client::open(connection, endpoint).await?;
    if status(&client).await?.cluster_version >= Some(PROTOCOL_VERSION) {
        return Ok(false);
    }
    let operator = operator(&client, connection, Needs::Role(LoginRole::Operator)).await?;
    Operation { operator, client, wait_max: SHARDS_UPGRADED_WITHIN }.raise_version().await?;
    Ok(true)
}

struct Operation {
    operator: AdminClient,
    client: Client,
    wait_max: Duration,
}

impl Operation {
    /// Asks the given node about the cluster.
    async fn open(target: &OperateTarget, needs: Needs) -> anyhow::Result<Self> {
        let client = Client::open(&target.connection, endpoint).await?;
        let operator = operator(&client, &target.connection, needs).await?;
        Ok(Self { operator, client, wait_max: target.wait_max() })
    }

    async fn perform(&self, arguments: &OperateArguments) -> anyhow::Result<()> {
        let depart = |node: &u64, departure| GoalChange::Depart(NodeId::new(*node), departure);
        let (change, goal, is_forced) = match arguments {
            OperateArguments::AddNode { node, target } => {
                return self.add_node(node, &target.connection).await;
            }
            OperateArguments::Cancel { .. } => return self.cancel().await,
            OperateArguments::FinishUpgrade { .. } => return self.finish_upgrade().await,
            OperateArguments::ResetTime { .. } => return self.reset_time().await,
            OperateArguments::Undrain { node, .. } => return self.undrain(NodeId::new(*node)).await,
            OperateArguments::TransferLeader { shard, node, .. } => {
                return self.transfer_leader(ShardId::new(*shard), NodeId::new(*node)).await;
            }
            OperateArguments::Recover { shard, accept_data_loss, accept_wrong_clock, .. } => {
                return self.recover(ShardId::new(*shard), *accept_data_loss, *accept_wrong_clock).await;
            }
            OperateArguments::Scale { nodes, split, .. } => {
                (GoalChange::Scale((*nodes).into()), &split.goal, split.force)
            }
            OperateArguments::SetReplication { replicas, force, goal, .. } => {
                (GoalChange::Replicate(*replicas), goal, *force)
            }
            OperateArguments::Reshard { shards, split } => {
                (GoalChange::Reshard(*shards), &split.goal, split.force)
            }
            OperateArguments::Isolate { key, undo, split } => {
                let slot = Slot::of(key.as_encoded_bytes());
                let change = if *undo { GoalChange::Unisolate(slot) } else { GoalChange::Isolate(slot) };
                (change, &split.goal, split.force)
            }
            OperateArguments::Rebalance { goal } => (GoalChange::Rebalance, goal, false),
            OperateArguments::Drain { node, goal } => (depart(node, Departure::Drain), goal, false),
            OperateArguments::RemoveNode { node, goal } => (depart(node, Departure::Remove), goal, false),
            OperateArguments::ReplaceNode { old, new, goal } => {
                (depart(old, Departure::ReplaceWith(NodeId::new(*new))), goal, false)
            }
        };
        let ends_at_removal = matches!(arguments, OperateArguments::Scale { wait_for: WaitFor::Removal, .. });
        if ends_at_removal && !goal.dry_run {
            self.wait_for_goal_files().await;
        }
        let topology = self.operator.topology().await?;
        let mut requester = Requester { operator: &self.operator, topology, is_forced, requests: Vec::new() };
        let (change, replication) =
            if let OperateArguments::Scale { nodes, shards, keep_shards, replication, .. } = arguments {
                // A chart passes the current number before every upgrade, which must not be completed by that.
                let replication =
                    replication.filter(|wanted| *wanted as usize != requester.topology.replication());
                (requester.add_scale((*nodes).into(), *shards, *keep_shards, replication).await?, replication)
            } else {
                requester.add(change).await?;
                (change, None)
            };
        if let OperateArguments::SetReplication { replicas, accept_wrong_clock: false, .. }
        | OperateArguments::Scale { replication: Some(replicas), accept_wrong_clock: false, .. } =
            arguments
        {
            clocks::check_replication(&self.operator, &self.operator.topology().await?, *replicas).await?;
        }
        let Self { operator, client, wait_max } = self;
        if goal.dry_run {
            return preview::print(&operator.topology().await?, &status(client).await?, change, replication);
        }
        GoalRunner { operator, client, wait_max: *wait_max, change, replication, ends_at_removal }
            .run(requester.requests)
            .await?;
        self.mention_few_replicas().await;
        Ok(())
    }

    /// An earlier edit that has reached only some nodes could otherwise add the removed ones again, just before they are stopped.
    async fn wait_for_goal_files(&self) {
        let differ = async || {
            let hints = status(&self.client).await.map(|status| status.hints).unwrap_or_default();
            hints.iter().any(|hint| hint.kind == "goal-files-differ")
        };
        if differ().await {
            say!("waiting until all nodes have the same goal file");
            let deadline = Instant::now() + GOAL_FILES_AGREE_WITHIN.min(self.wait_max);
            while Instant::now() < deadline && differ().await {
                sleep(POLL_INTERVAL).await;
            }
        }
        sleep(GOAL_FILE_ADOPTED_WITHIN).await;
    }

    /// More nodes do not make a cluster any safer by themselves.
    async fn mention_few_replicas(&self) {
        let hints = status(&self.client).await.map(|status| status.hints).unwrap_or_default();
        for hint in hints.iter().filter(|hint| hint.kind == "few-replicas") {
            say!("{}; {}", hint.what, hint.advice);
        }
    }

    async fn add_node(&self, address: &str, connection: &ConnectionArguments) -> anyhow::Result<()> {
        address.parse::<HttpAddress>().map_err(anyhow::Error::msg)?;
        let connection =
            ConnectionArguments { address: Some(address.to_owned()), ..crate::context::resolve(connection)? };
        let client = Client::open(&connection, endpoint).await?;
        let (info, _): (LocalNodeInfo, _) = ask(&client, "/v1/node", RESPONSE_TIMEOUT).await.context(
 "cannot query the new node; give the HTTP address at which this machine reaches it, such as a published port")?;
        if info.role != Role::Replica {
            bail!("{address} is a router; routers do not need to be added to the cluster");
        }
        // If this program cannot talk to the cluster either, the new node is not to blame.
        let topology = self.operator.topology().await?;
        let id = NodeId::new(info.node.id);
        let node = as_member(info.reachable().clone());
        try_connecting(&node.rpc_address).await.map_err(|reason| {
            anyhow!(
                "node {id} was not added: this machine cannot connect to its RPC address {}: {reason}. Check its \
                 `rpc-address` and `advertise-rpc-address`, or run this command where the nodes can be reached",
                node.rpc_address
            )
        })?;
        let (protocol_version, other_cluster) = self.operator.probe_node(&node).await.map_err(|reason| {
            anyhow!(
                "node {id} was not added: the handshake with its RPC address {} failed: {reason}. Give it the same \
                 `cluster-secret`, or `tls-cluster` and a certificate, as the other nodes, and pass a configuration \
                 file with these settings in `--config`",
                node.rpc_address
            )
        })?;
        if let Some(other) = other_cluster {
            bail!(
                "node {id} was not added: its data directory belongs to another cluster, {other:032x}. Start it with a new, \
                 empty data-dir, and with nodes of this cluster as its initial-nodes"
            );
        }
        if !topology.admits(protocol_version) {
            bail!(
                "node {id} was not added: the cluster uses features of a newer release. Upgrade the node first"
            );
        }
        if self.operator.propose(&Command::AddNode(as_member(info.node))).await? {
            say!("node {id} joined the cluster");
        } else {
            say!("node {id} is already a member of the cluster");
        }
        self.wait_until("the other nodes cannot reach the new node", |status| {
            status.nodes.iter().any(|node| node.id == id.get() && node.reachable)
        })
        .await?;
        say!("it has no replicas yet: assign some with `rivermark cluster rebalance` or `replace-node`");
        self.mention_few_replicas().await;
        Ok(())
    }

    async fn finish_upgrade(&self) -> anyhow::Result<()> {
        let topology = self.operator.current_topology().await?;
        if topology.version() >= PROTOCOL_VERSION {
            self.wait_for_shards_to_upgrade().await?;
            say!("the upgrade is already complete: the cluster has version {}", topology.version());
            return Ok(());
        }
        self.raise_version().await?;
        say!("the upgrade is complete: the cluster has version {PROTOCOL_VERSION}");
        Ok(())
    }

    async fn raise_version(&self) -> anyhow::Result<()> {
        self.operator.finish_upgrade().await.map_err(anyhow::Error::msg)?;
        self.wait_for_shards_to_upgrade().await
    }

    /// Each shard learns the version through its own log, and applies commands as the earlier release did until then.
    async fn wait_for_shards_to_upgrade(&self) -> anyhow::Result<()> {
        let topology = self.operator.current_topology().await?;
        let mut left: Vec<u32> = topology.slot_owners().map(|shard| shard.id.get()).collect();
        let deadline = Instant::now() + SHARDS_UPGRADED_WITHIN;
        loop {
            let replicas =
                self.operator.statuses().await.into_values().flatten().flat_map(|node| node.replicas);
            for upgraded in replicas.filter(|replica| replica.version >= Some(PROTOCOL_VERSION)) {
                left.retain(|shard| *shard != upgraded.shard);
            }
            let Some(shard) = left.first() else { return Ok(()) };
            anyhow::ensure!(
                Instant::now() < deadline,
                "shard {shard} has not applied the new version yet: see `rivermark cluster status`, and run this again"
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    async fn cancel(&self) -> anyhow::Result<()> {
        let topology = self.operator.current_topology().await?;
        if topology.goal().is_empty() {
            say!("the cluster has no goal");
            if topology.dead_nodes().next().is_some() {
                say!(
                    "it rebuilds the replicas of dead nodes all the same: `CONFIG SET rebuild-after-seconds 0` stops that"
                );
            }
            return Ok(());
        }
        self.operator.propose(&Command::SetGoal(GoalChange::Cancel)).await?;
        let steps = if topology.migrations().is_empty() { "moves" } else { "moves and migrations" };
        say!("cancelled the goal ({}); the {steps} in flight will finish", topology.goal());
        Ok(())
    }

    async fn undrain(&self, node: NodeId) -> anyhow::Result<()> {
        // The topologies show which nodes have missed a recovery, and must not get the change.
        self.operator.topology().await?;
        self.operator.propose(&Command::SetNodeState { node, state: NodeState::Active }).await?;
        say!("node {node} is back in service: assign replicas to it with `rivermark cluster rebalance`");
        Ok(())
    }

    async fn transfer_leader(&self, shard: ShardId, node: NodeId) -> anyhow::Result<()> {
        for (shard, replicas) in prefer_leader(&self.operator.topology().await?, shard, node)? {
            say!("setting the preferred leader of shard {shard} to node {}", replicas[0]);
            self.operator.propose(&Command::SetReplicas { shard, replicas }).await?;
        }
        let leads = |status: &ClusterStatus| {
            status.shards.iter().any(|line| line.id == shard.get() && line.leader == Some(node.get()))
        };
        self.wait_until(
            "another node still leads the shard (leaders are kept balanced, and do not move to a very slow disk)",
            leads,
        )
        .await?;
        say!("node {node} leads shard {shard}");
        Ok(())
    }

    async fn wait_until(
        &self,
        pending: &str,
        mut holds: impl FnMut(&ClusterStatus) -> bool,
    ) -> anyhow::Result<()> {
        let deadline = Instant::now() + self.wait_max;
        loop {
            // The queried node may be the one that is restarting.
            if let Ok(status) = status(&self.client).await
                && holds(&status)
            {
                return Ok(());
            }
            if Instant::now() >= deadline {
                bail!(
                    "timed out after {} s: {pending}. The operation continues in the background: see \
                     `rivermark cluster status`",
                    self.wait_max.as_secs()
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// `rivermark cluster reset-time`: returns shards to real time.
///
/// The cluster does not do that by itself, because it cannot tell whether its clocks were wrong before or are wrong now. In the second
/// case, their correction would expire every key that has a deadline.
impl Operation {
    async fn reset_time(&self) -> anyhow::Result<()> {
        let topology = self.operator.current_topology().await?;
        check_upgrade_window(&topology).map_err(anyhow::Error::msg)?;
        // All at once, because a key that is renamed to a shard which is still ahead would expire there.
        let shards: Vec<ShardId> = topology.slot_owners().map(|shard| shard.id).collect();
        let results = join_all(shards.iter().map(|shard| self.reset_shard(&topology, *shard))).await;
        let mut failures = Vec::new();
        for (shard, result) in shards.iter().zip(&results) {
            match result {
                Ok((0, _)) => say!("the time of shard {shard} is not ahead"),
                Ok((back_ms, now)) => say!(
                    "the time of shard {shard} went back by {}, to {} UTC",
                    human::duration(*back_ms),
                    human::utc(now.get())
                ),
                Err(reason) => failures.push(format!("shard {shard} was not reset, because {reason}")),
            }
        }
        if let Some(now) = results.iter().flatten().map(|(_, now)| *now).max() {
            self.operator.change(&Command::ResetTime(now)).await?;
        }
        if !failures.is_empty() {
            bail!("{}. Run the command again", failures.join("; "));
        }
        Ok(())
    }

    async fn reset_shard(&self, topology: &Topology, shard: ShardId) -> Result<(u64, UnixMillis), String> {
        let deadline = Instant::now() + RETRY_FOR.min(self.wait_max);
        loop {
            match self.operator.reset_time(topology, shard).await {
                Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                result => return result,
            }
        }
    }
}

/// `rivermark cluster recover`: says what a recovery may lose, and carries it out.
impl Operation {
    async fn recover(
        &self,
        shard: ShardId,
        accepts_data_loss: bool,
        accepts_wrong_clock: bool,
    ) -> anyhow::Result<()> {
        let topology = self.operator.topology().await?;
        let is_spent =
            topology.shard(shard).is_some_and(Shard::is_retired) && topology.migration_of(shard).is_none();
        let plan = match self.operator.plan_recovery(&topology, shard).await {
            Err(RecoveryRefusal::NoSurvivor(_)) if is_spent => {
                return self.remove(shard, accepts_data_loss).await;
            }
            planned => planned?,
        };
        for line in &describe(&plan) {
            say!("{line}");
        }
        result::record(json!({
            "survivor": plan.recover.recovery.survivor.node().get(),
            "entries_lost": plan.recover.recovery.entries_lost,
            "complete_at_ms": plan.recover.recovery.last_write_at.map(UnixMillis::get),
        }));
        if let Some(fault) = clocks::check(&self.operator, plan.recover.recovery.survivor.node()).await {
            if !accepts_wrong_clock {
                return clocks::refuse(&fault);
            }
            say!("{fault}");
        }
        if shard != ShardId::METADATA && !has_leader(&status(&self.client).await?, ShardId::METADATA) {
            bail!(
                "nothing was changed: shard 0 has no leader either. Run `rivermark cluster recover 0` first"
            );
        }
        confirm(shard, accepts_data_loss)?;
        if check_upgrade_window(&topology).is_err() {
            bail!(
                "nothing was changed: a recovery needs a complete upgrade, and that needs shard 0. Start a majority of the nodes on this \
                 release, or rescue the data directories with `rivermark backup --folder`"
            );
        }
        let recovery = &plan.recover.recovery;
        self.operator.recover(&plan).await?;
        let serves = |status: &ClusterStatus| status.epoch > topology.epoch() && has_leader(status, shard);
        self.wait_until("the shard has no leader yet", serves).await?;
        say!(
            "shard {shard} serves again, from node {}. It gets its other replicas back by itself: see `rivermark cluster status`",
            recovery.survivor.node()
        );
        Ok(())
    }

    async fn remove(&self, shard: ShardId, accepts_data_loss: bool) -> anyhow::Result<()> {
        say!(
            "shard {shard} is retired and has no streams, so it can be removed. Dead letters that it had yet to send are lost"
        );
        confirm(shard, accepts_data_loss)?;
        self.operator.change(&Command::RemoveShard(shard)).await?;
        say!("shard {shard} is removed");
        Ok(())
    }
}

fn as_member(node: InitialNode) -> Node {
    Node {
        id: NodeId::new(node.id),
        rpc_address: node.rpc_address,
        resp_address: node.resp_address,
        resp_tls_address: node.resp_tls_address,
        http_address: node.http_address,
        state: NodeState::Active,
    }
}

fn has_leader(status: &ClusterStatus, shard: ShardId) -> bool {
    status.shards.iter().any(|known| known.id == shard.get() && known.leader.is_some())
}

fn confirm(shard: ShardId, accepts_data_loss: bool) -> anyhow::Result<()> {
    if !accepts_data_loss {
        bail!("nothing was changed. To go on, run `rivermark cluster recover {shard} --accept-data-loss`");
    }
    Ok(())
}

fn describe(plan: &RecoveryPlan) -> Vec<String> {
    let recovery = &plan.recover.recovery;
    let behind = plan.entries_behind;
    let shard = recovery.shard;
    let node = recovery.survivor.node();
    let index = recovery.last_entry.1;
    let mut lines = vec![format!(
        "the best replica of shard {shard} is on node {node}, and its log ends at entry {index}"
    )];
    let silent = |node| {
        format!(
            "node {node} does not respond. If it still has its data, start it instead: then nothing is lost"
        )
    };
    lines.extend(plan.silent.iter().map(silent));
    lines.push(format!(
"the lost nodes must stay stopped while they cannot reach node {node}: among themselves they would serve the old shard, and lose \
         the writes that they take"
));
    if shard == ShardId::METADATA {
        lines.push("shard 0 goes on from the latest users, settings and placement that any node knows. Later changes may be lost".to_owned());
        return lines;
    }
    lines.push(match recovery.entries_lost {
        0 if behind == 0 => "no replica is known to have had more. That knowledge is a second old, or as old as this replica's last \
            contact with its leader".to_owned(),
        0 => format!("another replica is known to have had {} more log entries, which may have been acknowledged", human::count(behind)),
        lost => format!("at least {} log entries with acknowledged writes are lost", human::count(lost)),
    });
    lines.push(match recovery.last_write_at {
        Some(at) => format!("it has every write until {} UTC: later ones may be lost", human::utc(at.get())),
        None => "it has every write until its last snapshot: later ones may be lost".to_owned(),
    });
    lines.push("locks can be granted a second time, and counters and fencing tokens can repeat: stop the programs that rely on them".to_owned());
    lines.push("`*` reuses no id, but lost explicit ids can recur. Jobs whose acknowledgement is lost are delivered again".to_owned());
    lines.push(
        "other shards keep their part of a lost transaction or move. So what has come from them since then is lost whole: dead \
         letters, and streams that were renamed or migrated, with their older entries"
            .to_owned(),
    );
    lines
}
