//! The routers that ask this node for its status. The topology does not contain them, and operators want to see them.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_wire::peer::Router;
use tokio::time::Instant;

/// A router that is silent for longer counts as gone. Routers ask every few seconds.
const HEARD_WITHIN: Duration = Duration::from_secs(15);
/// Bounds the memory, because anyone who can speak as a node could invent routers.
const ROUTERS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub struct Routers(Mutex<BTreeMap<u64, (Instant, Router)>>);

impl Routers {
    pub fn hear(&self, router: Router) {
        let mut heard = self.0.lock();
        if heard.len() < ROUTERS_MAX || heard.contains_key(&router.node) {
            heard.insert(router.node, (Instant::now(), router));
        }
    }

    pub fn heard(&self) -> Vec<Router> {
        let mut heard = self.0.lock();
        heard.retain(|_, (at, _)| at.elapsed() < HEARD_WITHIN);
        heard.values().map(|(_, router)| router.clone()).collect()
    }
}
