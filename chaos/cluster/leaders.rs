//! Which node led which shard during the run, according to the nodes.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{JoinHandle, sleep};
use std::time::Duration;

use anyhow::{Context, Result};
use rivermark_chaos::Recorder;
use serde::Serialize;

const INTERVAL: Duration = Duration::from_millis(250);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The leaders at one moment: node ids by shard, none for a shard without a known leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Leaders {
    /// On the history's clock.
    pub at_ns: u64,
    /// Shards of streams only.
    pub of: BTreeMap<u64, Option<u64>>,
}

/// Polls the nodes for the current leaders.
pub struct Observer {
    stop: Arc<AtomicBool>,
    poller: JoinHandle<Vec<Leaders>>,
}

impl Observer {
    /// Starts polling. Each poll uses the first node that responds.
    pub fn start(recorder: &Arc<Recorder>, http_ports: Vec<u16>) -> Self {
        let (stop, recorder) = (Arc::new(AtomicBool::new(false)), Arc::clone(recorder));
        let stopped = Arc::clone(&stop);
        let poller = std::thread::spawn(move || {
            let mut seen: Vec<Leaders> = Vec::new();
            while !stopped.load(Ordering::Relaxed) {
                if let Some(of) = http_ports.iter().find_map(|port| leaders(*port).ok())
                    && seen.last().is_none_or(|last| last.of != of)
                {
                    seen.push(Leaders { at_ns: recorder.now_ns(), of });
                }
                sleep(INTERVAL);
            }
            seen
        });
        Self { stop, poller }
    }

    /// Every change that was observed.
    pub fn finish(self) -> Vec<Leaders> {
        self.stop.store(true, Ordering::Relaxed);
        self.poller.join().unwrap_or_default()
    }
}

/// The status of the cluster, according to one node.
pub fn status(port: u16) -> Result<serde_json::Value> {
    let mut stream = TcpStream::connect_timeout(&SocketAddr::from(([127, 0, 0, 1], port)), REQUEST_TIMEOUT)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    stream.write_all(b"GET /v1/status HTTP/1.0\r\nHost: chaos\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let (_, body) = response.split_once("\r\n\r\n").context("the HTTP response has no body")?;
    Ok(serde_json::from_str(body)?)
}

fn leaders(port: u16) -> Result<BTreeMap<u64, Option<u64>>> {
    let status = status(port)?;
    let shards = status["shards"].as_array().context("the status has no list of shards")?.iter();
    let leaders = shards.filter_map(|shard| Some((shard["id"].as_u64()?, shard["leader"].as_u64())));
    Ok(leaders.filter(|(id, _)| *id != 0).collect())
}
