//! Random commands, weighted so that they have an effect: few keys, few ids, few names, and now and then a
//! wrong argument.

mod newer;
mod values;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use self::newer::drop_claim_after_history;

pub struct Generator<'a> {
    /// The source of randomness.
    pub random: &'a mut StdRng,
    /// Whether all keys share a slot, as WATCH needs.
    pub tagged: bool,
    /// Whether most commands are about values.
    pub has_values: bool,
    /// The only key whose ids may come from the clock. Two streams may get equal ids within one millisecond or not, and
    /// replacing ids by their order of appearance does not hide that. The same goes for a stream that is recreated, so
    /// there is no such key once it may have been removed.
    timed: Option<String>,
    /// Milliseconds of the greatest id given to XADD. Other ids are near it.
    newest: u64,
    /// The ids given to XADD so far.
    added: Vec<String>,
}

/// Minimum idle times. An entry that was just delivered reaches only the first, one claimed with a large
/// IDLE also the second, and one claimed with an early TIME all of them. No run lasts as long as the second.
const IDLE_MS: &[&str] = &["0", "0", "0", "4000000", "99999999"];

const WRONG: &[&str] =
    &["", "x", "-5", "99999999999999999999", "1-2-3", "MAXLEN", "COUNT", "$", ">", "(", "0-0"];

/// Commands that remove a whole key, or change its last id.
const REMOVING: &[&str] = &[
    "COPY",
    "DEL",
    "DELEX",
    "EXPIRE",
    "EXPIREAT",
    "FLUSHDB",
    "PEXPIRE",
    "PEXPIREAT",
    "PSETEX",
    "RENAME",
    "RENAMENX",
    "SET",
    "SETEX",
    "UNLINK",
    "XSETID",
];

/// Makes a read block for this many milliseconds, or indefinitely if 0.
pub fn block(read: &mut Vec<String>, ms: &str) {
    if let Some(place) = read.iter().position(|word| word == "BLOCK") {
        read.drain(place..place + 2);
    }
    let place = read.iter().position(|word| word == "STREAMS").expect("it reads streams");
    read.splice(place..place, ["BLOCK".to_owned(), ms.to_owned()]);
}

impl<'a> Generator<'a> {
    /// A generator for one sequence.
    pub fn new(random: &'a mut StdRng) -> Self {
        let tagged = random.random_bool(0.5);
        let has_values = random.random_bool(0.4);
        let mut generator = Self { random, tagged, has_values, timed: None, newest: 1, added: Vec::new() };
        generator.timed = Some(generator.key());
        generator
    }

    /// True with this probability.
    pub fn chance(&mut self, probability: f64) -> bool {
        self.random.random_bool(probability)
    }

    fn pick(&mut self, words: &[&str]) -> String {
        (*words.choose(self.random).expect("words are given")).to_owned()
    }

    pub fn key(&mut self) -> String {
        let is_value = self.has_values && self.chance(0.3);
        let name = if is_value { self.value_key().to_owned() } else { self.pick(&["a", "a", "a", "b", "c"]) };
        self.key_named(&name)
    }

    fn key_named(&self, name: &str) -> String {
        format!("{}{name}", if self.tagged { "{t}" } else { "" })
    }

    /// A key that is about to be removed as a whole.
    pub fn removable(&mut self) -> String {
        let key = self.key();
        if self.timed.as_ref() == Some(&key) {
            self.timed = None;
        }
        key
    }

    fn group(&mut self) -> String {
        self.pick(&["g", "g", "g", "h"])
    }

    fn consumer(&mut self) -> String {
        self.pick(&["alice", "bob"])
    }

    fn id(&mut self) -> String {
        if self.chance(0.5)
            && let Some(id) = self.added.choose(self.random)
        {
            return id.clone();
        }
        let ms = self.random.random_range(1..self.newest + 3);
        match self.random.random_range(0..3) {
            0 => format!("{ms}"),
            _ => format!("{ms}-{}", self.random.random_range(0..4)),
        }
    }

    /// Usually greater than earlier ids.
    fn new_id(&mut self) -> String {
        if self.chance(0.15) {
            return self.id();
        }
        self.newest += self.random.random_range(1..3);
        let id = format!("{}-{}", self.newest, self.random.random_range(0..3));
        self.added.push(id.clone());
        id
    }

    fn bound(&mut self) -> String {
        match self.random.random_range(0..8) {
            0 | 1 => "-".to_owned(),
            2 | 3 => "+".to_owned(),
            4 => format!("({}", self.id()),
            _ => self.id(),
        }
    }

    fn small(&mut self) -> String {
        self.random.random_range(0..6).to_string()
    }

    fn words(&mut self, text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    /// One command, now and then with a mistake in it. It waits for at most 20 ms.
    pub fn command(&mut self) -> Vec<String> {
        let mut command = self.valid_command();
        // XADD's key is left alone, because only the timed key may get ids from the clock.
        let first = if command[0] == "XADD" { 2 } else { 1 };
        self.maybe_corrupt(&mut command, first);
        drop_claim_after_history(&mut command);
        if let Some(block) = command.iter().position(|word| word == "BLOCK")
            && command.get(block + 1).is_none_or(|ms| ms.parse::<i64>().is_ok_and(|ms| ms == 0 || ms > 20))
        {
            command.remove(block);
        }
        let removes = REMOVING.contains(&command[0].as_str());
        if removes
            && (command[0] == "FLUSHDB" || self.timed.as_ref().is_some_and(|timed| command.contains(timed)))
        {
            self.timed = None;
        }
        command
    }

    /// Now and then replaces, removes or repeats a word from `first` on.
    fn maybe_corrupt(&mut self, command: &mut Vec<String>, first: usize) {
        if self.chance(0.06) && command.len() > first {
            let place = self.random.random_range(first..command.len());
            match self.random.random_range(0..3) {
                0 => command[place] = self.pick(WRONG),
                1 => drop(command.remove(place)),
                _ => command.insert(place, command[place].clone()),
            }
        }
    }

    fn valid_command(&mut self) -> Vec<String> {
        if self.has_values && self.chance(0.7) {
            return if self.chance(0.8) { self.value_command() } else { self.keyspace() };
        }
        match self.random.random_range(0..112) {
            0..26 => self.xadd(),
            26..34 => self.range(),
            34..40 => self.xread(),
            40..48 => self.xgroup(),
            48..60 => self.xreadgroup(),
            60..66 => self.xack(),
            66..71 => self.xpending(),
            71..76 => self.xclaim(),
            76..80 => self.xautoclaim(),
            80..85 => self.xinfo(),
            85..91 => self.removal(),
            91..100 => self.keyspace(),
            100..106 => self.xnack(),
            _ => self.deletion_with_references(),
        }
    }

    pub fn xadd(&mut self) -> Vec<String> {
        let key = self.key();
        self.xadd_to(key)
    }

    pub fn xadd_to(&mut self, key: String) -> Vec<String> {
        let mut command = vec!["XADD".to_owned(), key];
        if self.chance(0.1) {
            command.push("NOMKSTREAM".to_owned());
        }
        if self.chance(0.15) {
            command.extend(self.trim());
        }
        let timed = self.timed.as_ref() == Some(&command[1]);
        command.push(match self.random.random_range(0..10) {
            0..5 if timed => "*".to_owned(),
            4 => format!("{}-*", self.newest),
            _ => self.new_id(),
        });
        for _ in 0..self.random.random_range(1..3) {
            command.push(self.pick(&["f", "field", "g"]));
            command.push(self.pick(&["1", "value", "", "a longer value with spaces"]));
        }
        command
    }

    fn trim(&mut self) -> Vec<String> {
        let mut words = if self.chance(0.6) {
            vec!["MAXLEN".to_owned(), self.pick(&["=", "~", ""]), self.small()]
        } else {
            vec!["MINID".to_owned(), self.pick(&["=", "~", ""]), self.id()]
        };
        words.retain(|word| !word.is_empty());
        if self.chance(0.15) {
            words.extend(["LIMIT".to_owned(), self.small()]);
        }
        words.extend(self.references());
        words
    }

    /// An XRANGE, XREVRANGE or XLEN.
    pub fn range(&mut self) -> Vec<String> {
        let name = self.pick(&["XRANGE", "XREVRANGE", "XLEN"]);
        if name == "XLEN" {
            return vec![name, self.key()];
        }
        let mut command = vec![name, self.key(), self.bound(), self.bound()];
        if self.chance(0.4) {
            command.extend(["COUNT".to_owned(), self.pick(&["0", "1", "2", "5", "-1"])]);
        }
        command
    }

    fn streams(&mut self, ids: &[&str]) -> Vec<String> {
        let count = self.random.random_range(1..4);
        let mut words = vec!["STREAMS".to_owned()];
        words.extend((0..count).map(|_| self.key()));
        for _ in 0..count {
            let id = if self.chance(0.5) { self.pick(ids) } else { self.id() };
            words.push(id);
        }
        words
    }

    pub fn xread(&mut self) -> Vec<String> {
        let mut command = self.words("XREAD");
        if self.chance(0.4) {
            command.extend(["COUNT".to_owned(), self.pick(&["0", "1", "3", "-2"])]);
        }
        if self.chance(0.1) {
            command.extend(self.words("BLOCK 5"));
        }
        command.extend(self.streams(&["0", "0-0", "$", "+"]));
        command
    }

    pub fn xreadgroup(&mut self) -> Vec<String> {
        let mut command = vec!["XREADGROUP".to_owned(), "GROUP".to_owned(), self.group(), self.consumer()];
        if self.chance(0.5) {
            command.extend(["COUNT".to_owned(), self.pick(&["0", "1", "2", "4"])]);
        }
        if self.chance(0.08) {
            command.extend(self.words("BLOCK 5"));
        }
        if self.chance(0.1) {
            command.push("NOACK".to_owned());
        }
        // Among entries that were just delivered, the order would depend on the millisecond of each.
        if self.chance(0.25) {
            command.extend(self.words("CLAIM 4000000"));
        }
        command.extend(self.streams(&[">", ">", ">", "0"]));
        drop_claim_after_history(&mut command);
        command
    }

    /// Changes a group, and no entry.
    pub fn group_change(&mut self) -> Vec<String> {
        match self.random.random_range(0..5) {
            0 => self.xreadgroup(),
            1 => self.xack(),
            2 => self.xclaim(),
            3 => self.xnack(),
            _ => self.xgroup(),
        }
    }

    fn xgroup(&mut self) -> Vec<String> {
        let key = self.key();
        let group = self.group();
        let start = if self.chance(0.3) { "$".to_owned() } else { self.pick(&["0", "0", "1", "3-1"]) };
        let mut command: Vec<String> = match self.random.random_range(0..10) {
            0..6 => vec!["XGROUP".into(), "CREATE".into(), key, group, start],
            6 => vec!["XGROUP".into(), "SETID".into(), key, group, start],
            7 => return vec!["XGROUP".into(), "DESTROY".into(), key, group],
            8 => return vec!["XGROUP".into(), "CREATECONSUMER".into(), key, group, self.consumer()],
            _ => return vec!["XGROUP".into(), "DELCONSUMER".into(), key, group, self.consumer()],
        };
        if command[1] == "CREATE" && self.chance(0.6) {
            command.push("MKSTREAM".to_owned());
        }
        if self.chance(0.1) {
            command.extend(["ENTRIESREAD".to_owned(), self.small()]);
        }
        command
    }

    fn ids(&mut self) -> Vec<String> {
        (0..self.random.random_range(1..4)).map(|_| self.id()).collect()
    }

    fn xack(&mut self) -> Vec<String> {
        let mut command = vec!["XACK".to_owned(), self.key(), self.group()];
        command.extend(self.ids());
        command
    }

    fn xpending(&mut self) -> Vec<String> {
        let mut command = vec!["XPENDING".to_owned(), self.key(), self.group()];
        if self.chance(0.7) {
            if self.chance(0.3) {
                command.extend(["IDLE".to_owned(), self.pick(IDLE_MS)]);
            }
            command.extend([self.bound(), self.bound(), self.pick(&["0", "1", "10", "-1"])]);
            if self.chance(0.3) {
                command.push(self.consumer());
            }
        }
        command
    }

    fn xclaim(&mut self) -> Vec<String> {
        let min_idle = self.pick(IDLE_MS);
        let mut command = vec!["XCLAIM".to_owned(), self.key(), self.group(), self.consumer(), min_idle];
        // CLAIM orders entries with equal delivery times by id, and Redis by their deliveries. So ids ascend, and times differ.
        let mut ids = self.ids();
        ids.sort_by_key(|id| id.split('-').map(|part| part.parse::<u64>().ok()).collect::<Vec<_>>());
        command.extend(ids);
        for option in ["FORCE", "JUSTID"] {
            if self.chance(0.3) {
                command.push(option.to_owned());
            }
        }
        if self.chance(0.2) {
            command.extend(self.words("RETRYCOUNT 7"));
        }
        if self.chance(0.2) {
            let long = (self.random.random_range(90..900) * 100_000).to_string();
            command.extend(["IDLE".to_owned(), self.pick(&["0", &long, "-1"])]);
        } else if self.chance(0.1) {
            let early = self.random.random_range(0..1_000_000).to_string();
            command.extend(["TIME".to_owned(), self.pick(&[&early, &early, "9999999999999"])]);
        }
        if self.chance(0.1) {
            command.extend(["LASTID".to_owned(), self.id()]);
        }
        command
    }

    fn xautoclaim(&mut self) -> Vec<String> {
        let min_idle = self.pick(IDLE_MS);
        let mut command = vec!["XAUTOCLAIM".to_owned(), self.key(), self.group(), self.consumer(), min_idle];
        command.push(if self.chance(0.5) { "0".to_owned() } else { self.bound() });
        if self.chance(0.4) {
            command.extend(["COUNT".to_owned(), self.pick(&["0", "1", "2"])]);
        }
        if self.chance(0.3) {
            command.push("JUSTID".to_owned());
        }
        command
    }

    fn xinfo(&mut self) -> Vec<String> {
        let key = self.key();
        match self.random.random_range(0..4) {
            0 => vec!["XINFO".into(), "STREAM".into(), key],
            1 => vec!["XINFO".into(), "STREAM".into(), key, "FULL".into(), "COUNT".into(), self.small()],
            2 => vec!["XINFO".into(), "GROUPS".into(), key],
            _ => vec!["XINFO".into(), "CONSUMERS".into(), key, self.group()],
        }
    }

    fn removal(&mut self) -> Vec<String> {
        let key = self.key();
        match self.random.random_range(0..6) {
            0..3 => {
                let mut command = vec!["XDEL".to_owned(), key];
                command.extend(self.ids());
                command
            }
            3 => {
                let mut command = vec!["XTRIM".to_owned(), key];
                command.extend(self.trim());
                command
            }
            4 => {
                let mut command = vec!["XSETID".to_owned(), key, self.id()];
                if self.chance(0.3) {
                    command.extend([
                        "ENTRIESADDED".to_owned(),
                        self.small(),
                        "MAXDELETEDID".to_owned(),
                        self.id(),
                    ]);
                }
                command
            }
            _ => vec![self.pick(&["DEL", "UNLINK"]), self.key(), self.key()],
        }
    }

    fn keyspace(&mut self) -> Vec<String> {
        let key = self.key();
        match self.random.random_range(0..19) {
            0 => vec![self.pick(&["EXISTS", "TOUCH"]), key, self.key()],
            1 => vec!["TYPE".into(), key],
            2 => vec!["EXPIRE".into(), key, self.pick(&["1000", "50000", "0", "-1"])],
            3 => {
                // Never the same deadline twice, because whether one is a millisecond later is a matter of
                // chance.
                let ms = self.random.random_range(1..1_000_000) * 1000;
                vec!["PEXPIRE".into(), key, ms.to_string(), self.pick(&["NX", "XX", "GT", "LT"])]
            }
            4 => vec![self.pick(&["EXPIREAT", "PEXPIREAT"]), key, self.pick(&["1", "9999999999999"])],
            5 => vec![self.pick(&["TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME"]), key],
            6 => vec!["PERSIST".into(), key],
            7 => vec!["DBSIZE".into()],
            8 => vec!["KEYS".into(), self.pick(&["*", "*a", "[ab]", "x*"])],
            9 => {
                let filter = self.pick(&["", "", "TYPE stream", "TYPE hash", "TYPE STRING"]);
                self.words(&format!("SCAN 0 COUNT 1000 {filter}"))
            }
            10 => vec!["PING".into(), "hello".into()],
            11 => vec!["ECHO".into(), "hello".into()],
            12 => vec!["NOSUCH".into(), key],
            13 | 14 => vec![self.pick(&["RENAME", "RENAMENX"]), key, self.key()],
            15 | 16 => {
                let mut copy = vec!["COPY".into(), key, self.key(), self.pick(&["REPLACE", "replace", ""])];
                copy.retain(|word| !word.is_empty());
                copy
            }
            17 => vec!["OBJECT".into(), "ENCODING".into(), key],
            18 if self.chance(0.3) => vec!["FLUSHDB".into()],
            _ => vec!["CLUSTERX".into(), "INFO".into(), "a b".into()],
        }
    }
}
