//! Makes a new handshake with each peer after the certificates have changed.
//!
//! Open connections outlast any certificate, so without that a mistake would show only when a node restarts. A change at either end is
//! found by the node that has made it.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use rivermark_raft::{Dialer, TcpDialer};
use rivermark_types::NodeId;
use rustls::{ClientConfig, Error};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use super::certificates::Certificates;
use super::dialer::handshake;
use super::refusal::Refusal;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// For a peer that was unreachable, or has refused. It may have got new certificates meanwhile.
const RETRY_AFTER: Duration = Duration::from_secs(3);

#[derive(Clone, Debug)]
enum Verdict {
    Accepted,
    Refused(String),
    Unreachable,
}

struct Attempt {
    address: String,
    config: Arc<ClientConfig>,
    at: Instant,
    verdict: Verdict,
}

/// The last attempt with each peer.
#[derive(Default)]
pub struct PeerCheck(Mutex<BTreeMap<NodeId, Attempt>>);

impl PeerCheck {
    /// Tries the peers that have not accepted the present certificates. They are given with their RPC addresses.
    pub async fn run(&self, certificates: &Certificates, peers: BTreeMap<NodeId, String>) {
        let Some(config) = certificates.for_dialing() else { return };
        self.0.lock().retain(|node, _| peers.contains_key(node));
        let is_due = |(node, address): &(NodeId, String)| {
            self.0.lock().get(node).is_none_or(|last| {
                let may_have_changed =
                    !matches!(last.verdict, Verdict::Accepted) && last.at.elapsed() >= RETRY_AFTER;
                may_have_changed || last.address != *address || !Arc::ptr_eq(&last.config, &config)
            })
        };
        let attempt = async |(node, address): (NodeId, String)| {
            let verdict = match timeout(HANDSHAKE_TIMEOUT, connect(&address, Arc::clone(&config))).await {
                Ok(Ok(())) => Verdict::Accepted,
                Ok(Err(error)) => verdict_of(node, &error),
                Err(_) => Verdict::Unreachable,
            };
            let attempt = Attempt { address, config: Arc::clone(&config), at: Instant::now(), verdict };
            self.0.lock().insert(node, attempt);
        };
        let due: Vec<_> = peers.into_iter().filter(is_due).collect();
        join_all(due.into_iter().map(attempt)).await;
    }

    /// Each peer with which a new connection fails, and why.
    pub fn refusals(&self) -> Vec<(NodeId, String)> {
        let refusal = |(node, attempt): (&NodeId, &Attempt)| {
            if let Verdict::Refused(reason) = &attempt.verdict { Some((*node, reason.clone())) } else { None }
        };
        self.0.lock().iter().filter_map(refusal).collect()
    }
}

async fn connect(address: &str, config: Arc<ClientConfig>) -> io::Result<()> {
    let mut connection = handshake(address, TcpDialer.connect(address.to_owned()).await?, config).await?;
    // In TLS 1.3, a client has finished before the server has seen its certificate. A refusal comes with the first read.
    let closed = connection.shutdown().await;
    match connection.read(&mut [0]).await {
        // The peer may drop a connection without a request as it is.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => closed,
        read => read.map(drop),
    }
}

fn verdict_of(peer: NodeId, error: &io::Error) -> Verdict {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(Error::AlertReceived(_)) => {
            Verdict::Refused(format!("node {peer} refuses this node's certificate ({error})"))
        }
        Some(_) if Refusal::of(error).is_some() => {
            Verdict::Refused(format!("this node refuses the certificate of node {peer} ({error})"))
        }
        Some(_) | None => Verdict::Unreachable,
    }
}
