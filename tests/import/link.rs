//! A TCP proxy to a server. It can stall, drop in the middle of a reply, or switch to another server.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU16, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub struct Link {
    pub port: u16,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    /// 0 refuses new connections.
    server: AtomicU16,
    bytes_left: AtomicI64,
    /// How many connections were made, and how many of the first ones are held.
    connections: AtomicU64,
    held: AtomicU64,
    /// The link is held once these bytes arrive.
    trigger: Mutex<Option<&'static [u8]>>,
    is_closed: AtomicBool,
}

impl Link {
    pub fn to(server: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let link = Self { port: listener.local_addr().expect("an address").port(), state: Arc::default() };
        link.route_to(server);
        link.allow(i64::MAX);
        let state = Arc::clone(&link.state);
        std::thread::spawn(move || {
            for near in listener.incoming().flatten().take_while(|_| !state.is_closed.load(SeqCst)) {
                let Ok(far) = TcpStream::connect(("127.0.0.1", state.server.load(SeqCst))) else { continue };
                let near = Arc::new(near);
                let far = Arc::new(far);
                let number = state.connections.fetch_add(1, SeqCst);
                for (from, to) in [(Arc::clone(&near), Arc::clone(&far)), (far, near)] {
                    let state = Arc::clone(&state);
                    std::thread::spawn(move || forward(&from, &to, &state, number));
                }
            }
        });
        link
    }

    /// Brings the link up until it has carried this many bytes.
    pub fn allow(&self, bytes: i64) {
        self.state.bytes_left.store(bytes, SeqCst);
    }

    /// While the link is held, connections stay open and nothing arrives.
    pub fn hold(&self, is_held: bool) {
        self.state.held.store(if is_held { u64::MAX } else { 0 }, SeqCst);
    }

    /// Holds the link at the next request for this command, and returns when that has happened.
    pub fn hold_at(&self, command: &'static str) {
        self.hold_at_after(command, || {});
    }

    /// Like [`Self::hold_at`], for a request that `cause` leads to.
    pub fn hold_at_after(&self, command: &'static str, cause: impl FnOnce()) {
        *self.state.trigger.lock().expect("no thread panics") = Some(command.as_bytes());
        cause();
        crate::import::client::wait_until(command, || self.state.held.load(SeqCst) > 0);
    }

    pub fn hold_open_connections(&self) {
        self.state.held.store(self.state.connections.load(SeqCst), SeqCst);
    }

    /// Applies to new connections.
    pub fn route_to(&self, server: u16) {
        self.state.server.store(server, SeqCst);
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.state.is_closed.store(true, SeqCst);
        self.hold(false);
        // Wakes the listener.
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}

fn forward(mut from: &TcpStream, mut to: &TcpStream, state: &State, number: u64) {
    let mut buffer = vec![0; 64 * 1024];
    let _ = to.set_nodelay(true);
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        let has_arrived = |word: &mut &[u8]| buffer[..count].windows(word.len()).any(|bytes| bytes == *word);
        if state.trigger.lock().expect("no thread panics").take_if(has_arrived).is_some() {
            state.held.store(u64::MAX, SeqCst);
        }
        while number < state.held.load(SeqCst) {
            std::thread::sleep(Duration::from_millis(5));
        }
        let allowed = state.bytes_left.fetch_sub(count as i64, SeqCst).clamp(0, count as i64) as usize;
        if to.write_all(&buffer[..allowed]).is_err() || allowed < count {
            break;
        }
    }
    let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
}
