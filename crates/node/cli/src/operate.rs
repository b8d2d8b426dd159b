//! `rivermark cluster add-node | remove-node | replace-node | drain | rebalance | transfer-leader`: moves
//! replicas and leaders while the cluster runs, one shard after the other, and shows the progress.
//!
//! The changes are proposed to the metadata shard. The leaders of the shards carry them out, even if this
//! program no longer watches.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use rivermark_cluster::placement::{self, Move};
use rivermark_cluster::{Command, Node, NodeState};
use rivermark_config::{Config, InitialNode, Role};
use rivermark_input::{ConnectionArguments, HttpAddress};
use rivermark_output::{remark, say};
use rivermark_raft::{Dialer, Operator, TcpDialer};
use rivermark_server::health::checks::is_membership_settled;
use rivermark_server::health::status::{ClusterStatus, NodeSelf, ShardStatus};
use rivermark_server::security::secret::ClusterSecret;
use rivermark_server::security::tls::Certificates;
use rivermark_server::startup::platform;
use rivermark_types::{NodeId, ShardId};
use tokio::time::Instant;

use crate::admin::{ANSWER_MAX, ask, endpoint};
use crate::args::{OperateArguments, OperateTarget};
use crate::client::Client;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// # Errors
/// The cluster cannot be reached or refuses, or the change takes longer than the caller wants to wait.
pub async fn run(arguments: &OperateArguments) -> anyhow::Result<()> {
    Operation::open(arguments.target()).await?.perform(arguments).await
}

struct Operation {
    operator: Operator,
    client: Client,
    wait_max: Duration,
}

impl Operation {
    /// Asks the given node about the cluster.
    async fn open(target: &OperateTarget) -> anyhow::Result<Self> {
        let client = Client::open(&target.connection, endpoint).await?;
        let operator = operator(&client, &target.connection).await?;
        let wait_max = Duration::from_secs(target.wait_seconds);
        Ok(Self { operator, client, wait_max })
    }

    async fn perform(&self, arguments: &OperateArguments) -> anyhow::Result<()> {
        match arguments {
            OperateArguments::AddNode { node, target } => self.add_node(node, &target.connection).await,
            OperateArguments::Drain { node, .. } => self.drain(NodeId::new(*node)).await,
            OperateArguments::Undrain { node, .. } => self.undrain(NodeId::new(*node)).await,
            OperateArguments::RemoveNode { node, .. } => self.remove_node(NodeId::new(*node)).await,
            OperateArguments::ReplaceNode { old, new, .. } => {
                self.replace_node(NodeId::new(*old), NodeId::new(*new)).await
            }
            OperateArguments::Rebalance { .. } => self.rebalance().await,
            OperateArguments::TransferLeader { shard, node, .. } => {
                self.transfer_leader(ShardId::new(*shard), NodeId::new(*node)).await
            }
        }
    }

    async fn add_node(&self, address: &str, connection: &ConnectionArguments) -> anyhow::Result<()> {
        address.parse::<HttpAddress>().map_err(anyhow::Error::msg)?;
        let connection = ConnectionArguments { address: Some(address.to_owned()), ..connection.clone() };
        let client = Client::open(&connection, endpoint).await?;
        let (NodeSelf { role, node, .. }, _) = ask(&client, "/v1/node", ANSWER_MAX).await?;
        if role != Role::Replica {
            bail!("{address} is a router: routers need not be added");
        }
        let (id, node) = (NodeId::new(node.id), as_member(node));
        // A slow lookup must not use up the timeout of the greeting, which reuses its result.
        rivermark_dial::resolve(&node.rpc_address).await?;
        let (speaks, other_cluster) = self.operator.greet(&node).await.map_err(|reason| {
            anyhow!(
                "node {id} cannot be spoken to as a node, at {}: {reason}. It was not added: give it the `cluster-secret`, or \
                 `tls-cluster` and a certificate, that the other nodes have, and name a configuration with them by `--config`",
                node.rpc_address
            )
        })?;
        if let Some(other) = other_cluster {
            bail!(
                "node {id} was not added: its data directory belongs to another cluster, {other:032x}. Start it with a new, \
                 empty data-dir, and with nodes of this cluster as its initial-nodes"
            );
        }
        if !self.operator.topology().await?.admits(speaks) {
            bail!(
                "node {id} was not added: the cluster uses features of a later release. Upgrade the node first"
            );
        }
        if self.operator.propose(&Command::AddNode(node)).await? {
            say!("node {id} is of the cluster now");
        } else {
            say!("node {id} was of the cluster already");
        }
        self.until("the node does not answer the others", |status| {
            status.nodes.iter().any(|node| node.id == id.get() && node.reachable)
        })
        .await?;
        say!("it holds nothing yet: `rivermark cluster rebalance` or `replace-node` gives it replicas");
        Ok(())
    }

    async fn drain(&self, node: NodeId) -> anyhow::Result<()> {
        // The plan comes first, because a node that cannot be emptied should not stop taking work.
        placement::moves_off(&self.operator.topology().await?, node)?;
        self.set_state(node, NodeState::Draining).await?;
        say!("node {node} takes no further work");
        let plan = placement::moves_off(&self.operator.topology().await?, node);
        if plan.is_err() {
            // Other nodes were drained in the meantime.
            self.set_state(node, NodeState::Active).await?;
        }
        self.carry_out(plan?).await?;
        self.until("it still leads", |status| {
            status.nodes.iter().all(|known| known.id != node.get() || known.leads.is_empty())
        })
        .await?;
        say!("node {node} holds nothing");
        Ok(())
    }

    async fn undrain(&self, node: NodeId) -> anyhow::Result<()> {
        self.set_state(node, NodeState::Active).await?;
        say!("node {node} takes work again: `rivermark cluster rebalance` gives it replicas");
        Ok(())
    }

    async fn remove_node(&self, node: NodeId) -> anyhow::Result<()> {
        self.drain(node).await?;
        self.operator.propose(&Command::RemoveNode(node)).await?;
        say!("node {node} is no longer of the cluster: stop its process, never use its id again");
        Ok(())
    }

    async fn replace_node(&self, old: NodeId, new: NodeId) -> anyhow::Result<()> {
        let plan = placement::moves_between(&self.operator.topology().await?, old, new)?;
        self.set_state(old, NodeState::Draining).await?;
        self.carry_out(plan).await?;
        self.operator.propose(&Command::RemoveNode(old)).await?;
        say!("node {new} holds what node {old} held; {old} is no longer of the cluster");
        Ok(())
    }

    async fn rebalance(&self) -> anyhow::Result<()> {
        let plan = placement::moves_to_balance(&self.operator.topology().await?);
        if plan.is_empty() {
            say!("replicas are even already");
            return Ok(());
        }
        self.carry_out(plan).await
    }

    async fn transfer_leader(&self, shard: ShardId, node: NodeId) -> anyhow::Result<()> {
        let plan = placement::moves_to_lead(&self.operator.topology().await?, shard, node)?;
        for Move { shard, replicas } in plan {
            say!("shard {shard} prefers node {}", replicas[0]);
            self.operator.propose(&Command::SetReplicas { shard, replicas }).await?;
        }
        let leads = |status: &ClusterStatus| {
            status.shards.iter().any(|line| line.id == shard.get() && line.leader == Some(node.get()))
        };
        self.until("another node leads: leaders are kept even over the nodes", leads).await?;
        say!("node {node} leads shard {shard}");
        Ok(())
    }

    async fn set_state(&self, node: NodeId, state: NodeState) -> anyhow::Result<()> {
        self.operator.propose(&Command::SetNodeState { node, state }).await?;
        Ok(())
    }

    /// Handles one shard after the other, and waits until its new replicas vote.
    async fn carry_out(&self, plan: Vec<Move>) -> anyhow::Result<()> {
        let count = plan.len();
        for (index, Move { shard, replicas }) in plan.into_iter().enumerate() {
            let started = Instant::now();
            let names: Vec<String> = replicas.iter().map(NodeId::to_string).collect();
            say!("{} of {count}: shard {shard} to nodes {}", index + 1, names.join(", "));
            let wanted: BTreeSet<u64> = replicas.iter().map(|node| node.get()).collect();
            self.operator.propose(&Command::SetReplicas { shard, replicas }).await?;
            let mut shown = String::new();
            let placed = |status: &ClusterStatus| {
                let Some(line) = status.shards.iter().find(|line| line.id == shard.get()) else {
                    return false;
                };
                let progress = progress(line);
                if progress != shown {
                    say!("  {progress}");
                    shown = progress;
                }
                line.leader.is_some_and(|leader| wanted.contains(&leader)) && is_placed(line, &wanted)
            };
            self.until("replicas are still being copied", placed).await?;
            say!("  done in {:.1} s", started.elapsed().as_secs_f64());
        }
        Ok(())
    }

    async fn until(
        &self,
        what_is_missing: &str,
        mut holds: impl FnMut(&ClusterStatus) -> bool,
    ) -> anyhow::Result<()> {
        let deadline = Instant::now() + self.wait_max;
        loop {
            // The node that is asked may be the one that restarts.
            if let Ok(status) = status(&self.client).await
                && holds(&status)
            {
                return Ok(());
            }
            if Instant::now() >= deadline {
                bail!(
                    "{what_is_missing}; not waited for longer than {} s. The cluster goes on with it: see \
                     `rivermark cluster status`",
                    self.wait_max.as_secs()
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Finds the cluster of the client's node.
pub async fn operator(client: &Client, connection: &ConnectionArguments) -> anyhow::Result<Operator> {
    let config = connection.config_file().map_err(anyhow::Error::msg)?;
    let status = status(client).await?;
    let cluster_id = u128::from_str_radix(&status.cluster_id, 16)
        .with_context(|| format!("{} has not joined a cluster", client.address()))?;
    let nodes: BTreeMap<NodeId, String> =
        status.nodes.iter().map(|node| (NodeId::new(node.id), node.rpc_address.clone())).collect();
    resolve_ahead(&status).await;
    Ok(Operator::new(dialer(client, config.as_deref()).await?, cluster_id, &nodes))
}

/// Calls to nodes have short timeouts, which a slow name lookup would use up. They reuse the results of these lookups.
async fn resolve_ahead(status: &ClusterStatus) {
    let reachable = status.nodes.iter().filter(|node| node.reachable);
    let lookups = reachable.map(|node| rivermark_dial::resolve(&node.rpc_address));
    for error in futures_util::future::join_all(lookups).await.into_iter().filter_map(Result::err) {
        remark!("{error}");
    }
}

/// Connects to nodes with the secret or the certificates by which nodes recognise each other.
async fn dialer(client: &Client, config: Option<&Path>) -> anyhow::Result<Arc<dyn Dialer>> {
    let found = match config {
        Some(_) => None,
        None => configuration_here(client).await,
    };
    let Some(path) = config.or(found.as_deref()) else { return Ok(Arc::new(TcpDialer)) };
    if found.is_some()
        && std::fs::File::open(path).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
    {
        remark!("{} may hold what nodes prove themselves with, and this user cannot read it", path.display());
        return Ok(Arc::new(TcpDialer));
    }
    let config = Config::load(Some(path), &[])?;
    let certificates = Certificates::load(&config)?.filter(|_| config.tls_cluster);
    Ok(platform::dialer(certificates.as_ref(), ClusterSecret::of(&config)?.as_ref()))
}

/// Returns the configuration file of a node on this machine, as the node reports it.
async fn configuration_here(client: &Client) -> Option<PathBuf> {
    if !client.address().is_local() {
        return None;
    }
    let (NodeSelf { config_file, .. }, _) = ask(client, "/v1/node", ANSWER_MAX).await.ok()?;
    // The node may run in a container with files of its own.
    config_file.filter(|file| file.exists())
}

async fn status(client: &Client) -> anyhow::Result<ClusterStatus> {
    Ok(ask(client, "/v1/status", ANSWER_MAX).await?.0)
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

fn is_placed(shard: &ShardStatus, wanted: &BTreeSet<u64>) -> bool {
    let voters =
        shard.replicas.iter().filter(|replica| matches!(replica.role.as_str(), "leader" | "follower"));
    voters.map(|replica| replica.node).collect::<BTreeSet<u64>>() == *wanted && is_membership_settled(shard)
}

fn progress(shard: &ShardStatus) -> String {
    let parts = shard.replicas.iter().map(|replica| {
        let behind = replica.lag.filter(|_| replica.role == "learner").map(|lag| format!(" ({lag} behind)"));
        format!("{} {}{}", replica.node, replica.role, behind.unwrap_or_default())
    });
    parts.collect::<Vec<_>>().join(", ")
}
