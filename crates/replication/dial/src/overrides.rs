//! Addresses that take the place of a name's lookup while name servers still have an outdated one in their caches.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// By `host:port`.
static OVERRIDES: Mutex<BTreeMap<String, Weak<SocketAddr>>> = Mutex::new(BTreeMap::new());

/// The name leads to this address until all of these are dropped, or another address is set.
pub struct Override(Arc<SocketAddr>);

impl Override {
    pub fn set(name: &str, address: SocketAddr) -> Self {
        let held = Arc::new(address);
        let mut overrides = OVERRIDES.lock();
        overrides.retain(|_, address| address.strong_count() > 0);
        overrides.insert(name.to_owned(), Arc::downgrade(&held));
        Self(held)
    }

    /// Shares the one that is in force.
    pub fn of(name: &str) -> Option<Self> {
        OVERRIDES.lock().get(name)?.upgrade().map(Self)
    }

    pub fn address(&self) -> SocketAddr {
        *self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_name_has_the_latest_address_for_as_long_as_anybody_holds_that() {
        const NAME: &str = "localhost:7";
        let resolved = async || crate::resolve(NAME).await.unwrap().addresses().to_vec();
        let usual = resolved().await;
        let [old, new] = [8, 9].map(|last| SocketAddr::from(([127, 0, 0, last], 7)));
        let outdated = Override::set(NAME, old);
        let first = Override::set(NAME, new);
        let second = Override::of(NAME).unwrap();
        drop(first);
        assert_eq!(resolved().await, [new]);
        drop(second);
        assert_eq!(resolved().await, usual);
        drop(outdated);
    }
}
