//! What the active faults do to the bytes between two endpoints.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use rustix::process::{Pid, Signal};
use tokio::sync::watch;

use crate::fault::{Fault, FaultKind};
use crate::process_groups::signal_tree;
use crate::recording::WriteKind;

/// Bytes that arrive while earlier ones are being delayed wait up to twice as long.
const DELAY: Duration = Duration::from_millis(100);
/// After a reply was lost, replies to the same kind of write get through for this long. So a retry succeeds.
const LOSS_INTERVAL_NS: u64 = 500_000_000;

/// The id of a node, or `None` for a client.
pub type Endpoint = Option<u16>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Treatment {
    Forward,
    Delay,
    /// Like packets that are dropped, and retransmitted after the partition.
    Hold,
}

/// `server` is the end that has accepted the connection.
fn treatment(faults: &[Fault], from: Endpoint, to: Endpoint, server: u16) -> Treatment {
    let is_between_nodes = from.is_some() && to.is_some();
    let of_fault = |fault: &Fault| match fault.kind {
        _ if from == to || ![from, to].contains(&fault.node) => Treatment::Forward,
        FaultKind::Partition if is_between_nodes => Treatment::Hold,
        FaultKind::OneWayPartition if is_between_nodes && to == fault.node => Treatment::Hold,
        FaultKind::ClosedPort if is_between_nodes && fault.node == Some(server) => Treatment::Hold,
        FaultKind::SlowNetwork => Treatment::Delay,
        _ => Treatment::Forward,
    };
    faults.iter().map(of_fault).max().unwrap_or(Treatment::Forward)
}

/// Kills programs when a write of theirs has been applied, before they can act on its reply.
pub struct KillPoint {
    pub groups: Vec<Pid>,
    /// The writes at which they were killed before. The first time, only an acknowledgement counts.
    pub used: Vec<WriteKind>,
}

#[derive(Default)]
pub struct Network {
    /// A kill point's `groups` are empty once it has been reached.
    pub kill_point: RefCell<Option<KillPoint>>,
    faults: watch::Sender<Vec<Fault>>,
    /// When a reply to each kind of write was last lost.
    losses: RefCell<BTreeMap<WriteKind, u64>>,
}

impl Network {
    pub fn set_faults(&self, faults: Vec<Fault>) {
        self.faults.send_replace(faults);
    }

    /// Returns when bytes that were just sent arrive.
    pub async fn transmit(&self, from: Endpoint, to: Endpoint, server: u16) {
        let now = treatment(&self.faults.borrow(), from, to, server);
        match now {
            Treatment::Forward => {}
            Treatment::Delay => tokio::time::sleep(DELAY).await,
            Treatment::Hold => {
                let mut changes = self.faults.subscribe();
                // The sender is in `self`, so it is not dropped.
                let _ =
                    changes.wait_for(|faults| treatment(faults, from, to, server) != Treatment::Hold).await;
            }
        }
    }

    pub fn reach_kill_point(&self, write: impl FnOnce() -> Option<WriteKind>) {
        if let Some(KillPoint { groups, used }) = &mut *self.kill_point.borrow_mut()
            && let Some(kind) = write().filter(|_| !groups.is_empty())
            && (kind.is_acknowledgement() || !used.is_empty())
            && used.iter().all(|earlier| !earlier.is_like(&kind))
        {
            for group in groups.drain(..) {
                drop(signal_tree(group, Signal::KILL));
            }
            used.push(kind);
        }
    }

    pub fn drops_replies(&self, node: u16) -> bool {
        self.faults.borrow().iter().any(|fault| fault.kind == FaultKind::LostReply && fault.hits(node))
    }

    /// Decides whether such a node's reply to a write is lost. The writes `behind` it on its connection lose theirs with it.
    pub fn loses_reply(&self, kind: WriteKind, behind: impl Iterator<Item = WriteKind>, now_ns: u64) -> bool {
        let mut losses = self.losses.borrow_mut();
        let is_lost = losses.get(&kind).is_none_or(|last_ns| now_ns >= last_ns + LOSS_INTERVAL_NS);
        if is_lost {
            losses.extend(behind.chain([kind]).map(|kind| (kind, now_ns)));
        }
        is_lost
    }
}

#[cfg(test)]
mod tests {
    use super::Treatment::*;
    use super::*;
    use crate::recording::script::request;

    #[test]
    fn a_fault_affects_only_the_links_of_its_node() {
        let client = None;
        let one = Some(1);
        let two = Some(2);
        let three = Some(3);
        let links = [(one, two), (two, one), (client, one), (one, client), (two, three), (one, one)];
        for (kind, expected) in [
            (FaultKind::Partition, [Hold, Hold, Forward, Forward, Forward, Forward]),
            (FaultKind::OneWayPartition, [Forward, Hold, Forward, Forward, Forward, Forward]),
            (FaultKind::SlowNetwork, [Delay, Delay, Delay, Delay, Forward, Forward]),
            (FaultKind::Pause, [Forward; 6]),
        ] {
            let found = links.map(|(from, to)| treatment(&[Fault { kind, node: one }], from, to, 1));
            assert_eq!(found, expected, "{kind}");
        }
    }

    #[test]
    fn a_closed_port_stops_only_the_connections_that_other_nodes_have_dialed() {
        let faults = [Fault { kind: FaultKind::ClosedPort, node: Some(1) }];
        let at = |server, other| {
            [(Some(1), other), (other, Some(1))].map(|(from, to)| treatment(&faults, from, to, server))
        };
        assert_eq!([at(1, Some(2)), at(2, Some(2)), at(1, None)], [[Hold; 2], [Forward; 2], [Forward; 2]]);
    }

    #[test]
    fn every_stream_loses_replies_and_a_retry_gets_its_reply() {
        let network = Network::default();
        assert!(!network.drops_replies(1));
        network.set_faults(vec![Fault { kind: FaultKind::LostReply, node: Some(1) }]);
        assert!(network.drops_replies(1) && !network.drops_replies(2));
        for (pipeline, ms, expected) in [
            ("XADD a * f 1", 0, true),
            ("XADD a * f 2", 1, false),
            ("XADD a IDMP p 1 * f 1", 2, true),
            ("XACK a g 1-0", 3, true),
            ("XADD b * f 1; XADD c * f 1", 4, true),
            ("XADD c * f 1", 5, false),
            ("XADD a * f 3", 500, true),
        ] {
            let mut kinds = pipeline.split("; ").filter_map(|command| WriteKind::of(&request(command)));
            let first = kinds.next().expect("a write");
            assert_eq!(network.loses_reply(first, kinds, ms * 1_000_000), expected, "{pipeline}");
        }
    }
}
