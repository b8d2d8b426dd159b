//! A slot migrates from shard S to shard T and back, and T is then removed. Clients write and delete its one key, and the
//! clocks of the two shards differ. A deposed driver repeats any earlier Detach, Attach or abort at any time.

use super::{Invariant, Outcome, Rule, Rules, Step, search_for_progress};

const NAMES: [&str; 2] = ["S", "T"];
const LAST_ID: u8 = 2;
const WRITES: u8 = 3;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Shard {
    slot_epoch: u8,
    owns_slot: bool,
    /// The version of the key, if it is here.
    key: Option<u8>,
    counters: Counters,
    image: Option<(Option<u8>, Counters)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Counters {
    time: u8,
    version: u8,
    move_balance: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct State {
    shards: [Shard; 2],
    /// The last migration that was committed, and the last one that has ended.
    committed: u8,
    ended: u8,
    is_aborted: bool,
    writes: u8,
    /// The time and the version of the last write, as a client saw them.
    seen: (u8, u8),
}

/// The source and the target of a migration.
fn shards_of(id: u8) -> (usize, usize) {
    if id == 1 { (0, 1) } else { (1, 0) }
}

pub(super) fn run(rules: Rules) -> Outcome {
    // A stream was once renamed from one shard to the other.
    let shard = Shard { counters: Counters { move_balance: 1, ..Counters::default() }, ..Shard::default() };
    let start = State { shards: [Shard { owns_slot: true, ..shard }, shard], ..State::default() };
    let disturbances = |state: &State| {
        let mut steps = Vec::new();
        for shard in 0..2 {
            write(state, shard, &mut steps);
        }
        for id in (1..=state.committed).filter(|_| !rules.has(Rule::IgnoreRepeats)) {
            let (source, target) = shards_of(id);
            if state.shards[source].slot_epoch >= id {
                steps.push(detach(rules, state, id));
            }
            steps.extend(attach(rules, state, id).filter(|_| state.shards[target].slot_epoch >= id));
        }
        if state.committed > state.ended && !rules.has(Rule::CommitIsFinal) {
            let next = State { is_aborted: true, ..*state };
            steps.push((format!("a deposed driver aborts migration {}", state.committed), next, None));
        }
        steps
    };
    let is_finished = |state: &State| state.shards.iter().any(|shard| shard.owns_slot);
    let steps = |state: &State| drive(rules, state).into_iter().collect();
    search_for_progress(&[start], steps, disturbances, (Invariant::Finishes, is_finished))
}

fn drive(rules: Rules, state: &State) -> Option<Step<State>> {
    let id = state.committed;
    let (source, target) = shards_of(id);
    if state.is_aborted {
        // A Detach may still be on its way.
        (state.shards[source].slot_epoch < id).then(|| detach(rules, state, id))
    } else if state.ended == LAST_ID {
        let violation = (state.shards[0].counters.move_balance != 0).then_some(Invariant::MovesBalance);
        Some(("T is removed".to_owned(), *state, violation))
    } else if state.ended == id {
        Some((format!("migration {} is committed", id + 1), State { committed: id + 1, ..*state }, None))
    } else if state.shards[source].slot_epoch < id {
        Some(detach(rules, state, id))
    } else if state.shards[target].slot_epoch < id {
        attach(rules, state, id)
    } else {
        Some((format!("migration {id} ends"), State { ended: id, ..*state }, None))
    }
}

fn detach(rules: Rules, state: &State, id: u8) -> Step<State> {
    let mut next = *state;
    let (at, _) = shards_of(id);
    let source = &mut next.shards[at];
    let mut passed = Counters { move_balance: 0, ..source.counters };
    if rules.has(Rule::CarryMoveBalance) {
        passed.move_balance = std::mem::take(&mut source.counters.move_balance);
    }
    source.slot_epoch = id;
    source.owns_slot = false;
    source.image = Some((source.key.take(), passed));
    (format!("{} applies Detach {id}", NAMES[at]), next, None)
}

fn attach(rules: Rules, state: &State, id: u8) -> Option<Step<State>> {
    let mut next = *state;
    let (source, at) = shards_of(id);
    let (key, passed) = state.shards[source].image?;
    let target = &mut next.shards[at];
    target.slot_epoch = id;
    target.owns_slot = true;
    target.key = key;
    let counters = &mut target.counters;
    counters.move_balance ^= passed.move_balance;
    if rules.has(Rule::RaiseTime) {
        counters.time = counters.time.max(passed.time);
    }
    // Adding a key raises the counter to the key's version, but a deleted key has none.
    let version = if rules.has(Rule::RaiseVersion) { passed.version } else { key.unwrap_or(0) };
    counters.version = counters.version.max(version);
    let violation = state.shards[source].owns_slot.then_some(Invariant::OneOwner);
    Some((format!("{} applies Attach {id}", NAMES[at]), next, violation))
}

fn write(state: &State, at: usize, steps: &mut Vec<Step<State>>) {
    let own = state.shards[at];
    if !own.owns_slot || state.writes == WRITES {
        return;
    }
    for clock in 0..3 {
        let time = own.counters.time.max(clock);
        let version = own.counters.version + 1;
        let mut next = State { writes: state.writes + 1, seen: (time, version), ..*state };
        next.shards[at] =
            Shard { key: Some(version), counters: Counters { time, version, ..own.counters }, ..own };
        let violation = ((time < state.seen.0).then_some(Invariant::TimeAdvances))
            .or((version <= state.seen.1).then_some(Invariant::VersionsAdvance));
        steps.push((
            format!("{} writes version {version} of the key at time {time}", NAMES[at]),
            next,
            violation,
        ));
    }
    let mut next = *state;
    next.shards[at].key = None;
    steps.push((format!("{} deletes the key", NAMES[at]), next, None));
}
