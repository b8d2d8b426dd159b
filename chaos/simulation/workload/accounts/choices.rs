//! Chooses the next command of an audit, from the last view.

use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use rivermark_checkers::accounts::{Action, FILTERED_KEYS, Ownership, References, View, key_of};
use rivermark_types::EntryId;
use rivermark_workload::commands::FIELD;
use rivermark_workload::{Words, words};

use crate::workload::accounts::views::{AUDITED_GROUPS, KEY_FIELD};

const CHANGING: usize = 0;
const OWNING: usize = 1;
const DUE_FIELD: &str = "due";
const MODULI: [u64; 2] = [2, 3];

pub type Choice = (Words, Action);

pub struct Chooser {
    pub random: StdRng,
    pub key: String,
    pub dead: [String; 2],
    pub view: View,
    /// After a restore, a group need not find its dead letters.
    pub restores: bool,
    imports: bool,
    pub dump: Option<Vec<u8>>,
    pub is_importing: bool,
    pub has_paths: bool,
    payloads: u64,
}

pub fn with_ids(mut command: Words, ids: &[EntryId]) -> Words {
    command.extend(ids.iter().map(|id| id.to_string().into_bytes()));
    command
}

impl Chooser {
    pub fn new(seed: u64, key: String, dead: [String; 2], number: u32) -> Self {
        let restores = number % 2 == 1;
        let imports = number >= 2;
        let random = StdRng::seed_from_u64(seed.rotate_left(19) ^ u64::from(number));
        let view = View::default();
        Self {
            random,
            key,
            dead,
            view,
            restores,
            imports,
            dump: None,
            is_importing: false,
            has_paths: false,
            payloads: 0,
        }
    }

    pub fn creation(&mut self) -> Vec<Words> {
        let key = &self.key.clone();
        let groups = AUDITED_GROUPS.map(|group| words(&["XGROUP", "CREATE", key, group, "0", "MKSTREAM"]));
        let delay = words(&["XCFGSET", key, "DELAY-FIELD", DUE_FIELD]);
        [groups, [delay, self.group_policy(key, CHANGING), self.group_policy(key, OWNING)]].concat()
    }

    /// A policy cannot be removed while entries are queued.
    pub fn ending(&self) -> Vec<Choice> {
        let set = |group: usize, options: &[&str]| {
            (
                words(&[&["XGROUP", "SETPOLICY", &self.key, AUDITED_GROUPS[group]], options].concat()),
                Action::Other,
            )
        };
        let remove =
            |group| [set(group, &["ACKWAIT", "1000", "ORDERFIELD", ""]), set(group, &["ACKWAIT", "0"])];
        [CHANGING, OWNING].map(remove).concat()
    }

    pub fn next(&mut self) -> Choice {
        let key = &self.key.clone();
        let (word, references) = self.pick([("KEEPREF", References::Keep), ("DELREF", References::Drop)]);
        let group = self.random.random_range(0..AUDITED_GROUPS.len());
        let id = if self.random.random() { self.entry() } else { self.pending(group) };
        match self.random.random_range(0..100) {
            0..15 if self.is_importing => (words(&["XIMPORT", "END", key]), Action::EndImport),
            // The account of an import has only open entries, so it does not matter how this one ends.
            15..20 if self.is_importing => {
                let remove = words(&["XIMPORT", "SET", key, "JOBS", AUDITED_GROUPS[group]]);
                (with_ids(remove, &[id]), Action::Ack { group, ids: vec![id] })
            }
            0 if self.imports => (words(&["XIMPORT", "BEGIN", key]), Action::BeginImport),
            1..5 if self.restores => match self.dump.take() {
                Some(dump) => (
                    [words(&["RESTORE", key, "0"]), vec![dump], words(&["REPLACE"])].concat(),
                    Action::Restore,
                ),
                None => (words(&["DUMP", key]), Action::Dump),
            },
            5..35 => self.add(key),
            35..37 => {
                (words(&["XTRIM", key, "MAXLEN", self.pick(["0", "3", "6"]), word]), Action::Trim(references))
            }
            37..39 => (with_ids(words(&["XDEL", key]), &[id]), Action::Delete(id, References::Keep)),
            39..41 => {
                (with_ids(words(&["XDELEX", key, word, "IDS", "1"]), &[id]), Action::Delete(id, references))
            }
            41..45 => (self.stream_policy(key), Action::Other),
            45..49 => (self.group_policy(key, CHANGING), Action::Other),
            49..51 => (self.group_policy(key, OWNING), Action::Other),
            51..55 => (self.selection(key), Action::Other),
            _ => self.work(key, group),
        }
    }

    fn add(&mut self, key: &str) -> Choice {
        self.payloads += 1;
        let trim = self.pick::<&[&str], _>([
            &[],
            &[],
            &[],
            &["MAXLEN", "6"],
            &["MAXLEN", "12"],
            &["MAXLEN", "~", "4"],
        ]);
        let due: &[&str] = if self.random.random_ratio(1, 6) { &[DUE_FIELD, "+1s"] } else { &[] };
        // Under FULL-ERROR, the oracle may expect DELREF to act as KEEPREF.
        let is_checked = self.view.has_full_error && !trim.is_empty();
        let references: &[&str] =
            if is_checked && self.payloads.is_multiple_of(2) { &["DELREF"] } else { &[] };
        let mut command = words(
            &[&["XADD", key], trim, references, &["*", FIELD, &self.payloads.to_string()], due].concat(),
        );
        for (modulus, value) in MODULI.iter().filter_map(|it| Some((it, key_of(self.payloads, *it)?))) {
            if self.is_in_json(*modulus) {
                command.extend(words(&["body", &format!(r#"{{"{KEY_FIELD}{modulus}": {value}}}"#)]));
            } else {
                command.extend(words(&[&format!("{KEY_FIELD}{modulus}"), &value.to_string()]));
            }
        }
        (command, Action::Add { payload: self.payloads, trims: !trim.is_empty() })
    }

    fn work(&mut self, key: &str, group: usize) -> Choice {
        let name = AUDITED_GROUPS[group];
        let consumer = self.pick(["ann", "bob"]);
        let count = self.pick(["1", "3", "6"]);
        let read = |options: &[&str], from| {
            words(
                &[&["XREADGROUP", "GROUP", name, consumer, "COUNT", count], options, &["STREAMS", key, from]]
                    .concat(),
            )
        };
        let id = self.entry();
        let mut ids = vec![self.pending(group), self.pending(group)];
        ids.dedup();
        let entry = &*id.to_string();
        let mode = self.pick(["SILENT", "FAIL", "FAIL", "FATAL"]);
        // Entries are queued too rarely to meet a move of the cursor by chance.
        if self.view.groups[group].queued > 0 && self.random.random_ratio(1, 3) {
            return (words(&["XGROUP", "SETID", key, name, "0"]), Action::SetId { group });
        }
        let has_pending = !self.view.groups[group].pending.is_empty();
        match self.random.random_range(0..if has_pending { 32 } else { 16 }) {
            0 => (
                words(&["XCLAIM", key, name, consumer, "0", entry, "FORCE"]),
                Action::ForceClaim { group, id },
            ),
            1 => (
                words(&["XNACK", key, name, mode, "IDS", "1", entry, "FORCE"]),
                Action::ForceNack { group, id },
            ),
            2..4 => (
                words(&["XGROUP", "SETID", key, name, self.pick(["0", "$", entry])]),
                Action::SetId { group },
            ),
            4 => (read(&["NOACK"], ">"), Action::Read { group, is_noack: true, delivered: None }),
            5 => (read(&["CLAIM", "100"], ">"), Action::Read { group, is_noack: false, delivered: None }),
            6..16 => (read(&[], ">"), Action::Read { group, is_noack: false, delivered: None }),
            16 => (read(&[], "0"), Action::Other),
            17 => (words(&["XAUTOCLAIM", key, name, consumer, "1", "0", "COUNT", count]), Action::Other),
            18 => (with_ids(words(&["XCLAIM", key, name, consumer, "0"]), &ids), Action::Other),
            19..21 => {
                let action = Action::DeleteConsumer { group, consumer: consumer.to_owned() };
                (words(&["XGROUP", "DELCONSUMER", key, name, consumer]), action)
            }
            21..25 => (with_ids(words(&["XACK", key, name]), &ids), Action::Ack { group, ids }),
            _ => {
                let mut nack =
                    with_ids(words(&["XNACK", key, name, mode, "IDS", &ids.len().to_string()]), &ids);
                if self.view.groups[group].ownership != Ownership::NoPolicy && !self.is_importing {
                    let delay: &[&str] = if mode == "FATAL" { &[] } else { &["DELAY", "700"] };
                    nack.extend(words(self.pick([&[], delay, &["REASON", "it failed"]])));
                }
                (nack, Action::Other)
            }
        }
    }

    fn stream_policy(&mut self, key: &str) -> Words {
        let options = [
            ["XCFGSET", key],
            ["RETAIN-AGE", self.pick(["0", "0", "1", "3"])],
            ["RETAIN-BYTES", self.pick(["0", "0", "600"])],
            ["RETAIN-ACKED", self.pick(["0", "1"])],
            ["FULL-ERROR", self.pick(["0", "0", "1"])],
        ];
        words(options.as_flattened())
    }

    fn group_policy(&mut self, key: &str, group: usize) -> Words {
        let set = ["XGROUP", "SETPOLICY", key, AUDITED_GROUPS[group]];
        let names = self.dead.clone();
        let dead = match self.random.random_range(0..if group == OWNING { 2 } else { 4 }) {
            3 => return words(&[&set[..], &["ACKWAIT", "0"]].concat()),
            index => names.get(index).map_or("", String::as_str),
        };
        let options = [
            ["ACKWAIT", self.pick(["200", "1000"])],
            ["BACKOFF", self.pick(["0", "100,1000"])],
            ["DEADLETTER", dead],
            ["MAXDELIVER", if dead.is_empty() { "0" } else { self.pick(["0", "1", "2", "3"]) }],
            ["MAXPENDING", self.pick(["0", "0", "4"])],
        ];
        words(&[&set, options.as_flattened()].concat())
    }

    fn is_in_json(&self, modulus: u64) -> bool {
        self.has_paths && modulus == MODULI[1]
    }

    /// Sets, changes or removes ORDERFIELD or FILTER.
    fn selection(&mut self, key: &str) -> Words {
        let group = self.pick([CHANGING, OWNING]);
        let modulus = self.pick(MODULI);
        let (order, select, root) = if self.is_in_json(modulus) {
            ("ORDERPATH", "FILTERPATH", "body.")
        } else {
            ("ORDERFIELD", "FILTER", "")
        };
        let field = format!("{root}{KEY_FIELD}{modulus}");
        let filter = format!("{field}={}", FILTERED_KEYS.map(|key| key.to_string()).join(","));
        let max_queued = self.pick(["2", "100"]);
        let all: [&[&str]; _] = [
            &[order, &field, "MAXQUEUED", max_queued],
            &[order, &field, "MAXQUEUED", max_queued, "FILTER", ""],
            &[order, &field, select, &filter],
            &["ORDERFIELD", "", select, &filter],
            &["ORDERFIELD", "", "FILTER", ""],
        ];
        let options = self.pick(all);
        words(&[&["XGROUP", "SETPOLICY", key, AUDITED_GROUPS[group], "ACKWAIT", "1000"], options].concat())
    }

    fn entry(&mut self) -> EntryId {
        self.view.entries.keys().choose(&mut self.random).copied().unwrap_or(EntryId::MIN)
    }

    /// Or else a delayed entry, which XDEL cancels.
    fn pending(&mut self, group: usize) -> EntryId {
        let pending = self.view.groups[group].pending.keys().choose(&mut self.random);
        pending.or(self.view.delayed.keys().next()).copied().unwrap_or(EntryId::MIN)
    }

    fn pick<T: Copy, const N: usize>(&mut self, options: [T; N]) -> T {
        options[self.random.random_range(0..N)]
    }
}
