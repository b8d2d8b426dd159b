//! The faults, and which of them can be combined.

use std::fmt;
use std::ops::Range;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// A command is applied, and its connection breaks before the reply
    LostReply,
    /// A node is killed with SIGKILL
    Kill,
    /// All nodes are killed at once
    KillAll,
    /// A node is frozen with SIGSTOP; its connections stay open
    Pause,
    /// A node cannot reach the other nodes; its clients stay connected
    Partition,
    /// A node can send to the other nodes, but receives nothing from them
    OneWayPartition,
    /// All traffic of a node is delayed by 100 to 200 ms each way
    SlowNetwork,
    /// A node is killed, and starts again with an empty directory
    LostDisk,
    /// One node after another is stopped with SIGTERM and started again
    RollingRestart,
    /// A node is stopped with SIGTERM
    Restart,
    /// A node hands the shards that it leads to other nodes
    TransferLeader,
    /// A new node joins, takes its share of the replicas, and is removed again
    AddNode,
    /// A node is stopped, and one of its files is truncated or has a bit flipped
    Corruption,
    /// A node loses its disk, and another is killed while it is being rebuilt
    InterruptedRebuild,
    /// A node is killed, and starts again with an older copy of its directory
    RestoredDirectory,
    /// The number of shards doubles, and later returns to what it was
    Reshard,
    /// Each operation on the disk of a node takes two seconds
    SlowDisk,
    /// The named programs are killed with SIGKILL, and started again
    KillProgram,
    /// The other nodes cannot connect to a node; its own connections to them still work
    ClosedPort,
}

use FaultKind::*;

impl FaultKind {
    /// The faults of a run without `--faults`. The others test Rivermark more than they test its clients.
    pub const DEFAULT: [Self; 9] =
        [LostReply, Kill, KillAll, Pause, Partition, OneWayPartition, SlowNetwork, LostDisk, RollingRestart];

    /// Whether it affects the cluster, unless a node is named.
    pub fn is_cluster_wide(self) -> bool {
        matches!(self, LostReply | KillAll | RollingRestart | AddNode | Reshard | KillProgram)
    }

    /// Whether its node serves no client until it is healed, while the other nodes do.
    pub fn disables_one_node(self) -> bool {
        matches!(self, Kill | Pause | Partition | OneWayPartition | LostDisk | Restart | Corruption)
    }

    /// Whether it concerns a node's data or its leadership more than its connections.
    pub fn is_for_leader(self) -> bool {
        matches!(
            self,
            LostDisk
                | TransferLeader
                | Corruption
                | InterruptedRebuild
                | RestoredDirectory
                | SlowDisk
                | ClosedPort
        )
    }

    fn is_in_network(self) -> bool {
        matches!(self, LostReply | Partition | OneWayPartition | SlowNetwork | ClosedPort)
    }

    /// Either it needs a quorum to finish, or it could destroy a second copy of the data.
    fn needs_healthy_cluster(self) -> bool {
        !self.is_in_network() && !matches!(self, Kill | KillAll | Pause | Restart | SlowDisk | KillProgram)
    }

    pub fn description(self) -> String {
        let value = self.to_possible_value();
        value.as_ref().and_then(|value| value.get_help()).map(ToString::to_string).unwrap_or_default()
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().expect("no kind is skipped").get_name())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    pub kind: FaultKind,
    /// `None` for all nodes.
    pub node: Option<u16>,
}

impl Fault {
    /// A fault as a user asks for it. Without a node it hits node 1, which `REDIS_URL` names.
    ///
    /// # Errors
    /// If the node does not exist, or the fault cannot be limited to one.
    pub fn requested(kind: FaultKind, node: Option<u16>, nodes: u16) -> anyhow::Result<Self> {
        match node {
            Some(node) if !(1..=nodes).contains(&node) => {
                anyhow::bail!("there is no node {node}: choose one from 1 to {nodes}")
            }
            Some(_) if kind.is_cluster_wide() && kind != LostReply => {
                anyhow::bail!("{kind} affects the whole cluster: leave out --node")
            }
            None if !kind.is_cluster_wide() => Ok(Self { kind, node: Some(1) }),
            node => Ok(Self { kind, node }),
        }
    }

    pub fn hits(self, node: u16) -> bool {
        self.node.is_none_or(|own| own == node)
    }

    /// Whether `active` must be healed before this fault can be injected.
    pub fn conflicts_with(self, active: Self) -> bool {
        let stops_same_node = !self.kind.is_in_network()
            && !active.kind.is_in_network()
            && self.node.is_some_and(|node| active.hits(node) || active.kind == InterruptedRebuild)
            && !matches!(active.kind, Reshard | KillProgram);
        (self == active && self.kind != KillProgram) || self.kind.needs_healthy_cluster() || stops_same_node
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.kind)?;
        self.node.map_or(Ok(()), |node| write!(f, " of node {node}"))
    }
}

/// A fault that was injected, for the report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FaultSpan {
    pub name: String,
    pub description: String,
    pub node: Option<u16>,
    pub injected_ns: u64,
    /// When its repair began, if it had disabled one node until then.
    pub node_down_until_ns: Option<u64>,
    /// When all nodes served again.
    pub healed_ns: u64,
}

/// The times in which no program could have made progress, because it was dead or two nodes were down. They do not overlap.
pub fn outages(faults: &[FaultSpan]) -> Vec<Range<u64>> {
    let kind = |fault: &FaultSpan| FaultKind::from_str(&fault.name, false).ok();
    let is_down = |fault: &FaultSpan| kind(fault).is_some_and(FaultKind::disables_one_node);
    let mut outages: Vec<Range<u64>> = Vec::new();
    for (position, fault) in faults.iter().enumerate() {
        let mut active =
            faults[..position].iter().rev().take_while(|earlier| earlier.healed_ns > fault.injected_ns);
        let is_second =
            is_down(fault) && active.any(|earlier| is_down(earlier) && earlier.node != fault.node);
        if is_second || matches!(kind(fault), Some(KillAll | KillProgram | InterruptedRebuild)) {
            outages.push(fault.injected_ns.max(outages.last().map_or(0, |last| last.end))..fault.healed_ns);
        }
    }
    outages
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_combine_unless_they_stop_the_same_node_or_need_a_healthy_cluster() {
        let fault = |kind, node| Fault::requested(kind, node, 3).expect("valid");
        for (new, active, conflicts) in [
            (fault(Kill, Some(2)), fault(Kill, None), false),
            (fault(Kill, Some(1)), fault(Partition, Some(1)), false),
            (fault(LostReply, None), fault(Pause, None), false),
            (fault(KillAll, None), fault(Pause, None), false),
            (fault(Kill, Some(2)), fault(LostDisk, Some(1)), false),
            (fault(Kill, Some(2)), fault(Reshard, None), false),
            (fault(Reshard, None), fault(Kill, Some(2)), true),
            (fault(Pause, Some(1)), fault(Kill, None), true),
            (fault(Kill, Some(2)), fault(KillAll, None), true),
            (fault(Partition, Some(1)), fault(Partition, None), true),
            (fault(LostDisk, Some(2)), fault(LostDisk, Some(1)), true),
            (fault(RollingRestart, None), fault(SlowNetwork, None), true),
        ] {
            assert_eq!(new.conflicts_with(active), conflicts, "{new} during {active}");
        }
        for (kind, node) in [(Kill, 0), (Kill, 4), (KillAll, 1)] {
            assert!(Fault::requested(kind, Some(node), 3).is_err(), "{kind} {node}");
        }
    }
}
