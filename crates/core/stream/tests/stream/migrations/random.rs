//! Shards that split and merge at random give the same replies, and end with the same streams, as one that keeps all slots.
//!
//! `MIGRATION_CASES` sets the number of cases, and `MIGRATION_SEED` the seed of the first.

use std::panic::{AssertUnwindSafe, catch_unwind};

use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};
use rivermark_commands::Outcome;
use rivermark_types::{EntryId, SLOT_COUNT};

use crate::migrations::cluster::{Cluster, slot};
use crate::text::key;

const CASES: u64 = 30;
const STEPS: u64 = 150;
const SHARDS_MAX: usize = 4;
/// The streams that clients write to. All their dead letters go to `dead`.
const QUEUES: [&str; 5] = ["j", "{j}2", "a", "b", "c"];

struct Case {
    random: TestRng,
    whole: Cluster,
    split: Cluster,
    known: Vec<(&'static str, EntryId)>,
    /// How many keys were moved, shards removed and dead letters held.
    totals: [usize; 3],
}

impl Case {
    fn below(&mut self, bound: usize) -> usize {
        self.random.next_u32() as usize % bound
    }

    fn request(&mut self, name: &'static str) -> String {
        let recent = self
            .known
            .iter()
            .rev()
            .filter(|(of, _)| *of == name)
            .map(|(_, id)| *id)
            .take(4)
            .collect::<Vec<_>>();
        let id = recent.get(self.below(4)).copied().unwrap_or(EntryId::new(1, 0));
        match self.below(24) {
            0..6 => format!("XADD {name} * n {}", self.below(1000)),
            6 => format!("XADD {name} * at {}", self.whole.now + self.below(200) as u64),
            7..9 => format!("XGROUP CREATE {name} g 0 MKSTREAM"),
            9..11 => format!("XGROUP SETPOLICY {name} g ACKWAIT 150 MAXDELIVER 2 DEADLETTER dead"),
            11..15 => format!("XREADGROUP GROUP g worker COUNT 2 STREAMS {name} >"),
            15 => format!("XACK {name} g {id}"),
            16..18 => format!("XNACK {name} g FATAL IDS 1 {id}"),
            18 => format!("XDEL {name} {id}"),
            19 => format!("XTRIM {name} MAXLEN ~ 4"),
            20 => format!("XCFGSET {name} DELAY-FIELD at"),
            21 => format!("PEXPIRE {name} {}", 100 + self.below(3000)),
            22 => format!("XADD {name} IDMP p {} * n 1", self.below(3)),
            _ => format!("XINFO STREAM {name} FULL"),
        }
    }

    fn compare(&mut self, text: &str) -> Outcome {
        let expected = self.whole.run(text);
        assert_eq!(self.split.run(text), expected, "{text}");
        expected
    }

    fn client_step(&mut self) {
        if self.below(6) == 0 {
            let ms = self.below(120) as u64;
            for cluster in [&mut self.whole, &mut self.split] {
                cluster.tick(ms);
            }
        }
        let name = QUEUES[self.below(QUEUES.len())];
        let request = self.request(name);
        if let Outcome::EntryId(id) = self.compare(&request) {
            self.known.push((name, id));
        }
        // A timer that a command causes is left to the next batch, and a migration adds batches.
        for cluster in [&mut self.whole, &mut self.split] {
            cluster.tick(0);
        }
    }

    /// Clients go on between the steps, except during the pause.
    fn migrate(&mut self) {
        let shards = Vec::from_iter(self.split.shards.keys().copied());
        let source = shards[self.below(shards.len())];
        let other = shards[self.below(shards.len())];
        let is_new = source == other && shards.len() < SHARDS_MAX;
        let target = if is_new { self.random.next_u32() / 2 + 2 } else { other };
        let one = self.below(SLOT_COUNT.into()) as u16;
        let another = self.below(SLOT_COUNT.into()) as u16;
        let slots = if self.below(3) == 0 { 0..=SLOT_COUNT - 1 } else { one.min(another)..=one.max(another) };
        if source == target || !slots.clone().any(|raw| self.split.owner(slot(raw)) == source) {
            return;
        }
        let migration = self.split.fence(source, target, slots);
        for _ in 0..self.below(8) {
            self.client_step();
        }
        self.split.relay();
        assert_eq!(self.split.busy(migration.id), [0; 0]);
        let keys = self.split.machine(source).key_count();
        self.split.detach(&migration);
        self.totals[0] += keys - self.split.machine(source).key_count();
        self.split.attach(&migration);
        self.split.switch(&migration);
        for _ in 0..self.below(8) {
            self.client_step();
        }
        self.totals[2] +=
            self.split.shards.values().map(|shard| shard.fresh.held_dead_letters().len()).sum::<usize>();
        self.split.set_maps(Some(&migration), None);
        for _ in 0..self.below(3) {
            self.client_step();
        }
        self.split.set_maps(None, None);
        if self.split.machine(source).bounds().slots.is_empty() {
            assert!(!self.split.busy(migration.id).contains(&source));
            self.split.shards.remove(&source);
            self.totals[1] += 1;
        }
    }

    /// Dead letters get their ids when they arrive, and only those of one group have an order.
    fn compare_contents(&mut self) {
        self.split.relay();
        for name in QUEUES {
            for request in ["DUMP", "PTTL", "XINFO POLICY"] {
                self.compare(&format!("{request} {name}"));
            }
            let [expected, found] = [&mut self.whole, &mut self.split].map(|cluster| {
                let Outcome::Entries(entries) = cluster.run("XRANGE dead - +") else { panic!("no entries") };
                let letters = entries.iter().map(|entry| {
                    Vec::from_iter(entry.fields.expect("a live entry").map(|(_, value)| value.to_vec()))
                });
                Vec::from_iter(letters.filter(|values| values.iter().any(|value| value == key(name).name())))
            });
            assert_eq!(found, expected, "the letters of {name}");
        }
        let keys: usize = self.split.shards.values().map(|shard| shard.fresh.key_count()).sum();
        assert_eq!(keys, self.whole.machine(1).key_count());
    }

    fn run(&mut self) {
        for name in QUEUES {
            self.compare(&format!("XGROUP CREATE {name} g 0 MKSTREAM"));
            self.compare(&format!("XGROUP SETPOLICY {name} g ACKWAIT 100 MAXDELIVER 1 DEADLETTER dead"));
        }
        for _ in 0..STEPS {
            match self.below(12) {
                0..2 => self.migrate(),
                2 => self.compare_contents(),
                _ => self.client_step(),
            }
        }
        self.compare_contents();
    }
}

#[test]
fn migrations_change_no_reply_and_no_stream() {
    let setting = |name, default| std::env::var(name).map_or(default, |value| value.parse().expect(name));
    let first = setting("MIGRATION_SEED", 0);
    let mut totals = [0; 3];
    for seed in first..first + setting("MIGRATION_CASES", CASES) {
        let random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
        let mut case =
            Case { random, whole: Cluster::new(), split: Cluster::new(), known: Vec::new(), totals };
        catch_unwind(AssertUnwindSafe(|| case.run()))
            .unwrap_or_else(|_| panic!("MIGRATION_SEED={seed} fails"));
        totals = case.totals;
    }
    assert!(totals.iter().all(|total| *total > 10), "some cases are rare: {totals:?}");
}
