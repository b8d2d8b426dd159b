//! Plays a sequence to a redis-server and to Rivermark at the same time. Redis is the reference: where its clients
//! block, Rivermark's must block too, and Rivermark must wake the same clients as Redis.
//!
//! Consecutive commands of a client form one pipeline as long as no client waits. Otherwise each command gets
//! its reply before the next one is sent, and so do the clients that it wakes, so that both servers see the
//! same order of events.

use std::collections::BTreeMap;
use std::time::Duration;

use rivermark_tests::notation::variables::Variables;
use rivermark_tests::notation::words::Word;

use crate::compat::client::{Client, Outcome, TIMEOUT};
use crate::compat::differences;
use crate::compat::normalise::Normaliser;
use crate::compat::sequence::{CLIENTS, Sequence, Step};

type Command = Vec<Vec<u8>>;

/// The result of playing a sequence.
pub struct Playback {
    /// Commands and replies up to the first difference.
    pub transcript: Vec<Exchange>,
    pub end: End,
}

/// How a sequence ended.
#[derive(Clone, PartialEq)]
pub enum End {
    /// With equal replies.
    Equal,
    /// The servers differ in a documented way, and later replies would too.
    KnownDifference,
    /// The servers differ without a documented reason. Holds what Rivermark replied to the last command.
    Differs(Outcome),
    /// The machine is too busy for a cluster to answer in time.
    Undecided,
}

impl Playback {
    /// Whether the replies differ without a documented reason.
    pub fn differs(&self) -> bool {
        matches!(self.end, End::Differs(_))
    }
}

/// A command, or a reply that was waited for, with what redis-server replied.
pub struct Exchange {
    pub client: &'static str,
    /// None if the command was sent earlier.
    pub command: Option<Vec<Word>>,
    pub outcome: Outcome,
}

/// The client that unblocks those that are still blocked at the end.
const UNBLOCKER: &str = "unblocker";

pub struct Pair {
    redis: Side,
    rivermark: Side,
}

impl Pair {
    /// The pair has the numbered database of each server to itself. Clients that share one node use the first
    /// of `rivermark`.
    pub fn new(redis: u16, rivermark: Vec<u16>, database: usize) -> Self {
        Self { redis: Side::new(vec![redis], database), rivermark: Side::new(rivermark, database) }
    }

    /// Sets how long to wait for Rivermark where redis-server replies.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.rivermark.abandon();
        self.rivermark.timeout = timeout;
    }

    /// Plays a sequence on emptied databases, up to the first difference.
    ///
    /// # Panics
    /// If redis-server does not answer.
    pub fn play(&mut self, sequence: &Sequence) -> Playback {
        let mut play = Player {
            pair: self,
            sequence,
            waiting: BTreeMap::new(),
            theirs: Default::default(),
            ours: Default::default(),
            transcript: Vec::new(),
        };
        let end = play.run().err().unwrap_or(End::Equal);
        let transcript = play.transcript;
        if end != End::Equal {
            self.redis.abandon();
            self.rivermark.abandon();
        }
        Playback { transcript, end }
    }
}

/// One server, and the sequence's clients on it.
struct Side {
    ports: Vec<u16>,
    database: String,
    /// By index in [`CLIENTS`] and by port. They serve one sequence after another.
    clients: BTreeMap<(usize, u16), Client>,
    spread: bool,
    variables: Variables,
    timeout: Duration,
}

impl Side {
    fn new(ports: Vec<u16>, database: usize) -> Self {
        let clients = BTreeMap::new();
        let variables = Variables::default();
        let database = database.to_string();
        Self { ports, database, clients, spread: false, variables, timeout: TIMEOUT }
    }

    /// Prepares the clients. False if the server is too busy.
    fn begin(&mut self, sequence: &Sequence, clients: usize) -> bool {
        self.spread = sequence.spread;
        for (place, name) in CLIENTS.iter().enumerate().take(clients) {
            let database = self.database.clone();
            let client = self.client(place);
            client.prepare(&database, sequence.resp3, place == 0);
            let id = client.id().as_bytes().to_vec();
            self.variables.set(name, id);
        }
        (0..clients).all(|place| self.client(place).is_prepared())
    }

    fn client(&mut self, place: usize) -> &mut Client {
        let port = self.ports[if self.spread { place % self.ports.len() } else { 0 }];
        self.clients.entry((place, port)).or_insert_with(|| Client::open(port, self.timeout))
    }

    fn bytes(&self, command: &[Word]) -> Command {
        let bytes = command.iter().map(|word| word.bytes(&self.variables));
        bytes.collect::<Result<_, _>>().expect("only clients are named")
    }

    /// After a difference, the state of the connections is unknown.
    fn abandon(&mut self) {
        std::mem::take(&mut self.clients).into_values().for_each(Client::abandon);
    }
}

struct Player<'a> {
    pair: &'a mut Pair,
    sequence: &'a Sequence,
    /// Clients that wait for a reply, each with its command.
    waiting: BTreeMap<usize, Command>,
    theirs: Normaliser,
    ours: Normaliser,
    transcript: Vec<Exchange>,
}

impl Player<'_> {
    fn run(&mut self) -> Result<(), End> {
        let steps = &self.sequence.steps;
        let clients = clients(steps);
        if !self.pair.redis.begin(self.sequence, clients)
            || !self.pair.rivermark.begin(self.sequence, clients)
        {
            return Err(End::Undecided);
        }
        let mut at = 0;
        while let Some(step) = steps.get(at) {
            if self.waiting.contains_key(&step.client) {
                at += 1;
                continue;
            }
            let length = if self.waiting.is_empty() { pipeline_length(&steps[at..]) } else { 1 };
            self.exchange(step.client, &steps[at..at + length])?;
            self.read_woken()?;
            at += length;
        }
        self.release()
    }

    fn exchange(&mut self, client: usize, pipeline: &[Step]) -> Result<(), End> {
        let commands: Vec<Command> =
            pipeline.iter().map(|step| self.pair.redis.bytes(&step.command)).collect();
        if commands[0][0] == b"CLIENT" {
            self.wait_until_blocked();
        }
        let ours: Vec<Command> =
            pipeline.iter().map(|step| self.pair.rivermark.bytes(&step.command)).collect();
        self.pair.redis.client(client).send(&commands);
        self.pair.rivermark.client(client).send(&ours);
        for (step, command) in pipeline.iter().zip(commands) {
            let theirs = self.pair.redis.client(client).next_outcome(may_wait(&command));
            assert!(!matches!(theirs, Outcome::TimedOut), "redis-server answers");
            let ours = self.pair.rivermark.client(client).next_outcome(theirs == Outcome::Waits);
            if theirs == Outcome::Waits {
                self.waiting.insert(client, command.clone());
            }
            self.compare(client, Some(step.command.clone()), &command, (theirs, ours))?;
        }
        Ok(())
    }

    /// Waits until Rivermark's clients are really blocked. One that is still looking for entries cannot be
    /// released by CLIENT UNBLOCK.
    fn wait_until_blocked(&mut self) {
        for client in self.waiting.keys() {
            self.pair.rivermark.client(*client).next_outcome(true);
        }
    }

    /// Reads the replies of the clients that the last command woke.
    fn read_woken(&mut self) -> Result<(), End> {
        let waiting: Vec<usize> = self.waiting.keys().copied().collect();
        for client in waiting {
            if !self.pair.redis.client(client).is_blocked() {
                self.read_reply(client)?;
            }
        }
        Ok(())
    }

    fn read_reply(&mut self, client: usize) -> Result<(), End> {
        let command = self.waiting.remove(&client).expect("it waited");
        let theirs = self.pair.redis.client(client).next_outcome(false);
        let may_wait =
            matches!(&theirs, Outcome::Reply(reply) if differences::may_wake_only_theirs(&command, reply));
        let ours = self.pair.rivermark.client(client).next_outcome(may_wait);
        if may_wait && ours == Outcome::Waits {
            return Err(End::KnownDifference);
        }
        self.compare(client, None, &command, (theirs, ours))
    }

    /// Releases the clients that still wait on Redis. They must be waiting on Rivermark too.
    fn release(&mut self) -> Result<(), End> {
        while let Some(client) = self.waiting.keys().next().copied() {
            self.pair.redis.client(client).unblock();
            self.pair.rivermark.client(client).unblock();
            let mut command: Vec<Word> = ["CLIENT", "UNBLOCK"].map(|word| Word::Literal(word.into())).into();
            command.push(Word::Variable(CLIENTS[client].to_owned()));
            let outcome = Outcome::Reply(rivermark_tests::Reply::Integer(1));
            self.transcript.push(Exchange { client: UNBLOCKER, command: Some(command), outcome });
            self.read_reply(client)?;
        }
        Ok(())
    }

    fn compare(
        &mut self,
        client: usize,
        sent: Option<Vec<Word>>,
        command: &Command,
        (theirs, ours): (Outcome, Outcome),
    ) -> Result<(), End> {
        let was_blocked = sent.is_none();
        self.transcript.push(Exchange { client: CLIENTS[client], command: sent, outcome: theirs.clone() });
        if ours == Outcome::TimedOut && !self.pair.rivermark.client(client).is_prompt() {
            return Err(End::Undecided);
        }
        let (Outcome::Reply(their_reply), Outcome::Reply(our_reply)) = (&theirs, &ours) else {
            return if theirs == ours { Ok(()) } else { Err(End::Differs(ours)) };
        };
        if differences::is_too_busy(our_reply) {
            return Err(End::Undecided);
        }
        let their_reply = self.theirs.reply(client, command, their_reply);
        let our_reply = self.ours.reply(client, command, our_reply);
        if was_blocked && differences::is_woken_by_one_shard(command, &their_reply, &our_reply) {
            return Err(End::KnownDifference);
        }
        let others_wait = !self.waiting.is_empty() && !self.sequence.spread;
        if was_blocked
            && others_wait
            && command[0].eq_ignore_ascii_case(b"XREADGROUP")
            && differences::is_share(&their_reply, &our_reply)
        {
            return Err(End::KnownDifference);
        }
        if their_reply != our_reply && differences::reason(command, &their_reply, &our_reply).is_none() {
            return Err(End::Differs(ours));
        }
        let group_waits = self.waiting.values().any(|read| read[0] == b"XREADGROUP");
        if differences::is_refused(&our_reply) || (group_waits && differences::wakes_only_ours(command)) {
            Err(End::KnownDifference)
        } else {
            Ok(())
        }
    }
}

/// How many clients take part in the steps.
fn clients(steps: &[Step]) -> usize {
    let named = |word: &Word| match word {
        Word::Variable(name) => CLIENTS.iter().position(|client| client == name),
        _ => None,
    };
    let places = steps.iter().flat_map(|step| step.command.iter().filter_map(named).chain([step.client]));
    places.max().map_or(1, |last| last + 1)
}

/// How many commands may go into one pipeline: those of one client, up to the first that may wait.
fn pipeline_length(steps: &[Step]) -> usize {
    let same = steps.iter().take_while(|step| step.client == steps[0].client);
    let quick = same.take_while(|step| !step.command.iter().any(is_block)).count();
    let waits = steps.get(quick).is_some_and(|step| step.client == steps[0].client);
    quick + usize::from(waits)
}

fn is_block(word: &Word) -> bool {
    matches!(word, Word::Literal(bytes) if bytes == b"BLOCK")
}

/// Whether the command may wait for longer than the 20 ms for which its reply is simply awaited.
fn may_wait(command: &Command) -> bool {
    let ms = command.iter().skip_while(|word| *word != b"BLOCK").nth(1);
    let ms = ms.and_then(|ms| std::str::from_utf8(ms).ok()?.parse::<u64>().ok());
    ms.is_some_and(|ms| ms == 0 || ms > 20)
}
