//! Staggered connection attempts on all addresses of a name, as in RFC 8305.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use crate::throttle::LogThrottle;

/// The minimum that RFC 8305 recommends. Nodes are close to each other, and their attempts are short.
const ATTEMPT_DELAY: Duration = Duration::from_millis(100);
/// A caller that gives up sooner may simply have found another route, so shorter waits are not logged.
const LOGGED_WAIT_MIN: Duration = Duration::from_millis(500);

static LOG: LazyLock<LogThrottle<(String, ErrorKind)>> = LazyLock::new(LogThrottle::default);

/// The addresses of a name whose latest attempt has not succeeded, least recently tried first.
pub(crate) type Unanswered = Arc<Mutex<Vec<SocketAddr>>>;

/// A `host:port` with its IP addresses.
pub struct Destination {
    name: String,
    /// In the order of their attempts.
    addresses: Vec<SocketAddr>,
    unanswered: Unanswered,
}

/// Logs a connection attempt that its caller abandons.
struct TimeoutLogGuard<'a> {
    destination: &'a Destination,
    /// `None` once there is a result.
    waiting_since: Option<Instant>,
}

impl Destination {
    pub(crate) fn new(name: &str, addresses: &[SocketAddr], unanswered: Unanswered) -> Self {
        unanswered.lock().retain(|address| addresses.contains(address));
        let addresses = attempt_order(addresses, &unanswered.lock());
        Self { name: name.to_owned(), addresses, unanswered }
    }

    /// For libraries that open their own sockets.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Returns the first connection that any address accepts. Has no timeout of its own.
    ///
    /// # Errors
    /// Every address failed. The kind is `ConnectionRefused` only if the host is up and nothing listens there.
    pub async fn connect(&self) -> io::Result<TcpStream> {
        let mut guard = TimeoutLogGuard { destination: self, waiting_since: Some(Instant::now()) };
        let connected = self.race(TcpStream::connect).await;
        guard.waiting_since = None;
        connected.inspect_err(|error| self.log(error))
    }

    async fn race<T, F: Future<Output = io::Result<T>>>(
        &self,
        connect: impl Fn(SocketAddr) -> F,
    ) -> io::Result<T> {
        let mut untried = self.addresses.iter().copied();
        let mut attempts = FuturesUnordered::new();
        let mut failures = Vec::new();
        loop {
            if let Some(address) = untried.next() {
                let mut unanswered = self.unanswered.lock();
                unanswered.retain(|other| *other != address);
                unanswered.push(address);
                let connecting = connect(address);
                attempts.push(async move { (address, connecting.await) });
            }
            tokio::select! {
                biased;
                finished = attempts.next() => match finished {
                    Some((address, Ok(connection))) => {
                        self.unanswered.lock().retain(|other| *other != address);
                        return Ok(connection);
                    }
                    Some((address, Err(error))) => failures.push((address, error)),
                    None => return Err(combine(failures)),
                },
                () = sleep(ATTEMPT_DELAY), if untried.len() > 0 => {}
            }
        }
    }

    fn log(&self, error: &io::Error) {
        let Some(suppressed) = LOG.admit((self.name.clone(), error.kind()), Instant::now().into_std()) else {
            return;
        };
        let name = &self.name;
        if error.kind() == ErrorKind::ConnectionRefused {
            // Every start and restart of a node causes this.
            tracing::info!(suppressed, "cannot connect to {name}: {error}");
        } else {
            tracing::warn!(
                suppressed,
                "cannot connect to {name}: {error}. Check its host, the network and firewalls"
            );
        }
    }
}

impl Drop for TimeoutLogGuard<'_> {
    fn drop(&mut self) {
        if self.waiting_since.is_some_and(|since| since.elapsed() >= LOGGED_WAIT_MIN) {
            let cause = format!("timed out, with the addresses {:?}", self.destination.addresses);
            self.destination.log(&io::Error::new(ErrorKind::TimedOut, cause));
        }
    }
}

/// Alternates between IPv6 and IPv4, because one of them is often broken as a whole. Unanswered addresses go last.
fn attempt_order(addresses: &[SocketAddr], unanswered: &[SocketAddr]) -> Vec<SocketAddr> {
    let rank = |(index, address): (usize, &SocketAddr)| {
        let in_family =
            addresses[..index].iter().filter(|other| other.is_ipv4() == address.is_ipv4()).count();
        (unanswered.iter().position(|other| other == address), in_family, index, *address)
    };
    let mut ranked: Vec<_> = addresses.iter().enumerate().map(rank).collect();
    ranked.sort_unstable();
    ranked.into_iter().map(|(.., address)| address).collect()
}

/// Nodes treat a refused connection as proof that a peer's process has exited. So the combined error is
/// `ConnectionRefused` only if the peer cannot be listening on an unreachable address.
fn combine(failures: Vec<(SocketAddr, io::Error)>) -> io::Error {
    let failures = match <[_; 1]>::try_from(failures) {
        Ok([(_, only)]) => return only,
        Err(failures) => failures,
    };
    let kinds = || failures.iter().map(|(_, error)| error.kind());
    let kind = [ErrorKind::TimedOut, ErrorKind::HostUnreachable, ErrorKind::ConnectionRefused]
        .into_iter()
        .find(|wanted| kinds().any(|kind| kind == *wanted));
    let causes: Vec<_> = failures.iter().map(|(address, error)| format!("{address}: {error}")).collect();
    io::Error::new(kind.unwrap_or(ErrorKind::Other), causes.join("; "))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable, Other};
    use tokio::time::timeout;

    use super::*;

    fn v4(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn v6(port: u16) -> SocketAddr {
        SocketAddr::from((Ipv6Addr::LOCALHOST, port))
    }

    /// Ports below 100 never respond, those below 200 refuse, and the others accept after as many milliseconds.
    async fn network(address: SocketAddr) -> io::Result<u16> {
        match address.port() {
            ..100 => std::future::pending().await,
            100..200 => Err(ConnectionRefused.into()),
            port => {
                sleep(Duration::from_millis(port.into())).await;
                Ok(port)
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_are_staggered_and_the_first_connection_wins() {
        for (ports, expected, after_ms) in [
            (&[1, 200][..], Ok(200), 300),
            (&[100, 101, 200], Ok(200), 200),
            (&[250, 200], Ok(250), 250),
            (&[900, 1, 200], Ok(200), 400),
            (&[500, 100], Ok(500), 500),
            (&[100, 101], Err(ConnectionRefused), 0),
        ] {
            let addresses: Vec<_> = ports.iter().copied().map(v4).collect();
            let started = Instant::now();
            let connected = Destination::new("node:1", &addresses, Unanswered::default()).race(network).await;
            let outcome = (connected.map_err(|error| error.kind()), started.elapsed().as_millis());
            assert_eq!(outcome, (expected, after_ms), "{ports:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_with_a_short_timeout_reaches_the_last_address_and_starts_there_next_time() {
        let addresses = [1, 2, 3, 4, 5, 6, 200].map(v4);
        let unanswered = Unanswered::default();
        let destination = || Destination::new("node:1", &addresses, Arc::clone(&unanswered));
        let limit = Duration::from_millis(550);
        assert!(timeout(limit, destination().race(network)).await.is_err());
        assert_eq!(timeout(limit, destination().race(network)).await.unwrap().unwrap(), 200);
        assert_eq!(destination().addresses()[0], v4(200));
    }

    #[test]
    fn address_families_alternate() {
        let addresses = [v6(1), v6(2), v6(3), v4(4), v4(5)];
        assert_eq!(attempt_order(&addresses, &[]), [v6(1), v4(4), v6(2), v4(5), v6(3)]);
        assert_eq!(attempt_order(&addresses, &[v4(4), v6(1)]), [v6(2), v4(5), v6(3), v4(4), v6(1)]);
    }

    #[test]
    fn a_refusal_counts_unless_another_address_is_cut_off() {
        for (kinds, expected) in [
            ([ConnectionRefused, NetworkUnreachable], ConnectionRefused),
            ([NetworkUnreachable, ConnectionRefused], ConnectionRefused),
            ([HostUnreachable, ConnectionRefused], HostUnreachable),
            ([NetworkUnreachable, NetworkUnreachable], Other),
        ] {
            let error = combine(vec![(v6(1), kinds[0].into()), (v4(2), kinds[1].into())]);
            assert_eq!(error.kind(), expected, "{kinds:?}");
            assert!(error.to_string().contains("[::1]:1") && error.to_string().contains("127.0.0.1:2"));
        }
    }
}
