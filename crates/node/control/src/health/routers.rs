//! The routers that poll this node for its status. The topology does not contain them, and operators want to see them.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_wire::peer::{Router, Workload};
use tokio::time::Instant;

/// A router that has not polled for this long counts as gone. Routers poll every few seconds.
const EXPIRY: Duration = Duration::from_secs(15);
/// Bounds the memory, because anyone who can act as a node could invent routers.
const ROUTERS_MAX: usize = 1024;

/// When a router last polled, and what it reported.
type Poll = (Instant, Router, Option<Workload>);

#[derive(Debug, Default)]
pub struct Routers(Mutex<BTreeMap<u64, Poll>>);

impl Routers {
    pub fn record(&self, router: Router, workload: Option<Workload>) {
        let mut recent = self.0.lock();
        if recent.len() < ROUTERS_MAX || recent.contains_key(&router.node) {
            recent.insert(router.node, (Instant::now(), router, workload));
        }
    }

    pub fn recent(&self) -> Vec<Router> {
        let mut recent = self.0.lock();
        recent.retain(|_, (at, ..)| at.elapsed() < EXPIRY);
        recent.values().map(|(_, router, _)| router.clone()).collect()
    }

    /// Routers of earlier releases send none.
    pub fn workloads(&self) -> Vec<Workload> {
        let recent = self.0.lock();
        let alive = recent.values().filter(|(at, ..)| at.elapsed() < EXPIRY);
        alive.filter_map(|(.., workload)| workload.clone()).collect()
    }
}
