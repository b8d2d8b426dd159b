//! Scripts at a leader with a real machine and interpreter, and a clock that advances whenever it is read.

use std::sync::atomic::AtomicU64;

use rivermark_commands::codec::{Reader, WireValue};
use rivermark_commands::command::{Bound, Caller};
use rivermark_commands::script::{Extension, ScriptLimit, ScriptLimits};
use rivermark_commands::{InFlight, NoBlobs, PartBuilder, PartOutcome, StateMachine};
use rivermark_types::limits::EXTENSION_WITHHELD_MS;
use rivermark_types::{SLOT_COUNT, SessionId, Slot, UnixMillis, versions};

use super::*;

const TICK_US: u64 = 100;
const INITIAL: ScriptLimits = ScriptLimits { time_ms: 100, memory_bytes: 1 << 20 };
const CAPS: ScriptLimits = ScriptLimits { time_ms: 5000, memory_bytes: 256 << 20 };

const MOVE_ALL: &str = "while redis.call('LMOVE', 'due', 'ready', 'LEFT', 'RIGHT') do end";
const COUNT: &str = "return redis.call('LLEN', 'due') .. ' ' .. redis.call('LLEN', 'ready')";

struct Leader {
    machine: Machine,
    runner: Arc<dyn ScriptRunner>,
    clock_us: Arc<AtomicU64>,
    kill_switch: Arc<KillSwitch>,
    /// The time at which SCRIPT KILL arrives.
    kill_at_us: Arc<AtomicU64>,
    refusals: Arc<Mutex<Vec<Refusal>>>,
}

impl Leader {
    /// Has a list `due` with so many jobs of 1 kB.
    fn with_backlog(jobs: usize) -> Self {
        let clock_us = Arc::new(AtomicU64::new(0));
        let kill_switch = Arc::new(KillSwitch::default());
        let kill_at_us = Arc::new(AtomicU64::new(u64::MAX));
        let clock: Clock = {
            let clock_us = clock_us.clone();
            let kill_switch = kill_switch.clone();
            let kill_at_us = kill_at_us.clone();
            Arc::new(move || {
                let now = clock_us.fetch_add(TICK_US, Relaxed);
                if now == kill_at_us.load(Relaxed) {
                    kill_switch.kill();
                }
                Duration::from_micros(now)
            })
        };
        let refusals = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&refusals);
        let on_refusal = Box::new(move |refusal| seen.lock().unwrap().push(refusal));
        let runner =
            Arc::new(Runner::new(Clocks { elapsed: clock.clone(), cpu: clock }, on_refusal)).for_shard();
        let machine = Machine::new(Default::default());
        let mut leader = Self { machine, runner, clock_us, kill_switch, kill_at_us, refusals };
        leader.commit(&[Command::Version(versions::LONG_SCRIPTS)]);
        // A leader proposes its shard's first script without running it. That batch is void, and gives the machine a position.
        assert_eq!(leader.apply(&payload_of(&[call("")])), None);
        let fill = format!("for i = 1, {jobs} do redis.call('RPUSH', 'due', string.rep('j', 1000)) end");
        assert!(leader.run_with(&fill, |call| call.limits = CAPS).is_ok());
        leader
    }

    /// Returns the payload that the leader proposes behind these.
    fn evaluate(&self, commands: &[Command], in_flight: &[&Bytes]) -> Bytes {
        let earlier: Vec<_> =
            in_flight.iter().map(|it| InFlight { payload: (*it).clone(), summary: None }).collect();
        let machine = self.machine.fork_behind(&earlier, None, &NoBlobs).unwrap();
        let sent = payload_of(commands);
        self.runner
            .evaluate(&*machine, &sent, &Unreadable::default(), &NoBlobs, &self.kill_switch)
            .unwrap()
            .payload
    }

    /// Applies a batch. Returns `None` if it is void.
    fn apply(&mut self, payload: &Bytes) -> Option<Vec<Outcome>> {
        match self.machine.try_apply(&Batch::decode(payload).unwrap(), &NoBlobs).unwrap().parts.remove(0) {
            PartOutcome::Applied(outcomes) => Some(outcomes),
            _ => None,
        }
    }

    fn commit(&mut self, commands: &[Command]) -> Vec<Outcome> {
        self.apply(&self.evaluate(commands, &[])).unwrap()
    }

    fn run(&mut self, source: &str) -> Result<String, Rejection> {
        self.run_with(source, |_| {})
    }

    fn run_with(&mut self, source: &str, change: impl FnOnce(&mut ScriptCall)) -> Result<String, Rejection> {
        let mut command = call(source);
        change(command.script_calls_mut().remove(0));
        last_line(self.commit(&[command]).remove(0))
    }

    /// Runs a script, and also returns how many milliseconds it has taken.
    fn time(&mut self, source: &str) -> (Result<String, Rejection>, u64) {
        let began_us = self.clock_us.load(Relaxed);
        (self.run(source), (self.clock_us.load(Relaxed) - began_us) / 1000)
    }

    fn causes(&self) -> Vec<Cause> {
        self.refusals.lock().unwrap().iter().map(|refusal| refusal.cause).collect()
    }
}

fn payload_of(commands: &[Command]) -> Bytes {
    let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
    commands.iter().for_each(|command| part.push(command));
    Batch { stamp: UnixMillis::new(1000).into(), parts: vec![part.finish()] }.encode()
}

/// Builds a call, whose source stands in for its hash.
fn call(source: &str) -> Command {
    let source = Bytes::from(format!("{source} "));
    Command::Script(Box::new(ScriptCall {
        script: Script { hash: source.clone(), source },
        function: None,
        keys: Vec::new(),
        routing_key: None,
        initial_slots: vec![(Slot::new(0).unwrap(), Slot::new(SLOT_COUNT - 1).unwrap())],
        arguments: Vec::new(),
        is_read_only: false,
        ignores_maxmemory: false,
        is_router_full: false,
        limits: INITIAL,
        extension: Extension { caps: CAPS, revision: 0 },
        seed: 0,
        caller: Caller::default(),
    }))
}

fn last_line(outcome: Outcome) -> Result<String, Rejection> {
    match outcome {
        Outcome::Script(it) => Ok(String::from_utf8_lossy(&it.reply).lines().last().unwrap().to_owned()),
        Outcome::Rejected(rejection) => Err(rejection),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_call_has_its_released_encoding_with_and_without_an_extension() {
    let extended = Extension { caps: ScriptLimits { time_ms: 5, memory_bytes: 6 }, revision: 7 };
    // The script, the extension, and the start of the other fields.
    for (extension, expected) in [
        (extended, &b"\x01 \x01 \x02\x01\x05\x06\x07\0\0\0\x01"[..]),
        (Extension::default(), b"\x01 \x01 \0\0\0\x01"),
    ] {
        let Command::Script(mut call) = call("") else { panic!("not a script") };
        call.extension = extension;
        let mut encoded = Vec::new();
        call.encode(&mut encoded);
        assert!(encoded.starts_with(expected), "{encoded:?}");
        assert_eq!(ScriptCall::decode(&mut Reader::new(&encoded.into())), Ok(*call));
    }
}

#[test]
fn a_script_that_works_through_a_backlog_gets_more_time_and_memory() {
    let mut leader = Leader::with_backlog(3000);
    assert_eq!(leader.run("return #redis.call('LRANGE', 'due', 0, -1)").unwrap(), ":3000");
    let (result, ms) = leader.time(MOVE_ALL);
    assert!(result.is_ok() && ms > 3 * INITIAL.time_ms, "{result:?} after {ms} ms");
    assert_eq!(leader.run(COUNT).unwrap(), "0 3000");
    assert_eq!(leader.causes(), []);
}

#[test]
fn an_endless_loop_ends_at_the_initial_limit_and_writes_nothing_whatever_it_calls() {
    let mut leader = Leader::with_backlog(1000);
    for body in [
        "",
        "redis.call('RPUSH', 'ready', 'x')",
        "redis.call('LMOVE', 'due', 'due', 'LEFT', 'RIGHT')",
        "redis.call('LRANGE', 'due', 0, 9)",
        "redis.call('SET', 'k', 'v') redis.call('DEL', 'k')",
    ] {
        let (result, ms) = leader.time(&format!("while true do {body} end"));
        assert_eq!(result, Err(Rejection::ScriptExceeded(ScriptLimit::Time)), "{body}");
        assert!(ms < INITIAL.time_ms * 3 / 2, "{body}: {ms} ms");
    }
    assert_eq!(leader.run(COUNT).unwrap(), "1000 0");
    assert_eq!(leader.causes(), [Cause::Time; 5]);
}

#[test]
fn a_script_that_has_wasted_an_extension_gets_none_for_ten_minutes_or_until_a_limit_is_set() {
    let mut leader = Leader::with_backlog(3000);
    let source = format!("{MOVE_ALL} while true do end");
    let is_extended = |leader: &mut Leader| leader.time(&source).1 > 2 * INITIAL.time_ms;
    assert!(is_extended(&mut leader));
    assert!(!is_extended(&mut leader));
    assert_eq!(leader.run(&source), Err(Rejection::ScriptExceededInitial(ScriptLimit::Time)));
    let revised = leader.run_with(&source, |call| call.extension.revision = 1);
    assert_eq!(revised, Err(Rejection::ScriptExceeded(ScriptLimit::Time)));
    leader.clock_us.fetch_add(EXTENSION_WITHHELD_MS * 1000, Relaxed);
    assert!(is_extended(&mut leader));
    assert_eq!(leader.run(COUNT).unwrap(), "3000 0");
    assert!(leader.run(MOVE_ALL).is_ok(), "other scripts are not affected");
}

#[test]
fn the_caps_end_an_extension_and_the_default_extends_nothing() {
    let mut leader = Leader::with_backlog(3000);
    let caps = ScriptLimits { time_ms: 200, memory_bytes: 2 << 20 };
    for (source, limit) in
        [(MOVE_ALL, ScriptLimit::Time), ("redis.call('LRANGE', 'due', 0, -1)", ScriptLimit::Memory)]
    {
        let capped = leader.run_with(source, |call| call.extension.caps = caps);
        assert_eq!(capped, Err(Rejection::ScriptExceededCap(limit)));
        assert_eq!(
            leader.run_with(source, |call| call.extension = Extension::default()),
            Err(Rejection::ScriptExceeded(limit))
        );
    }
    assert_eq!(leader.causes(), [Cause::ExtendedTime, Cause::Time, Cause::ExtendedMemory, Cause::Memory]);
    assert_eq!(leader.run(COUNT).unwrap(), "3000 0");
}

#[test]
fn a_killed_script_writes_nothing() {
    let mut leader = Leader::with_backlog(3000);
    leader.kill_at_us.store(leader.clock_us.load(Relaxed) + 2000 * TICK_US, Relaxed);
    assert_eq!(leader.run(MOVE_ALL), Err(Rejection::ScriptKilled));
    assert_eq!(leader.run(COUNT).unwrap(), "3000 0");
    assert_eq!(leader.causes(), [Cause::Killed]);
}

#[test]
fn a_full_shard_lets_only_a_script_write_that_has_removed_data() {
    let reserve = "redis.call('ZADD', 'reserved', 1, redis.call('LPOP', 'due'))";
    let grow = format!("{reserve} for i = 1, 9 do redis.call('RPUSH', 'ready', string.rep('x', 2e5)) end");
    for (bound, rejection, may_grow) in [
        (Bound::Bytes(Some(1)), Rejection::OutOfMemory, true),
        (Bound::HoldMs(1000), Rejection::MemoryShort, false),
        (Bound::DiskHoldMs(1000), Rejection::DiskShort, false),
    ] {
        let mut leader = Leader::with_backlog(10);
        leader.commit(&[Command::Bound(bound)]);
        let producer = "redis.call('DEL', 'missing') redis.call('RPUSH', 'due', 'job')";
        assert_eq!(leader.run(producer), Err(rejection.clone()));
        assert!(leader.run(reserve).is_ok());
        assert_eq!(leader.run(COUNT).unwrap(), "9 0");
        assert_eq!(leader.run_with(&grow, |call| call.limits = CAPS).is_ok(), may_grow, "{rejection:?}");
    }
}

#[test]
fn each_script_gets_a_later_time_within_a_commit_and_at_the_next_leader() {
    let mut leader = Leader::with_backlog(0);
    let time = call("assert(redis.call('TIME')[2] == redis.call('TIME')[2]) return redis.call('TIME')[2]");
    let mut outcomes = leader.commit(&[time.clone(), time.clone()]);
    let mut next = Leader { machine: leader.machine, ..Leader::with_backlog(0) };
    outcomes.extend(next.commit(&[time]));
    assert_eq!(Vec::from_iter(outcomes.into_iter().flat_map(last_line)), ["0", "1", "2"]);
}

#[test]
fn a_call_needs_its_source_only_until_the_leader_has_seen_it() {
    let mut leader = Leader::with_backlog(0);
    let by_hash = |call: &mut ScriptCall| call.script = call.script.clone().without_source();
    assert_eq!(leader.run_with("return 1", by_hash), Err(Rejection::SourceMissing));
    assert_eq!(leader.run("return 1").unwrap(), ":1");
    assert_eq!(leader.run_with("return 1", by_hash).unwrap(), ":1");
}

#[test]
fn scripts_behind_batches_in_flight_hold_only_behind_those_very_batches() {
    let add = |amount: u32| [call(&format!("return tostring(redis.call('INCRBY', 'count', {amount}))"))];
    let mut leader = Leader::with_backlog(1);
    let first = leader.evaluate(&add(1), &[]);
    let other = leader.evaluate(&add(100), &[]);
    let second = leader.evaluate(&add(2), &[&first]);
    let before = leader.machine.clone();

    leader.apply(&first).unwrap();
    let third = leader.evaluate(&add(4), &[&first, &second]);
    let sums = [&second, &third].map(|payload| last_line(leader.apply(payload).unwrap().remove(0)).unwrap());
    assert_eq!(sums, ["3", "7"]);

    leader.machine = before;
    leader.apply(&other).unwrap();
    assert_eq!([&second, &third].map(|payload| leader.apply(payload)), [None, None]);
}

#[test]
fn the_copy_on_which_scripts_have_run_serves_the_next_ones_only_behind_its_batch() {
    let mut leader = Leader::with_backlog(3);
    let failing = "redis.call('DEL', 'due') while true do end";
    let sent =
        payload_of(&[call("redis.call('LPOP', 'due') redis.call('TIME')"), call(failing), call(MOVE_ALL)]);
    let run = || {
        leader
            .runner
            .evaluate(&leader.machine, &sent, &Unreadable::default(), &NoBlobs, &leader.kill_switch)
            .unwrap()
    };
    let [own, foreign] = [run(), run()];
    let other = leader.evaluate(&[call(COUNT)], &[]);
    let address = |machine: &dyn StateMachine| std::ptr::from_ref(machine).cast::<()>();
    let digest =
        |machine: &dyn StateMachine| (machine as &dyn Any).downcast_ref::<Machine>().unwrap().digest();
    let before = leader.machine.clone();
    for (in_flight, kept, is_used) in [(own.payload, own.after, true), (other, foreign.after, false)] {
        let kept_at = address(kept.as_deref().unwrap());
        let earlier = [InFlight { payload: in_flight.clone(), summary: None }];
        let behind = before.fork_behind(&earlier, kept, &NoBlobs).unwrap();
        leader.machine = before.clone();
        leader.apply(&in_flight).unwrap();
        assert_eq!((digest(&*behind), address(&*behind) == kept_at), (leader.machine.digest(), is_used));
    }
}
