//! Forwards commands to their leaders, and answers them once two nodes have synced them.

use std::collections::VecDeque;
use std::mem::take;
use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::{Buf, BufMut};

use crate::NODES;
use crate::log::{Group, Log};
use crate::sockets::Sockets;

/// About what an XADD of 100 B takes in a log entry. It begins with the numbers of its node and its connection.
const COMMAND_BYTES: usize = 128;
/// A kind, a number and the length of what follows.
const HEADER_BYTES: usize = 9;
const FORWARD: u8 = 0;
const APPEND: u8 = 1;
const SYNCED: u8 = 2;
const ANSWER: u8 = 3;
/// Batches wait for the clients to come back, as those of a leader that is short of processor time do.
const GATHERED_FOR: Duration = Duration::from_millis(2);

pub struct Node {
    own: usize,
    sockets: Sockets,
    log: Log,
    unwritten: Group,
    /// The commands for each shard.
    waiting: Vec<Vec<u8>>,
    waiting_since: Option<Instant>,
    expected_bytes: usize,
    in_flight: VecDeque<Vec<u8>>,
    committed: usize,
    /// How far each node has synced the shard that this one leads.
    synced: [usize; NODES],
}

impl Node {
    pub fn new(own: usize, shards: usize, sockets: Sockets, log: Log) -> Self {
        Self {
            own,
            sockets,
            log,
            unwritten: Group::default(),
            waiting: vec![Vec::new(); shards],
            waiting_since: None,
            expected_bytes: 0,
            in_flight: VecDeque::new(),
            committed: 0,
            synced: [0; NODES],
        }
    }

    pub fn run(mut self) -> Result<()> {
        loop {
            for from in self.sockets.receive(self.waiting_since.map(|_| GATHERED_FOR / 2))? {
                let mut input = take(&mut self.sockets.connections[from].input);
                let take_one = if from < NODES { Self::take_message } else { Self::take_request };
                let mut rest = &input[..];
                while let Some(after) = take_one(&mut self, from, rest) {
                    rest = after;
                }
                input.drain(..input.len() - rest.len());
                self.sockets.connections[from].input = input;
            }
            self.commit();
            (0..self.waiting.len()).for_each(|shard| self.pass_on(shard));
            self.sockets.send()?;
            if !self.unwritten.entries.is_empty() {
                self.log.write(take(&mut self.unwritten));
                self.commit();
                self.sockets.send()?;
            }
        }
    }

    /// Returns the input after the first request, if that is whole.
    fn take_request<'a>(&mut self, client: usize, mut input: &'a [u8]) -> Option<&'a [u8]> {
        let (words, mut key) = (take_length(&mut input)?, 0);
        for position in 0..words {
            let length = take_length(&mut input)?;
            let word = input.split_off(..length + 2)?;
            if position == 1 {
                key = word.iter().copied().map(usize::from).sum();
            }
        }
        self.sockets.connections[client].owed += 1;
        let shard = key % self.waiting.len();
        let commands = &mut self.waiting[shard];
        commands.put_u8(self.own as u8);
        commands.put_u32(client as u32);
        commands.put_bytes(b'x', COMMAND_BYTES - 5);
        Some(input)
    }

    /// Returns the input after the first message, if that is whole.
    fn take_message<'a>(&mut self, peer: usize, mut input: &'a [u8]) -> Option<&'a [u8]> {
        let mut header = input.split_off(..HEADER_BYTES)?;
        let (kind, number) = (header.get_u8(), header.get_u32() as usize);
        let body = input.split_off(..header.get_u32() as usize)?;
        self.hear(peer, kind, number, body);
        Some(input)
    }

    fn hear(&mut self, from: usize, kind: u8, number: usize, body: &[u8]) {
        match kind {
            FORWARD => self.waiting[self.own].extend_from_slice(body),
            APPEND => {
                self.unwritten.bytes.extend_from_slice(body);
                self.unwritten.entries.push((from, number));
            }
            SYNCED => self.synced[from] = number,
            ANSWER => {
                let client = &mut self.sockets.connections[number];
                // The load accepts a number for XLEN and for XADD.
                client.output.extend_from_slice(b":0\r\n");
                client.owed -= 1;
                self.sockets.answered.extend((client.owed == 0).then_some(number));
            }
            _ => unreachable!("the peers are threads of this program"),
        }
    }

    fn tell(&mut self, to: usize, kind: u8, number: usize, body: &[u8]) {
        if to == self.own {
            return self.hear(to, kind, number, body);
        }
        let output = &mut self.sockets.connections[to].output;
        output.put_u8(kind);
        output.put_u32(number as u32);
        output.put_u32(body.len() as u32);
        output.put_slice(body);
    }

    /// Forwards or proposes the commands of a shard.
    fn pass_on(&mut self, shard: usize) {
        if self.waiting[shard].is_empty() || (shard == self.own && self.gathers()) {
            return;
        }
        let commands = take(&mut self.waiting[shard]);
        if shard != self.own {
            return self.tell(shard, FORWARD, 0, &commands);
        }
        let index = self.committed + self.in_flight.len() + 1;
        (0..NODES).for_each(|node| self.tell(node, APPEND, index, &commands));
        self.in_flight.push_back(commands);
        self.waiting_since = None;
    }

    fn gathers(&mut self) -> bool {
        self.waiting[self.own].len() < self.expected_bytes
            && self.waiting_since.get_or_insert_with(Instant::now).elapsed() < GATHERED_FOR
    }

    fn commit(&mut self) {
        for (leader, index) in self.log.take_synced().collect::<Vec<_>>() {
            self.tell(leader, SYNCED, index, &[]);
        }
        while self.synced.iter().filter(|synced| **synced > self.committed).count() > NODES / 2 {
            self.committed += 1;
            self.expected_bytes = self.in_flight.iter().chain([&self.waiting[self.own]]).map(Vec::len).sum();
            for mut command in self.in_flight.pop_front().expect("it was proposed").chunks(COMMAND_BYTES) {
                self.tell(command.get_u8().into(), ANSWER, command.get_u32() as usize, &[]);
            }
        }
    }
}

/// Takes a line such as `*8` or `$100`.
fn take_length(input: &mut &[u8]) -> Option<usize> {
    let line = input.split_off(..=input.iter().position(|byte| *byte == b'\n')?)?;
    Some(
        line.iter()
            .filter(|byte| byte.is_ascii_digit())
            .fold(0, |sum, digit| sum * 10 + usize::from(digit - b'0')),
    )
}
