//! Where an entry lies changes no outcome, answer or digest, and a light batch reads only the blobs that it has asked for.
//!
//! `COLD_CASES` sets the number of cases, and `COLD_SEED` the seed of the first.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use rivermark_commands::command::{OutboxCommand, Slice};
use rivermark_commands::{Answer, Command, MachineKind, NoBlobs, Outcome, PartOutcome, Query, Tiered};
use rivermark_stream::invariants::check;
use rivermark_stream::readiness::{self, Readiness, WaitCondition};
use rivermark_stream::{Machine, OutboxMessage, STREAMS, streams_with_sections_of};
use rivermark_types::{BlobId, GroupName, UnixMillis, versions};

use crate::fresh::AllFresh;
use crate::host::{Host, Path, downcast};
use crate::model::batch_of;
use crate::model::commands::{key_of, prelude};
use crate::model::workload::{Workload, is_ordinary, pieces};

const CASES: u64 = 48;
const BATCHES: u64 = 80;
const KINDS: [MachineKind; 4] = [
    streams_with_sections_of::<1>(),
    streams_with_sections_of::<2>(),
    streams_with_sections_of::<3>(),
    streams_with_sections_of::<4>(),
];

/// How often each interesting thing has happened.
type Counts = BTreeMap<&'static str, u64>;

struct Replica {
    host: Host,
    /// Whether it keeps no blob in memory, so that nothing hides an unforeseen read.
    is_bare: bool,
    /// Written out, and not released yet.
    written_upto: Option<BlobId>,
    /// A heavy read that is in progress, with the right answer.
    reading: Option<(Machine, Query, UnixMillis, Outcome)>,
}

struct Case<'a> {
    workload: Workload,
    /// Has sections of the usual size and never begins history, like the machine that is compared with the naive model.
    plain: Machine,
    /// Begins history, but keeps every blob.
    fresh: Machine,
    replicas: Vec<Replica>,
    now: u64,
    counts: &'a mut Counts,
}

impl Case<'_> {
    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn run(&mut self) {
        let settings = self.workload.settings();
        self.apply(
            [vec![Command::Configure(settings), Command::Version(versions::HISTORY - 1)], prelude()].concat(),
        );
        let upgrade = self.workload.below(BATCHES / 4);
        for number in 0..BATCHES {
            self.now += self.workload.below(3);
            let mut commands = self.workload.batch(&self.fresh);
            if number == upgrade {
                let at = self.workload.below(commands.len() as u64 + 1);
                commands.insert(at as usize, Command::Version(versions::HISTORY));
            }
            self.apply(commands);
            for index in 0..self.replicas.len() {
                self.move_blobs(index);
                self.compare_reads(index);
            }
        }
        for replica in &self.replicas {
            assert_eq!(check(&replica.host.machine, &replica.host.files), Ok(()));
        }
    }

    fn apply(&mut self, commands: Vec<Command>) {
        let applied = self.fresh.apply(&batch_of(self.now, &commands));
        let earlier = |command: &Command| match command {
            Command::Version(_) => Command::Version(versions::HISTORY - 1),
            other => other.clone(),
        };
        let without_history = batch_of(self.now, &commands.iter().map(earlier).collect::<Vec<_>>());
        assert_eq!(self.plain.apply(&without_history), applied);
        let batch = batch_of(self.now, &commands);
        let digest = self.fresh.digest();
        for index in 0..self.replicas.len() {
            let host = &mut self.replicas[index].host;
            let (own, path) = catch_unwind(AssertUnwindSafe(|| host.apply(&batch))).unwrap_or_else(|panic| {
                println!("replica {index} failed to apply {commands:?}");
                resume_unwind(panic)
            });
            assert_eq!(own.answer, Answer::Parts(applied.parts.clone()), "{commands:?}");
            assert_eq!((&own.effects, &own.tally), (&applied.effects, &applied.tally));
            assert_eq!(host.machine.digest(), digest, "{commands:?}");
            let has_read = !host.files.take_reads().is_empty();
            assert!(path != Path::Heavy || !commands.iter().all(is_ordinary), "heavy: {commands:?}");
            match path {
                Path::Heavy if has_read => self.count("heavy batch"),
                Path::Light(_) if has_read => self.count_light(&commands, &applied.parts, path),
                _ => {}
            }
        }
    }

    /// For a light batch that has read cold blobs.
    fn count_light(&mut self, commands: &[Command], parts: &[PartOutcome], path: Path) {
        let [PartOutcome::Applied(outcomes)] = parts else { panic!("not applied: {parts:?}") };
        self.count(if matches!(path, Path::Light(2..)) { "several rounds" } else { "one round or none" });
        if commands.len() > 20 {
            self.count(if commands.iter().all(is_ordinary) { "long ordinary batch" } else { "long batch" });
        }
        for (command, outcome) in commands.iter().zip(outcomes) {
            self.count(match (command, outcome) {
                (_, Outcome::Rejected(_)) => continue,
                (Command::XAdd(add), _) if add.trim.is_some() => "XADD with a trim",
                (Command::XTrim(_), Outcome::Integer(1..)) => "XTRIM",
                (Command::XDel(_), Outcome::Integer(1..)) => "XDEL",
                (Command::XReadGroup(_), Outcome::Streams(_)) => "XREADGROUP",
                (Command::XReadGroup(_), Outcome::StreamsClaimed(_)) => "XREADGROUP CLAIM",
                (Command::XClaim(_), Outcome::Entries(entries)) if !entries.is_empty() => "XCLAIM",
                (Command::XAutoClaim(_), Outcome::AutoClaimed(claimed)) if !claimed.deleted.is_empty() => {
                    "XAUTOCLAIM of deleted entries"
                }
                (Command::Transaction(_), _) if !is_ordinary(command) => "transaction",
                (Command::Slice(slice), _) if matches!(**slice, Slice::Read { .. }) => "slice",
                (Command::Rename(_) | Command::Copy(_), _) => "RENAME or COPY",
                (Command::Load(_), _) => "load",
                (Command::Outbox(command), _) => match (&**command, outcome) {
                    (OutboxCommand::Deliver { .. }, Outcome::Transaction(_)) => "delivered part",
                    (OutboxCommand::ReceivePiece { .. }, _) => "piece",
                    _ => continue,
                },
                _ => continue,
            });
        }
    }

    fn move_blobs(&mut self, index: usize) {
        let workload = &mut self.workload;
        let replica = &mut self.replicas[index];
        let host = &mut replica.host;
        let has_history = self.fresh.footprint().has_history;
        if workload.one_in(12) {
            host.restart();
            replica.reading = None;
            assert_eq!(host.machine.digest(), self.fresh.digest());
            return self.count(if has_history { "restart with history" } else { "restart without history" });
        }
        match replica.written_upto.take() {
            _ if replica.is_bare => host.evict_all(),
            Some(upto) if workload.one_in(2) => host.release(upto),
            written => {
                replica.written_upto = written.or_else(|| workload.one_in(2).then(|| host.write_out()))
            }
        }
        host.files.cache.retain(|_| workload.one_in(2));
        if workload.one_in(8) {
            assert_eq!(check(&host.machine, &host.files), Ok(()));
        }
        if has_history && replica.reading.is_none() && workload.one_in(8) {
            collect(host);
            self.count("collection");
        }
    }

    fn compare_reads(&mut self, index: usize) {
        let now = UnixMillis::new(self.now);
        let query = self.workload.query();
        let key = key_of(0);
        let after = self.workload.id();
        let group = GroupName::new("g".into());
        let Replica { host: Host { machine, files, .. }, reading, .. } = &mut self.replicas[index];
        let expected = self.plain.query(now, &query);
        files.take_reads();
        machine.estimate_bytes(now, &query, files);
        let entries = WaitCondition::Entries { key: key.clone(), after };
        let claim = WaitCondition::Claim { key: key.clone(), group: group.clone(), min_idle_ms: 3 };
        for condition in [entries, WaitCondition::Group { key, group }, claim] {
            let waits = readiness::readiness(machine, now, &condition, files) == Readiness::Wait;
            let should = readiness::readiness(&self.plain, now, &condition, &NoBlobs) == Readiness::Wait;
            assert!(
                waits == should || should && matches!(condition, WaitCondition::Claim { .. }),
                "{condition:?}"
            );
        }
        assert!(files.take_reads().is_empty(), "estimates read nothing");
        if let Some((clone, query, now, expected)) = reading.take_if(|_| self.workload.one_in(2)) {
            assert_eq!(clone.try_query(now, &query, files), Ok(expected), "{query:?}");
            machine.adopt_index(&clone, &query, files);
        }
        if reading.is_none() && self.workload.one_in(2) {
            *reading = Some((machine.clone_for(&query), query, now, expected));
        } else {
            assert_eq!(machine.try_query(now, &query, files), Ok(expected), "{query:?}");
        }
        if let Some(((_, OutboxMessage::Stream(own)), (_, OutboxMessage::Stream(plain)))) =
            machine.pending_messages(1).pop().zip(self.plain.pending_messages(1).pop())
        {
            assert_eq!(pieces(&own, files), pieces(&plain, &NoBlobs));
        }
    }
}

/// Removes every blob that the roots do not lead to, after checking that the machine can read all the others.
fn collect(host: &mut Host) {
    host.write_out();
    let reachable = host.reachable();
    let mut cold = host.clone();
    cold.evict_all();
    let footprint = cold.machine.footprint();
    assert_eq!(cold.machine.drop_missing_entries(&cold.files), Ok(Vec::new()));
    assert_eq!(cold.files.take_reads(), reachable);
    cold.restart();
    assert_eq!((footprint.fresh, footprint.cold), (0, cold.machine.footprint().cold));
    host.files.written.retain(|blob, _| reachable.contains(blob));
}

#[test]
fn replicas_with_cold_blobs_match_one_without() {
    let setting = |name, default| std::env::var(name).map_or(default, |value| value.parse().expect(name));
    let first = setting("COLD_SEED", 0);
    let mut counts = Counts::new();
    for seed in first..first + setting("COLD_CASES", CASES) {
        let kind = KINDS[seed as usize % KINDS.len()];
        let replica = |is_bare| Replica { host: Host::new(kind), is_bare, written_upto: None, reading: None };
        let mut case = Case {
            workload: Workload::new(seed),
            plain: downcast((STREAMS.empty)()),
            fresh: downcast((kind.empty)()),
            replicas: [true, false].map(replica).into(),
            now: 100,
            counts: &mut counts,
        };
        assert!(catch_unwind(AssertUnwindSafe(|| case.run())).is_ok(), "COLD_SEED={seed} fails");
    }
    println!("{counts:#?}");
    assert!(
        counts.len() == 21 && counts.values().all(|times| *times >= 10),
        "some cases are rare: {counts:?}"
    );
}
