//! The commands that the clients of a trial send. A plan is drawn from the seed beforehand, and does not depend on
//! replies.

use rand::RngExt;
use rand::rngs::StdRng;
use rivermark_checkers::keyspace::{Action, Command, ExpireForm, Key, Layout, MoveKind};
use rivermark_types::limits::SNAPSHOT_CHUNK_BYTES_MAX;

/// The longest pause between the pipelines of a script: about one commit, so that the commands of a trial overlap.
const PAUSE_MS_MAX: u64 = 30;
/// The longest pause for scripts that must fit several commands into one commit of another client.
const SHORT_PAUSE_MS_MAX: u64 = 3;
/// Commands name entries up to this id, which most streams of a trial have.
const NAMED_ID_MAX: u64 = 3;
/// Greater than any id that XADD reaches in a trial by itself.
const SET_ID: u64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrialKind {
    /// RENAME and COPY between shards, while others write, delete and count both keys.
    Move,
    /// Moves with a stream of several chunks.
    LargeMove,
    /// The same with FLUSHDB, DBSIZE and KEYS.
    Flush,
    FlushAll,
    /// DEL, UNLINK or FLUSHDB of keys on all shards.
    Delete,
    /// A worker pipelines results and acknowledgements, while others read them in the opposite order.
    Pipeline,
    /// Transactions with the same first key: of one client with explicit ids, or of several clients.
    Transactions,
    /// Transactions with WATCH, while another client works on the watched stream.
    Watch,
    /// Any commands, also in pipelines.
    Mixed,
}

impl TrialKind {
    /// The kinds that take turns while faults are injected.
    pub const ALL: [Self; 7] =
        [Self::Move, Self::Pipeline, Self::Transactions, Self::Delete, Self::Watch, Self::Flush, Self::Mixed];

    /// Whether it needs a database to itself.
    pub fn needs_database(self) -> bool {
        matches!(self, Self::Flush | Self::Delete)
    }
}

/// What one client sends.
pub struct Script {
    pub pipelines: Vec<Vec<Command>>,
    pub pause_ms_max: u64,
}

pub struct Plan {
    pub keys: [Key; 3],
    /// These scripts end before the others begin.
    pub setup: Vec<Script>,
    pub scripts: Vec<Script>,
}

pub fn plan(kind: TrialKind, shards: u32, layout: Layout, random: &mut StdRng) -> Plan {
    // Neighbouring keys are on different shards, if the cluster has more than one.
    let first = random.random_range(0..shards);
    let keys = [0, 1, 2].map(|index| Key { shard: (first + index) % shards, index });
    let mut planner = Planner { random, keys, layout, payloads: 0 };
    let (setup, scripts) = match kind {
        TrialKind::Move | TrialKind::LargeMove | TrialKind::Flush | TrialKind::FlushAll => {
            planner.moves(kind)
        }
        TrialKind::Delete => planner.deletes(),
        TrialKind::Pipeline => planner.pipelines(),
        TrialKind::Transactions => planner.transactions(),
        TrialKind::Watch => planner.watches(),
        TrialKind::Mixed => planner.mixed(),
    };
    Plan { keys, setup, scripts }
}

fn pipelined(pipelines: Vec<Vec<Command>>) -> Script {
    Script { pipelines, pause_ms_max: PAUSE_MS_MAX }
}

fn one_by_one(commands: impl IntoIterator<Item = Command>) -> Script {
    pipelined(commands.into_iter().map(|command| vec![command]).collect())
}

/// The setup and the scripts of a plan.
type Scripts = (Vec<Script>, Vec<Script>);

struct Planner<'a> {
    random: &'a mut StdRng,
    keys: [Key; 3],
    layout: Layout,
    payloads: u64,
}

impl Planner<'_> {
    fn moves(&mut self, kind: TrialKind) -> Scripts {
        let [old, new, third] = self.keys;
        let padding = if kind == TrialKind::LargeMove { SNAPSHOT_CHUNK_BYTES_MAX + 1 } else { 0 };
        let padded = Action::Xadd { id: None, payload: 0, max_len: None, padding };
        let mut setup = vec![self.fill(old)];
        setup[0].pipelines.push(vec![Command::Stream(old, padded)]);
        if self.random.random_ratio(1, 4) {
            setup.push(self.fill(new));
        }
        let onward = self.pick([old, third]);
        let mover = one_by_one([self.move_between(old, new), self.move_between(new, onward)]);
        let count = match kind {
            TrialKind::Flush => self.pick([Command::Dbsize, Command::Keys]),
            _ => Command::Exists(vec![old, new]),
        };
        let counter = one_by_one([count.clone(), count.clone(), count]);
        let to_new = Command::Stream(new, self.add());
        let to_old = Command::Stream(old, self.add());
        let write = match kind {
            TrialKind::Flush => Command::Flushdb,
            TrialKind::FlushAll => Command::Flushall,
            _ => self.pick([
                to_new.clone(),
                to_new,
                to_old,
                Command::Del(vec![old, new]),
                Command::Unlink(vec![new, old]),
            ]),
        };
        let read_length = Command::Stream(old, Action::Xlen);
        if self.random.random() {
            // The write aims at the moment when the stream has left one shard and not reached the other.
            let writer = one_by_one([read_length.clone(), read_length, write]);
            return (
                setup,
                [mover, writer].map(|script| Script { pause_ms_max: SHORT_PAUSE_MS_MAX, ..script }).into(),
            );
        }
        let mut scripts = vec![mover, counter, one_by_one([read_length, write])];
        if self.random.random_ratio(1, 4) {
            scripts.push(one_by_one([self.move_between(new, old)]));
        }
        (setup, scripts)
    }

    /// There is no setup, which would wait for a shard that is down until the outage is nearly over.
    fn deletes(&mut self) -> Scripts {
        let keys = self.keys;
        let delete =
            self.pick([Command::Del(keys.to_vec()), Command::Unlink(keys.to_vec()), Command::Flushdb]);
        let mut scripts: Vec<Script> = keys.map(|key| one_by_one([Command::Stream(key, self.add())])).into();
        for command in [delete, Command::Exists(keys.to_vec())] {
            scripts.push(Script { pause_ms_max: 10 * PAUSE_MS_MAX, ..one_by_one([command]) });
        }
        (Vec::new(), scripts)
    }

    fn pipelines(&mut self) -> Scripts {
        let [results, jobs, audit] = self.keys;
        let mut pipeline = Vec::new();
        let expires = self.random.random_ratio(1, 3);
        for job in 1..=2 {
            pipeline.push(Command::Stream(results, self.add()));
            if self.random.random() {
                pipeline.push(Command::Stream(self.pick([jobs, audit]), self.add()));
            }
            let expire = expires.then_some(Action::Expire(ExpireForm::Seconds)).filter(|_| job == 1);
            pipeline.push(Command::Stream(jobs, expire.unwrap_or(Action::Xack(job))));
        }
        pipeline.push(Command::Stream(self.pick([results, audit]), Action::Xlen));
        let effect = if expires { Action::Pttl } else { Action::Xpending };
        let reads = [Command::Stream(jobs, effect), Command::Stream(results, Action::Xlen)];
        let observer =
            Script { pause_ms_max: SHORT_PAUSE_MS_MAX, ..one_by_one(reads.into_iter().cycle().take(6)) };
        (vec![self.fill(jobs)], vec![pipelined(vec![pipeline]), observer])
    }

    fn transactions(&mut self) -> Scripts {
        let keys = self.keys;
        let has_explicit_ids = self.random.random();
        let mut transaction = |id: Option<u64>| {
            self.payloads += 1;
            let add = Action::Xadd { id, payload: self.payloads, max_len: None, padding: 0 };
            Command::Exec { watch: None, actions: keys.map(|key| (key, add)).into() }
        };
        let scripts = if has_explicit_ids {
            vec![one_by_one((1..=4).map(|id| transaction(Some(id))))]
        } else {
            (0..3).map(|_| one_by_one([transaction(None), transaction(None)])).collect()
        };
        (Vec::new(), scripts)
    }

    /// The other client mostly sends group commands, so that many transactions must not be aborted.
    fn watches(&mut self) -> Scripts {
        let [key, other, _] = self.keys;
        let mut watcher = Vec::new();
        let mut worker = Vec::new();
        for number in 0..3 {
            watcher.push(Command::Watch(number, key));
            let mut actions = vec![(key, self.add())];
            // This works only while the two keys are together.
            if self.layout == Layout::Changing && self.random.random() {
                actions.push((other, self.add()));
            }
            watcher.push(Command::Exec { watch: Some(number), actions });
            worker.push(Command::Stream(key, self.group_action()));
            worker.push(match self.random.random_range(0..10) {
                0 => self.pick([Command::Del(vec![key]), Command::Move(MoveKind::Rename, key, other)]),
                1..=4 => Command::Stream(key, self.change()),
                _ => Command::Stream(key, Action::Xreadgroup(1)),
            });
        }
        (vec![self.fill(key)], vec![one_by_one(watcher), one_by_one(worker)])
    }

    fn mixed(&mut self) -> Scripts {
        let setup = vec![self.fill(self.keys[0]), self.fill(self.keys[1])];
        let mut pipeline = || (0..self.random.random_range(1..=3)).map(|_| self.any_command()).collect();
        let mut scripts: Vec<Script> =
            (0..2).map(|_| pipelined((0..4).map(|_| pipeline()).collect())).collect();
        if self.random.random() {
            // The id of a deleted entry is used again.
            let actions = [Action::Xdel(NAMED_ID_MAX), Action::XsetidForce(NAMED_ID_MAX - 1), self.add()];
            scripts[0].pipelines[0] = actions.map(|action| Command::Stream(self.keys[0], action)).into();
        }
        (setup, scripts)
    }

    fn any_command(&mut self) -> Command {
        let place = self.random.random_range(0..self.keys.len());
        let key = self.keys[place];
        let next = self.keys[(place + 1) % self.keys.len()];
        match self.random.random_range(0..16) {
            0 => self.move_between(key, next),
            1 => self.pick([Command::Del(vec![key, next]), Command::Exists(vec![key, next])]),
            2 => Command::Stream(key, Action::Xsetid(SET_ID)),
            3 => Command::Stream(key, Action::Xrange),
            4..=9 => Command::Stream(key, self.change()),
            _ => Command::Stream(key, self.group_action()),
        }
    }

    /// Creates a stream with a group that has pending entries and a new one.
    fn fill(&mut self, key: Key) -> Script {
        let actions = [self.add(), self.add(), self.add(), Action::XgroupCreate, Action::Xreadgroup(2)];
        pipelined(vec![actions.map(|action| Command::Stream(key, action)).into()])
    }

    fn move_between(&mut self, from: Key, to: Key) -> Command {
        use MoveKind::{Copy, CopyReplace, Rename, Renamenx};
        Command::Move(self.pick([Rename, Rename, Rename, Renamenx, Copy, CopyReplace]), from, to)
    }

    fn add(&mut self) -> Action {
        self.payloads += 1;
        Action::Xadd { id: None, payload: self.payloads, max_len: None, padding: 0 }
    }

    /// An action that may change a stream's entries or its deadline.
    fn change(&mut self) -> Action {
        use ExpireForm::{AtMillis, AtSeconds, Millis, Seconds};
        let id = self.random.random_range(1..=NAMED_ID_MAX);
        let length = self.random.random_range(1..=3);
        let add = self.add();
        let form = self.pick([Seconds, Millis, AtSeconds, AtMillis]);
        let replace = self.random.random();
        self.pick([
            add,
            Action::Xadd { id: None, payload: self.payloads, max_len: Some(length), padding: 0 },
            Action::Xdel(id),
            Action::Xdelex(id),
            Action::Xackdel(id),
            Action::Xtrim(length),
            Action::XtrimDelref(length),
            Action::Expire(form),
            Action::Expire(form),
            Action::ExpireNow,
            Action::Persist,
            Action::Restore { replace },
        ])
    }

    fn group_action(&mut self) -> Action {
        let id = self.random.random_range(1..=NAMED_ID_MAX);
        self.pick([
            Action::Xreadgroup(2),
            Action::Xack(id),
            Action::Xack(id),
            Action::Xnack(id),
            Action::Xclaim(id),
            Action::Xautoclaim,
            Action::XgroupCreate,
            Action::XgroupDestroy,
            Action::XgroupSetid,
            Action::XgroupCreateconsumer,
            Action::XgroupDelconsumer,
        ])
    }

    fn pick<T: Clone, const N: usize>(&mut self, choices: [T; N]) -> T {
        choices[self.random.random_range(0..N)].clone()
    }
}
