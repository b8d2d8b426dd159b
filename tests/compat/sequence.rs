//! Random command sequences of up to three clients. The clients wait for each other's entries, watch each other's keys,
//! and interfere with each other's transactions.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rivermark_tests::notation::words::Word;

use crate::compat::generator::{Generator, block};

/// The clients' names in scripts.
pub const CLIENTS: [&str; 3] = ["alice", "bob", "carol"];

#[derive(Clone)]
pub struct Sequence {
    /// Whether the connections use RESP3.
    pub resp3: bool,
    /// Whether each client talks to a different node of Rivermark.
    pub spread: bool,
    pub steps: Vec<Step>,
}

/// A command of a client. It is skipped if the client is waiting.
#[derive(Clone)]
pub struct Step {
    /// The client's index in [`CLIENTS`].
    pub client: usize,
    /// `$alice` stands for the id that alice gets from CLIENT ID.
    pub command: Vec<Word>,
}

pub fn sequence(random: &mut StdRng) -> Sequence {
    let clients = *[1, 2, 2, 3].choose(random).expect("numbers are given");
    let resp3 = random.random_bool(0.4);
    let spread = clients > 1 && random.random_bool(0.5);
    let scenarios = random.random_range(4..22);
    let mut builder =
        SequenceBuilder { clients, spread, steps: Vec::new(), generator: Generator::new(random) };
    builder.groups();
    // Collections need more commands to fill up.
    let scenarios = if builder.generator.has_values { scenarios * 3 } else { scenarios };
    for _ in 0..scenarios {
        builder.scenario();
    }
    Sequence { resp3, spread, steps: builder.steps }
}

struct SequenceBuilder<'a> {
    generator: Generator<'a>,
    clients: usize,
    spread: bool,
    steps: Vec<Step>,
}

/// The streams of a well-formed read.
fn streams(read: &[String]) -> &[String] {
    let place = read.iter().position(|word| word == "STREAMS").expect("it reads streams");
    let both = &read[place + 1..];
    &both[..both.len() / 2]
}

impl SequenceBuilder<'_> {
    /// Leaves out what EXEC would refuse because of shards, since that would end the comparison.
    fn send_in_transaction(&mut self, client: usize, command: Vec<String>) {
        let is_refused = match command[0].as_str() {
            "SCAN" | "RANDOMKEY" => true,
            // The client may be watching a key.
            "KEYS" | "DBSIZE" | "FLUSHDB" => self.generator.tagged,
            "RENAME" | "RENAMENX" | "COPY" => !self.generator.tagged,
            "XREADGROUP" if !self.generator.tagged => command[command.len() - 3] != "STREAMS",
            _ => false,
        };
        if !is_refused {
            self.send(client, command);
        }
    }

    fn send(&mut self, client: usize, command: Vec<String>) {
        let word = |word: String| match word.strip_prefix('$') {
            Some(name) if CLIENTS.contains(&name) => Word::Variable(name.to_owned()),
            _ => Word::Literal(word.into_bytes()),
        };
        self.steps.push(Step { client, command: command.into_iter().map(word).collect() });
    }

    fn send_text(&mut self, client: usize, text: &str) {
        self.send(client, text.split_whitespace().map(str::to_owned).collect());
    }

    /// Most sequences begin by creating groups. Otherwise, half of the later commands would be refused.
    fn groups(&mut self) {
        for key in ["a", "b", "c"] {
            if self.generator.chance(0.7) {
                let tag = if self.generator.tagged { "{t}" } else { "" };
                self.send_text(0, &format!("XGROUP CREATE {tag}{key} g 0 MKSTREAM"));
            }
        }
    }

    /// Prefers the first client, which never waits.
    fn client(&mut self) -> usize {
        if self.generator.chance(0.5) { 0 } else { self.generator.random.random_range(0..self.clients) }
    }

    fn scenario(&mut self) {
        let client = self.client();
        match self.generator.random.random_range(0..100) {
            0..8 => self.transaction(client),
            8..22 if self.clients > 1 => self.wait(),
            22..25 if self.clients > 1 && !self.spread => self.unblock(),
            25..27 => self.deadline(client),
            27..31 => self.idempotence(client),
            31..33 if self.generator.has_values => {
                for command in self.generator.large_collection().into_iter() {
                    self.send(0, command);
                }
            }
            _ => {
                let command = self.generator.command();
                self.send(client, command);
            }
        }
    }

    /// A client waits for entries, and usually another one adds some.
    fn wait(&mut self) {
        let reader = self.generator.random.random_range(1..self.clients);
        let mut read =
            if self.generator.chance(0.5) { self.generator.xreadgroup() } else { self.generator.xread() };
        block(&mut read, "0");
        let key = streams(&read)[0].clone();
        self.send(reader, read);
        if self.generator.chance(0.7) {
            let entry = self.generator.xadd_to(key);
            self.send(0, entry);
        }
    }

    fn idempotence(&mut self, client: usize) {
        for _ in 0..self.generator.random.random_range(3..9) {
            let command = self.generator.idempotent_command();
            self.send(client, command);
        }
    }

    fn unblock(&mut self) {
        let name = CLIENTS[self.generator.random.random_range(1..self.clients)];
        let how = *["", "TIMEOUT", "ERROR"].choose(self.generator.random).expect("words are given");
        self.send_text(0, &format!("CLIENT UNBLOCK ${name} {how}"));
    }

    /// A key expires. The read waits on both servers until it has.
    fn deadline(&mut self, client: usize) {
        let key = self.generator.removable();
        self.send_text(client, &format!("PEXPIRE {key} 1"));
        self.send_text(client, "XREAD BLOCK 15 STREAMS {t}never $");
        self.send_text(client, &format!("EXISTS {key}"));
    }

    fn transaction(&mut self, client: usize) {
        let watches = self.generator.tagged && self.generator.chance(0.4);
        if watches {
            let key = self.generator.key();
            self.send_text(client, &format!("WATCH {key}"));
            self.interleave(true);
        }
        self.send_text(client, "MULTI");
        for _ in 0..self.generator.random.random_range(1..5) {
            let command = self.generator.command();
            self.send_in_transaction(client, command);
            if self.clients > 1 && self.generator.chance(0.15) {
                self.interleave(watches);
            }
        }
        let end = if self.generator.chance(0.9) { "EXEC" } else { "DISCARD" };
        self.send_text(client, end);
    }

    /// A command during a transaction, by another client or by the same one. Rivermark's WATCH misses a key that is
    /// created and removed again, so nothing removes a watched key.
    fn interleave(&mut self, watched: bool) {
        let client = self.client();
        let command = match self.generator.random.random_range(0..6) {
            _ if !watched => self.generator.command(),
            0 => return,
            _ if self.generator.has_values && self.generator.chance(0.6) => self.generator.value_addition(),
            1 => self.generator.range(),
            2 | 3 => self.generator.group_change(),
            _ => self.generator.xadd(),
        };
        self.send_in_transaction(client, command);
    }
}
