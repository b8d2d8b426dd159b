//! Statistics of a real machine, on a clock that the tests advance.

mod accounts;
mod clients;
mod decoding;
mod keys;
mod lists;
mod mismatches;
mod peeking;
mod policies;
mod queues;
mod requests;
mod resharding;
mod searching;
mod series;
mod states;

use crate::{Checkpoint, Checkpoints, GroupRow, StatsScan, Table};
use rivermark_commands::command::Settings;
use rivermark_commands::{Batch, Command, NoBlobs, PartBuilder};
use rivermark_protocol::commands::resolve;
use rivermark_protocol::{Parsed, Request};
use rivermark_stream::Machine;
use rivermark_types::{DatabaseIndex, SessionId, ShardId, UnixMillis, versions};

const MINUTE: u64 = 60_000;

struct Replica {
    machine: Machine,
    table: Option<Table>,
    now: u64,
}

impl Replica {
    fn with(commands: &str) -> Self {
        let mut replica = Self::before_upgrade("");
        replica.upgrade().run(commands);
        replica
    }

    fn before_upgrade(commands: &str) -> Self {
        let mut replica =
            Self { machine: Machine::new(Settings::default()), table: None, now: 1_770_000_000_000 };
        replica.run(commands);
        replica
    }

    fn upgrade(&mut self) -> &mut Self {
        self.upgrade_to(versions::QUEUES)
    }

    fn upgrade_to(&mut self, version: u32) -> &mut Self {
        let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
        part.push(&Command::Version(version));
        self.commit(part)
    }

    /// Applies commands that are separated by semicolons.
    fn run(&mut self, commands: &str) -> &mut Self {
        self.apply(commands.split_terminator(';').map(|line| line.split_whitespace().collect()))
    }

    fn apply<'a>(&mut self, commands: impl IntoIterator<Item = Vec<&'a str>>) -> &mut Self {
        let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
        for words in commands {
            let request = Request::from_arguments(&words);
            let line = &words.join(" ");
            match resolve(&request)
                .and_then(|spec| spec.parse(&request, DatabaseIndex::default()))
                .expect(line)
            {
                Parsed::Command(command) => part.push(&command),
                Parsed::ReadGroup(read) => part.push(&Command::XReadGroup(read.read)),
                _ => panic!("{line} changes nothing"),
            }
        }
        self.commit(part)
    }

    fn commit(&mut self, part: PartBuilder) -> &mut Self {
        let batch = Batch { stamp: UnixMillis::new(self.now).into(), parts: vec![part.finish()] };
        self.machine.try_apply(&batch, &NoBlobs).expect("nothing is cold");
        self
    }

    fn after(&mut self, ms: u64) -> &mut Self {
        self.now += ms;
        self
    }

    fn scan(&mut self) -> &mut Table {
        self.scan_resuming(None)
    }

    /// Forgets everything but the machine and the checkpoint.
    fn restart_after(&mut self, ms: u64) -> &mut Self {
        let saved = self.table.take().expect("a scan").checkpoint();
        let saved = Checkpoint::decode(&saved, self.after(ms).now);
        self.scan_resuming(Some(&saved));
        self
    }

    fn scan_resuming(&mut self, saved: Option<&Checkpoint>) -> &mut Table {
        let now = UnixMillis::new(self.now);
        let mut scan = StatsScan::begin(ShardId::new(1), self.table.as_ref(), now)
            .resuming(Checkpoints { saved, inherited: None });
        while scan.step(&self.machine, &NoBlobs) {}
        let table = scan.finish();
        self.table.insert(table)
    }

    fn peek(&mut self) -> crate::peek::Peek<'_> {
        self.scan();
        let table = self.table.as_ref().expect("scanned");
        crate::peek::Peek {
            machine: &self.machine,
            blobs: &NoBlobs,
            table,
            now: UnixMillis::new(self.now),
            may: &|_, _, _| true,
        }
    }

    /// The only group, after a scan.
    fn group(&mut self) -> GroupRow {
        self.scan().streams().flat_map(|stream| stream.groups()).next().expect("a group").clone()
    }
}

fn parse_command(words: &[crate::Text]) -> Result<Command, crate::permissions::Failure> {
    let request = Request::from_arguments(words);
    match resolve(&request).and_then(|spec| spec.parse(&request, DatabaseIndex::default())) {
        Ok(Parsed::Command(command)) => Ok(command),
        other => panic!("{other:?} is no command"),
    }
}
