//! Tests the path to a peer when something that was sent there gets no answer.
//!
//! Heartbeats are small and have their own connection, so they say little about commands and log entries. A probe is larger than
//! any packet, and takes the same connection as those. It has no timeout: on a slow network it arrives late, and on a broken one
//! the connection closes by itself. So slowness is never taken for a failure.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use parking_lot::Mutex;
use rivermark_mux::{self as mux, Inbox, Method};
use rivermark_tasks::spawn;
use rivermark_types::NodeId;
use rivermark_wire::raft as wire;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use crate::node::cluster_view::ClusterView;
use crate::transport::Peers;

/// More than a jumbo frame.
static PADDING: [u8; 10 * 1024] = [0; 10 * 1024];
/// A probe that returns within this time has not waited behind much other data.
const FAST_WITHIN: Duration = Duration::from_millis(250);
/// A connection that was merely reset is open again within this time.
const RETRY_FOR: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How long a result holds. No further probe is sent meanwhile.
const SUCCESS_HOLDS: Duration = Duration::from_secs(1);
/// Long enough for a leader to act on it. A probe that does not get through holds up the small messages behind it.
const FAILURE_HOLDS: Duration = Duration::from_secs(6);
/// If the next probe begins within this time of a failure, the path counts as broken until that probe returns. A probe takes seconds to
/// fail, so the failures that different nodes report might otherwise never hold at the same time.
const FAILURE_RESUMES_WITHIN: Duration = Duration::from_secs(10);

/// What is known about the path to a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Path {
    Fast,
    /// It has not been probed, or it is slow.
    #[default]
    Unknown,
    Broken,
}

pub(crate) struct Probes {
    peers: Arc<Peers>,
    view: Arc<ClusterView>,
    /// The peers that are being probed, or whose result still holds.
    paths: Mutex<BTreeMap<NodeId, Path>>,
    /// When the last probe of a peer has failed, until the next begins.
    failed_at: Mutex<BTreeMap<NodeId, Instant>>,
}

impl Probes {
    pub(crate) fn new(peers: Arc<Peers>, view: Arc<ClusterView>) -> Self {
        Self { peers, view, paths: Mutex::default(), failed_at: Mutex::default() }
    }

    pub(crate) fn path_to(&self, peer: NodeId) -> Path {
        self.paths.lock().get(&peer).copied().unwrap_or_default()
    }

    /// Probes a peer, unless that has just been done.
    pub(crate) fn request(self: &Arc<Self>, peer: NodeId) {
        let mut paths = self.paths.lock();
        if !paths.contains_key(&peer) && self.view.peers.is_up(peer) {
            let failed_at = self.failed_at.lock().remove(&peer);
            let has_just_failed = failed_at.is_some_and(|at| at.elapsed() < FAILURE_RESUMES_WITHIN);
            paths.insert(peer, if has_just_failed { Path::Broken } else { Path::Unknown });
            spawn(Arc::clone(self).run(peer));
        }
    }

    async fn run(self: Arc<Self>, peer: NodeId) {
        let mut up = self.view.peers.up();
        // A peer that is down counts as unreachable anyway, and may come back as a new process.
        tokio::select! {
            () = self.probe_and_hold(peer) => {}
            _ = up.wait_for(|up| !up.contains(&peer)) => {
                self.failed_at.lock().remove(&peer);
            }
        }
        self.paths.lock().remove(&peer);
    }

    async fn probe_and_hold(&self, peer: NodeId) {
        let Some(client) = self.peers.mux(peer) else { return };
        let began = Instant::now();
        while let Err(status) = probe(&client).await {
            if began.elapsed() >= RETRY_FOR {
                tracing::warn!(%peer, reason = status.message(), "the peer responds to pings, but a larger message does not get through; \
                    check the MTU and the firewalls between the two nodes");
                self.paths.lock().insert(peer, Path::Broken);
                self.failed_at.lock().insert(peer, Instant::now());
                return sleep(FAILURE_HOLDS).await;
            }
            sleep(RETRY_INTERVAL).await;
        }
        let path = if began.elapsed() < FAST_WITHIN { Path::Fast } else { Path::Unknown };
        self.paths.lock().insert(peer, path);
        sleep(SUCCESS_HOLDS).await;
    }
}

async fn probe(client: &mux::Client) -> Result<(), Status> {
    let request = wire::Probe { padding: PADDING[..].into() };
    match client.connect().await?.call::<_, wire::Probe>(Method::Probe, stream::once(ready(request))).await {
        Ok(mut responses) => responses.next().await.transpose().map(drop),
        // An earlier release has answered.
        Err(status) if status.code() == Code::Unimplemented => Ok(()),
        Err(status) => Err(status),
    }
}

pub(crate) fn answer(requests: Inbox<wire::Probe>) -> impl Stream<Item = Result<wire::Probe, Status>> {
    requests.take(1)
}
