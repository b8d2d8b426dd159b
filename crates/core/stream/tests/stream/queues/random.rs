//! Random batches under changing policies. Besides what [`Shards`] checks, every entry and every dead letter is accounted for.
//!
//! `QUEUE_CASES` sets the number of cases, and `QUEUE_SEED` the seed of the first.

use std::panic::{AssertUnwindSafe, catch_unwind};

use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};
use rivermark_commands::command::{Acknowledgement, Settings};
use rivermark_commands::{Command, NoBlobs, Outcome};
use rivermark_protocol::Parsed;
use rivermark_types::{EntryId, GroupName, UnixMillis, versions};

use crate::fresh::AllFresh;
use crate::queues::dead_letters::redrive;
use crate::queues::shards::{Shards, ids};
use crate::standby_copy::StandbyCopy;
use crate::text::{command, key, parse};

const CASES: u64 = 160;
const BATCHES: u64 = 80;
const TARGETS: [&str; 2] = ["{j}dead", "dead"];

struct Case {
    random: TestRng,
    shards: Shards,
    known: Vec<EntryId>,
    redriven: u64,
    /// What the replies say that `g` and `h` have acknowledged; `None` before the version with accounts.
    acknowledged: Option<[u64; 2]>,
    /// With FULL-ERROR and without RETAIN-AGE, nothing may be lost.
    is_lossless: bool,
    /// Whether groups get ORDERFIELD and FILTER.
    selects: bool,
}

impl Case {
    fn below(&mut self, bound: usize) -> usize {
        self.random.next_u32() as usize % bound
    }

    fn pick(&mut self, choices: &str) -> String {
        let choices: Vec<&str> = choices.split('|').collect();
        choices[self.below(choices.len())].to_owned()
    }

    /// Mostly a recent one.
    fn id(&mut self) -> EntryId {
        let back = self.below(12).min(self.known.len() - 1);
        self.known[self.known.len() - 1 - back]
    }

    fn command(&mut self) -> Command {
        let group = self.pick("g|g|g|h");
        let consumer = self.pick("a|b");
        let id = self.id();
        let other = self.id();
        command(&match self.below(if self.selects { 34 } else { 32 }) {
            32.. => format!(
                "XGROUP SETPOLICY j {group} {}",
                self.pick("ORDERFIELD n|ORDERFIELD n|ORDERFIELD |ORDERFIELD at|MAXQUEUED 2|MAXQUEUED 9|FILTER n=1,2|FILTER ")
            ),
            0..8 => format!(
                "XADD j {}* n {}",
                self.pick("||||MAXLEN 9 |MAXLEN ~ 6 |ACKED MAXLEN 4 |DELREF MAXLEN 8 "),
                self.pick("1|1|2|3")
            ),
            8..10 => format!("XADD j * at {}", self.shards.now + self.below(300) as u64),
            10..16 => format!(
                "XREADGROUP GROUP {group} {consumer} {} STREAMS j >",
                self.pick("COUNT 1|COUNT 4|COUNT 2 NOACK|CLAIM 5")
            ),
            16 => format!("XREADGROUP GROUP {group} {consumer} COUNT 2 STREAMS j 0"),
            17..20 => format!("XACK j {group} {id} {other}"),
            20..23 => format!("XNACK j {group} {} IDS 2 {id} {other}", self.pick("FAIL|FAIL|SILENT|FATAL")),
            23 => format!(
                "XCLAIM j {group} {consumer} {} {id} {other}{}",
                self.pick("0|1"),
                self.pick("| JUSTID| IDLE 500| RETRYCOUNT 9")
            ),
            24 => format!("XAUTOCLAIM j {group} {consumer} 0 0 COUNT 2"),
            25 => self
                .pick(&format!("XDEL j {id}|XACKDEL j {group} DELREF IDS 1 {id}|XDELEX j ACKED IDS 1 {id}")),
            26 => format!("XGROUP DELCONSUMER j {group} {consumer}"),
            27 => format!(
                "XGROUP SETPOLICY j g DEADLETTER {} MAXDELIVER {}",
                self.pick(&TARGETS.join("|")),
                self.pick("0|1|2")
            ),
            28 => format!(
                "XGROUP SETPOLICY j g {}",
                self.pick("BACKOFF 0|BACKOFF 30,90|PREFETCH 2|PREFETCH 0|MAXPENDING 5|PAUSE 40")
            ),
            29 => format!("XGROUP SETPOLICY j h ACKWAIT {}", self.pick("0|150")),
            30 => format!(
                "XCFGSET j {}",
                self.pick("RETAIN-ACKED 0|RETAIN-ACKED 1|RETAIN-AGE 1|RETAIN-AGE 0|GAP-ERROR 1")
                    .replace("AGE 1", if self.is_lossless { "AGE 0" } else { "AGE 1" })
            ),
            _ => format!("XCFGSET j RETAIN-BYTES {}", self.pick("0|0|400")),
        })
    }

    fn step(&mut self) {
        let commands: Vec<_> = (0..=self.below(4)).map(|_| self.command()).collect();
        for (command, outcome) in commands.iter().zip(self.shards.apply_at(0, &commands)) {
            self.count_acknowledged(command, &outcome);
            if matches!(outcome, Outcome::EntryId(_)) {
                self.known.push(ids(&outcome)[0]);
            }
        }
        self.shards.is_relay_down = self.below(4) == 0;
        self.shards.relay();
        let ms = self.below(120) as u64;
        match self.below(24) {
            0..8 => self.shards.wait(ms),
            8..16 => self.shards.now += ms,
            16..19 if self.acknowledged.is_some() => {
                self.redriven += TARGETS.map(|name| self.shards.redrive("j", name)).iter().sum::<u64>()
            }
            16 => {
                self.redriven +=
                    TARGETS.map(|name| redrive(&mut self.shards, name).unsigned_abs()).iter().sum::<u64>()
            }
            _ => {}
        }
    }

    fn count_acknowledged(&mut self, command: &Command, outcome: &Outcome) {
        let (group, count) = match (command, outcome) {
            (Command::XAck(ack), Outcome::Integer(count)) => (&ack.target.group, count.unsigned_abs()),
            (Command::XAckDel(ack), Outcome::Integers(results)) => {
                (&ack.target.group, (results[0] > 0).into())
            }
            (_, Outcome::Rejected(_)) => return,
            (Command::XReadGroup(read), _) if read.acknowledgement == Acknowledgement::Implicit => {
                (&read.group, ids(outcome).len() as u64)
            }
            _ => return,
        };
        if let Some(counts) = &mut self.acknowledged {
            counts[usize::from(group.as_bytes() == "h")] += count;
        }
    }

    /// A standby must answer like the source, down to each job's timer.
    fn check_copy(&mut self, copy: &mut StandbyCopy) {
        let (source, now) = (&self.shards.both[0].fresh, self.shards.now);
        copy.follow(source, now);
        for text in [
            "XINFO STREAM j FULL COUNT 0",
            "XINFO EXPORT j JOBS g -",
            "XINFO EXPORT j JOBS h -",
            "XINFO EXPORT j DELAYED -",
        ] {
            let Parsed::Query(query) = parse(text) else { panic!("{text} is no query") };
            let at = UnixMillis::new(now);
            assert_eq!(copy.machine.query(at, &query), source.query(at, &query), "{text}");
        }
    }

    /// Returns the totals of what became of entries, to show that the cases do something.
    fn check(&mut self) -> [u64; 4] {
        let stream = key("j");
        let machine = &self.shards.both[0].fresh;
        let arrived = self.redriven - self.shards.both[1].fresh.pending_messages(usize::MAX).len() as u64;
        let view = machine.view_of(&stream, UnixMillis::default(), &NoBlobs).expect("the stream");
        for name in ["g", "h"].map(|name| GroupName::new(name.into())) {
            let group = view.group(&name).expect("the group");
            let totals = group.totals().expect("counts");
            assert_eq!(
                totals.delivered
                    + group.account().map_or(0, |it| it.filtered)
                    + totals.missed
                    + view.count_after(group.cursor),
                view.added,
                "{name:?}"
            );
            if let Some((account, acknowledged)) = group.account().zip(self.acknowledged) {
                let is_g = name.as_bytes() == "g";
                assert_eq!(account.offered, view.added + if is_g { arrived } else { 0 });
                assert_eq!(account.acknowledged, acknowledged[usize::from(!is_g)]);
                assert_eq!(account.open, group.pending + view.count_after(group.cursor));
                assert_eq!(account.dead_lettered, group.dead_lettered());
                assert!(!is_g || account.lost <= totals.missed, "a delivered job is lost");
                assert!(!self.is_lossless || account.lost == 0, "{name:?}");
            }
            let finished = totals.acked + totals.lost + group.dead_lettered() + group.pending;
            assert!(self.redriven > 0 || finished <= totals.delivered, "{name:?}");
        }
        let info = self.shards.group("j g");
        let letters: i64 = TARGETS.map(|name| self.shards.integer(&format!("XLEN {name}"))).iter().sum();
        assert_eq!(letters.unsigned_abs() + info.in_transit + self.redriven, info.dead_lettered);
        [info.dead_lettered, info.redelivered, info.lost, info.missed.unwrap_or(0)]
    }
}

#[test]
fn every_entry_and_letter_is_accounted_for() {
    let setting = |name, default| std::env::var(name).map_or(default, |value| value.parse().expect(name));
    let first = setting("QUEUE_SEED", 0);
    let mut totals = [0; 4];
    for seed in first..first + setting("QUEUE_CASES", CASES) {
        let mut shards = Shards::with_queue("ACKWAIT 100 BACKOFF 20", 0);
        shards.ok("XGROUP CREATE j h 0");
        shards.ok("XCFGSET j DELAY-FIELD at");
        let acknowledged = (seed % 4 > 0).then_some([0; 2]);
        let is_lossless = seed % 4 == 3;
        if acknowledged.is_some() {
            shards.everywhere(&Command::Version(versions::ACCOUNTS));
            shards.ok("XGROUP SETPOLICY j g DEADLETTER dead");
            shards.ok(&format!("XCFGSET j FULL-ERROR {}", u8::from(is_lossless)));
        }
        let selects = acknowledged.is_some() && seed / 4 % 2 == 1;
        if selects {
            shards.ok("XGROUP SETPOLICY j g ORDERFIELD n");
        }
        let random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
        let mut case = Case {
            random,
            shards,
            known: vec![EntryId::new(1, 0)],
            redriven: 0,
            acknowledged,
            is_lossless,
            selects,
        };
        let mut copy = StandbyCopy::new(Settings::default());
        let run = || {
            let mut counts = [0; 4];
            for batch in 0..BATCHES {
                case.step();
                counts = case.check();
                if batch % 4 == 0 {
                    case.check_copy(&mut copy);
                }
            }
            counts
        };
        let counts =
            catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| panic!("QUEUE_SEED={seed} fails"));
        for (total, count) in totals.iter_mut().zip(counts) {
            *total += count;
        }
    }
    assert!(totals.iter().all(|total| *total > 50), "some cases are rare: {totals:?}");
}
