//! Free ports for servers.

use std::net::TcpListener;
use std::sync::{Mutex, PoisonError};

use rand::RngExt;

/// The ports that this process has handed out. Each is held until the process ends, by a listener on the same
/// port of [`RESERVATION_ADDRESS`].
static RESERVED: Mutex<Vec<TcpListener>> = Mutex::new(Vec::new());
/// A loopback address on which no node listens. Tests take a port here first, so that no other test can take
/// it before a node has bound it. `tests/clients/conftest.py` does the same.
const RESERVATION_ADDRESS: &str = "127.0.0.2";

/// A free port on loopback, for which the port at each given offset is free too. With offsets up to slightly
/// more than 10,000, all of them are below the range from which the kernel takes ports for outgoing
/// connections, which could otherwise occupy one before a node does. No two calls share a port, even in
/// different processes.
pub fn free_base(offsets: &[u16]) -> u16 {
    for _ in 0..1000 {
        let base = rand::rng().random_range(12_000..22_000u16);
        let hold = |offset: &u16| TcpListener::bind((RESERVATION_ADDRESS, base + offset)).ok();
        let Some(held) = offsets.iter().map(hold).collect::<Option<Vec<_>>>() else { continue };
        if offsets.iter().all(|offset| TcpListener::bind(("127.0.0.1", base + offset)).is_ok()) {
            RESERVED.lock().unwrap_or_else(PoisonError::into_inner).extend(held);
            return base;
        }
    }
    panic!("no free ports in a thousand tries");
}

/// `N` ports, each chosen like [`free_base`].
pub fn free_ports<const N: usize>() -> [u16; N] {
    [(); N].map(|()| free_base(&[0]))
}
