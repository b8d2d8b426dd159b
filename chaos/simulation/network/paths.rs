//! Faults of the connections between nodes that depend on who has dialed, or on the size of a message. Heartbeats get through them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use crate::cluster::{HTTP_PORT, RESP_PORT, name};

/// What gets through a tunnel with a wrong MTU.
pub const PACKET_BYTES_MAX: usize = 1_400;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathFault {
    /// A firewall drops what arrives at the node's RPC port. The connections that the node has dialed still work.
    ClosedPort,
    LargePacketsOut,
    LargePacketsIn,
}

impl PathFault {
    pub const ALL: [Self; 3] = [Self::ClosedPort, Self::LargePacketsOut, Self::LargePacketsIn];
}

impl fmt::Display for PathFault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::ClosedPort => "has its RPC port closed",
            Self::LargePacketsOut => "cannot send large packets",
            Self::LargePacketsIn => "cannot receive large packets",
        })
    }
}

thread_local! {
    static FAULTS: RefCell<BTreeMap<u64, PathFault>> = const { RefCell::new(BTreeMap::new()) };
}

/// `None` repairs the node's paths.
pub fn set(node: u64, fault: Option<PathFault>) {
    FAULTS.with_borrow_mut(|faults| match fault {
        Some(fault) => faults.insert(node, fault),
        None => faults.remove(&node),
    });
}

fn fault_at(ip: IpAddr) -> Option<PathFault> {
    FAULTS.with_borrow(|faults| {
        faults.iter().find(|(node, _)| turmoil::lookup(name(**node)) == ip).map(|(_, it)| *it)
    })
}

pub(super) fn is_closed(address: &str) -> bool {
    let is_at = |node: u64| address.split(':').next() == Some(&name(node));
    FAULTS.with_borrow(|faults| {
        faults.iter().any(|(node, fault)| *fault == PathFault::ClosedPort && is_at(*node))
    })
}

/// Whether a write of this size is lost. As in TCP, nothing that follows it arrives either.
pub(super) fn drops((own, peer): (SocketAddr, SocketAddr), has_dialed: bool, bytes: usize) -> bool {
    if [own, peer].iter().any(|end| [RESP_PORT, HTTP_PORT].contains(&end.port())) {
        return false;
    }
    let is_large = bytes > PACKET_BYTES_MAX;
    is_large && fault_at(own.ip()) == Some(PathFault::LargePacketsOut)
        || match fault_at(peer.ip()) {
            Some(PathFault::ClosedPort) => has_dialed,
            Some(PathFault::LargePacketsIn) => is_large,
            Some(PathFault::LargePacketsOut) | None => false,
        }
}
