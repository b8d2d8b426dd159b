//! A TCP proxy on loopback that delays what it forwards, like the link between two zones.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// Forwards to a port until the process ends, and adds `round_trip` to each exchange. Returns the proxy's own port.
pub fn start_proxy(to: u16, round_trip: Duration) -> io::Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            // The caller sees a closed connection, and tries again.
            let _ = connect(near, to, round_trip / 2);
        }
    });
    Ok(port)
}

fn connect(near: TcpStream, to: u16, delay: Duration) -> io::Result<()> {
    let far = TcpStream::connect(("127.0.0.1", to))?;
    forward(near.try_clone()?, far.try_clone()?, delay)?;
    forward(far, near, delay)
}

/// Reading and writing have a thread each, so that the delays of successive messages overlap.
fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, chunks) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if sender.send((Instant::now() + delay, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, chunk) in chunks {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&chunk)?;
        }
        to.shutdown(Shutdown::Both)
    });
    Ok(())
}
