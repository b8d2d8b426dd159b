//! A RESP2 proxy that passes on one request of a connection at a time, so that a test can act between any two, even within a pipeline.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

/// Gets the words of a command, or of a whole transaction, and a function that executes it on the server.
pub trait Handler: Fn(&[String], &mut dyn FnMut()) + Send + Sync + 'static {}

impl<T: Fn(&[String], &mut dyn FnMut()) + Send + Sync + 'static> Handler for T {}

pub struct Lockstep {
    pub port: u16,
    is_closed: Arc<AtomicBool>,
}

impl Lockstep {
    pub fn to(server: u16, handler: impl Handler) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let proxy =
            Self { port: listener.local_addr().expect("an address").port(), is_closed: Arc::default() };
        let is_closed = Arc::clone(&proxy.is_closed);
        let handler = Arc::new(handler);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !is_closed.load(SeqCst)) {
                let handler = Arc::clone(&handler);
                std::thread::spawn(move || serve(client, server, &*handler));
            }
        });
        proxy
    }
}

impl Drop for Lockstep {
    fn drop(&mut self) {
        self.is_closed.store(true, SeqCst);
        // Wakes the listener.
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}

fn serve(client: TcpStream, server: u16, handler: &impl Handler) -> io::Result<()> {
    let server = TcpStream::connect(("127.0.0.1", server))?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let [mut client, mut server] = [client, server].map(BufReader::new);
    loop {
        let mut request = Frames::default();
        let mut commands = 0;
        while commands == 0 || request.is_open_transaction() {
            request.read(&mut client)?;
            commands += 1;
        }
        let mut replies = Frames::default();
        let mut result = Ok(());
        handler(&request.words, &mut || {
            let sent = server.get_mut().write_all(&request.bytes);
            result = sent.and_then(|()| (0..commands).try_for_each(|_| replies.read(&mut server)));
        });
        result?;
        client.get_mut().write_all(&replies.bytes)?;
    }
}

#[derive(Default)]
struct Frames {
    bytes: Vec<u8>,
    words: Vec<String>,
}

impl Frames {
    fn is_open_transaction(&self) -> bool {
        self.words[0] == "MULTI" && self.words.last().is_some_and(|word| word != "EXEC")
    }

    fn read(&mut self, from: &mut BufReader<TcpStream>) -> io::Result<()> {
        let mut line = String::new();
        from.read_line(&mut line)?;
        self.bytes.extend(line.as_bytes());
        let (kind, length) = line.split_at_checked(1).ok_or(io::ErrorKind::UnexpectedEof)?;
        match (kind, length.trim_end().parse::<usize>()) {
            ("*", Ok(length)) => (0..length).try_for_each(|_| self.read(from))?,
            ("$", Ok(length)) => {
                let mut text = vec![0; length + 2];
                from.read_exact(&mut text)?;
                self.words.push(String::from_utf8_lossy(&text[..length]).into_owned());
                self.bytes.extend(text);
            }
            _ => {}
        }
        Ok(())
    }
}
