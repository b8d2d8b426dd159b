//! Name lookups that are shared by all callers, and continue when a caller gives up.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::attempts::{Destination, Unanswered};
use crate::throttle::LogThrottle;

/// Each unresponsive name server costs 5 s, and resolv.conf may list three.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);
/// A lookup that takes longer is logged.
const SLOW_LOOKUP: Duration = Duration::from_secs(1);
const REUSE_MIN: Duration = Duration::from_millis(250);
const REUSE_MAX: Duration = Duration::from_secs(15);
const REUSE_PER_LOOKUP_TIME: u32 = 20;

type BlockingLookup = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;
/// Holds `None` while the lookup is in flight.
type SharedLookup = watch::Receiver<Option<Outcome>>;

pub(crate) struct Resolver {
    look_up: Arc<BlockingLookup>,
    /// By `host:port`.
    names: Mutex<BTreeMap<String, (SharedLookup, Unanswered)>>,
    /// By `host:port`, and whether the lookup succeeded.
    log: Arc<LogThrottle<(String, bool)>>,
}

#[derive(Clone)]
struct Outcome {
    addresses: Result<Vec<SocketAddr>, Arc<io::Error>>,
    expires: Instant,
}

impl Resolver {
    pub(crate) fn of_system() -> Self {
        Self::new(Arc::new(|address| Ok(address.to_socket_addrs()?.collect())))
    }

    fn new(look_up: Arc<BlockingLookup>) -> Self {
        Self { look_up, names: Mutex::default(), log: Arc::default() }
    }

    pub(crate) async fn resolve(&self, address: &str) -> io::Result<Destination> {
        if let Ok(literal) = address.parse() {
            return Ok(Destination::new(address, &[literal], Unanswered::default()));
        }
        let (mut lookup, unanswered) = self.join_or_start(address)?;
        let finished = tokio::time::timeout(LOOKUP_TIMEOUT, lookup.wait_for(Option::is_some)).await;
        let Some(outcome) = finished.ok().and_then(|outcome| outcome.ok()?.clone()) else {
            return Err(io::Error::other(format!(
                "cannot resolve {address}: no response within {} s. Check the name servers in /etc/resolv.conf",
                LOOKUP_TIMEOUT.as_secs()
            )));
        };
        Ok(Destination::new(address, &outcome.addresses.map_err(io::Error::other)?, unanswered))
    }

    fn join_or_start(&self, address: &str) -> io::Result<(SharedLookup, Unanswered)> {
        let mut names = self.names.lock();
        let known = names.get(address).cloned();
        let is_current = |lookup: &SharedLookup| {
            lookup.borrow().as_ref().is_none_or(|outcome| Instant::now() < outcome.expires)
        };
        let entry = match known {
            Some((lookup, unanswered)) if is_current(&lookup) => return Ok((lookup, unanswered)),
            Some((_, unanswered)) => (self.start(address)?, unanswered),
            None => (self.start(address)?, Unanswered::default()),
        };
        names.insert(address.to_owned(), entry.clone());
        Ok(entry)
    }

    fn start(&self, address: &str) -> io::Result<SharedLookup> {
        let (sender, receiver) = watch::channel(None);
        let look_up = Arc::clone(&self.look_up);
        let log = Arc::clone(&self.log);
        let address = address.to_owned();
        // Not a blocking task: a runtime waits for those at shutdown, and a lookup cannot be cancelled.
        std::thread::Builder::new().name("name-lookup".to_owned()).spawn(move || {
            let started = Instant::now();
            let addresses = look_up(&address).map_err(|cause| Arc::new(explain(&address, &cause)));
            let now = Instant::now();
            let elapsed = started.elapsed();
            let is_notable = addresses.is_err() || elapsed >= SLOW_LOOKUP;
            if is_notable && let Some(suppressed) = log.admit((address.clone(), addresses.is_ok()), now) {
                match &addresses {
                    Err(error) => tracing::warn!(suppressed, "{error}"),
                    Ok(_) => tracing::warn!(
                        address,
                        ?elapsed,
                        suppressed,
                        "slow name lookup: check that every name server in /etc/resolv.conf responds"
                    ),
                }
            }
            let expires = now + reuse_period(addresses.is_ok(), elapsed);
            sender.send_replace(Some(Outcome { addresses, expires }));
        })?;
        Ok(receiver)
    }
}

/// How long the outcome of a lookup is reused. An address may pass to another container within seconds, so fast lookups are
/// simply repeated. The callers of a slow one have given up, and its addresses must last until they retry.
fn reuse_period(succeeded: bool, elapsed: Duration) -> Duration {
    if succeeded { (elapsed * REUSE_PER_LOOKUP_TIME).clamp(REUSE_MIN, REUSE_MAX) } else { REUSE_MIN }
}

fn explain(address: &str, cause: &io::Error) -> io::Error {
    let own_name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let hint = match address.rsplit_once(':') {
        Some((host, _)) if host.eq_ignore_ascii_case(own_name.trim()) => {
            "That is this machine's own host name: add it to /etc/hosts or DNS, or use an IP address"
        }
        _ if cause.kind() == io::ErrorKind::InvalidInput => "Write it as host:port",
        _ => "Check that the name is in /etc/hosts or DNS, and that the name servers respond",
    };
    io::Error::other(format!("cannot resolve {address}: {cause}. {hint}"))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use futures_util::FutureExt;

    use super::*;

    /// Each lookup blocks until the test sends its result.
    fn scripted() -> (Resolver, Sender<io::Result<Vec<SocketAddr>>>) {
        let (sender, results) = channel();
        let results = Mutex::new(results);
        let look_up =
            move |_: &str| results.lock().recv().unwrap_or_else(|_| Err(io::Error::other("no result")));
        (Resolver::new(Arc::new(look_up)), sender)
    }

    fn loopback(last: u8) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([127, 0, 0, last], 1))]
    }

    #[tokio::test]
    async fn a_lookup_outlives_its_callers_and_is_reused() {
        let (resolver, results) = scripted();
        for _ in 0..3 {
            assert!(resolver.resolve("node:1").now_or_never().is_none());
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
        results.send(Ok(loopback(1))).unwrap();
        // Any further lookup fails.
        drop(results);
        for _ in 0..2 {
            assert_eq!(resolver.resolve("node:1").await.unwrap().addresses(), loopback(1));
        }
    }

    #[tokio::test]
    async fn a_name_is_looked_up_again_after_its_outcome_expires() {
        let (resolver, results) = scripted();
        for result in [Err(io::Error::other("no such name")), Ok(loopback(1)), Ok(loopback(2))] {
            results.send(result).unwrap();
        }
        let expiry = || resolver.names.lock()["node:1"].0.borrow().as_ref().unwrap().expires;
        let error = resolver.resolve("node:1").await.err().unwrap().to_string();
        assert!(error.starts_with("cannot resolve node:1: no such name. Check"), "{error}");
        for last in [1, 2] {
            tokio::time::sleep_until(expiry().into()).await;
            assert_eq!(resolver.resolve("node:1").await.unwrap().addresses(), loopback(last));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stuck_lookup_times_out_and_ip_addresses_need_none() {
        let (resolver, _results) = scripted();
        let started = tokio::time::Instant::now();
        assert_eq!(resolver.resolve("127.0.0.1:1").await.unwrap().addresses(), loopback(1));
        let error = resolver.resolve("node:1").await.err().unwrap().to_string();
        assert!(error.contains("no response within 20 s"), "{error}");
        assert_eq!(started.elapsed(), LOOKUP_TIMEOUT);
    }

    #[test]
    fn only_slow_successful_lookups_are_reused_for_long() {
        for (succeeded, elapsed_ms, reused_ms) in
            [(true, 1, 250), (true, 500, 10_000), (true, 5_000, 15_000), (false, 10_000, 250)]
        {
            assert_eq!(reuse_period(succeeded, Duration::from_millis(elapsed_ms)).as_millis(), reused_ms);
        }
    }
}
