//! A node's connections by number. Those to its peers have the peers' numbers.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::time::Duration;

use anyhow::Result;
use rustix::buffer::spare_capacity;
use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};

use crate::NODES;

const LISTENER: u64 = u64::MAX;
const BELL: u64 = u64::MAX - 1;

#[derive(Default)]
pub struct Connection {
    stream: Option<TcpStream>,
    pub input: Vec<u8>,
    pub output: Vec<u8>,
    /// How many replies a client waits for. They are sent together.
    pub owed: usize,
}

pub struct Sockets {
    poll: OwnedFd,
    listener: TcpListener,
    buffer: Vec<u8>,
    pub connections: Vec<Connection>,
    /// The clients that have all their replies.
    pub answered: Vec<usize>,
}

impl Sockets {
    pub fn new(port: u16, peers: Vec<(usize, TcpStream)>, bell: &File) -> Result<Self> {
        let (poll, listener) =
            (epoll::create(CreateFlags::empty())?, TcpListener::bind(("127.0.0.1", port))?);
        epoll::add(&poll, &listener, EventData::new_u64(LISTENER), EventFlags::IN)?;
        epoll::add(&poll, bell, EventData::new_u64(BELL), EventFlags::IN | EventFlags::ET)?;
        let connections = (0..NODES).map(|_| Connection::default()).collect();
        let mut sockets =
            Self { poll, listener, buffer: vec![0; 1 << 20], connections, answered: Vec::new() };
        peers.into_iter().try_for_each(|(peer, stream)| sockets.adopt(peer, stream))?;
        Ok(sockets)
    }

    fn adopt(&mut self, number: usize, stream: TcpStream) -> Result<()> {
        stream.set_nodelay(true)?;
        epoll::add(&self.poll, &stream, EventData::new_u64(number as u64), EventFlags::IN)?;
        self.connections[number].stream = Some(stream);
        Ok(())
    }

    /// Waits until something happens, and returns the connections that have new input.
    pub fn receive(&mut self, timeout: Option<Duration>) -> Result<Vec<usize>> {
        let (mut events, mut filled) = (Vec::with_capacity(256), Vec::new());
        epoll::wait(
            &self.poll,
            spare_capacity(&mut events),
            timeout.map(Timespec::try_from).transpose()?.as_ref(),
        )?;
        for number in events.into_iter().map(|event| event.data.u64()).filter(|number| *number != BELL) {
            if number == LISTENER {
                self.connections.push(Connection::default());
                self.adopt(self.connections.len() - 1, self.listener.accept()?.0)?;
                continue;
            }
            let connection = &mut self.connections[number as usize];
            match connection.stream.as_mut().map(|stream| stream.read(&mut self.buffer)) {
                Some(Ok(read @ 1..)) => {
                    connection.input.extend_from_slice(&self.buffer[..read]);
                    filled.push(number as usize);
                }
                _ => connection.stream = None,
            }
        }
        Ok(filled)
    }

    /// Blocks if a socket is full, so what is in flight must fit into the sockets' buffers.
    pub fn send(&mut self) -> Result<()> {
        for number in (0..NODES).chain(self.answered.drain(..)) {
            let Connection { stream, output, .. } = &mut self.connections[number];
            stream.iter_mut().try_for_each(|stream| stream.write_all(output))?;
            output.clear();
        }
        Ok(())
    }
}
