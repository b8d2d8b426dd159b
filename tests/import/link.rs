//! A link to a server that goes down after a number of bytes, in the middle of a reply.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

pub struct Link {
    pub port: u16,
    bytes_left: Arc<AtomicI64>,
}

impl Link {
    pub fn to(server: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let link =
            Self { port: listener.local_addr().expect("an address").port(), bytes_left: Arc::default() };
        let bytes_left = Arc::clone(&link.bytes_left);
        std::thread::spawn(move || {
            for near in listener.incoming().flatten().map(Arc::new) {
                let Ok(far) = TcpStream::connect(("127.0.0.1", server)).map(Arc::new) else { return };
                for (from, to) in [(Arc::clone(&near), Arc::clone(&far)), (far, near)] {
                    let bytes_left = Arc::clone(&bytes_left);
                    std::thread::spawn(move || forward(&from, &to, &bytes_left));
                }
            }
        });
        link
    }

    /// Brings the link up until it has carried this many bytes.
    pub fn allow(&self, bytes: i64) {
        self.bytes_left.store(bytes, Ordering::SeqCst);
    }
}

fn forward(mut from: &TcpStream, mut to: &TcpStream, bytes_left: &AtomicI64) {
    let mut buffer = vec![0; 64 * 1024];
    let _ = to.set_nodelay(true);
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        let allowed = bytes_left.fetch_sub(count as i64, Ordering::SeqCst).clamp(0, count as i64) as usize;
        if to.write_all(&buffer[..allowed]).is_err() || allowed < count {
            break;
        }
    }
    let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
}
