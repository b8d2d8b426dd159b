//! A depth-first search for an order of a trial's steps that explains all replies.

use std::collections::{BTreeMap, BTreeSet};

use super::model::Keyspace;
use super::steps::{self, Step, StepSet};
use super::trial::{Action, Command, Key, Trial, Value};
use rivermark_oracle::Invariant;

/// The search gives up after visiting this many states.
const STATES_MAX: usize = 200_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SearchResult {
    Found,
    Impossible,
    TooLarge,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    done: StepSet,
    keyspace: Keyspace,
    /// The keys that each unfinished request has counted so far.
    counts: BTreeMap<usize, usize>,
    /// For a first shard and a later one, the steps of transactions that are in flight between them, oldest first.
    outbox: BTreeMap<(u32, u32), Vec<usize>>,
}

struct Search<'a> {
    trial: &'a Trial,
    steps: Vec<Step<'a>>,
    waived: Option<Invariant>,
}

/// Searches for an order that keeps all promises but the waived one.
pub(super) fn run(trial: &Trial, waived: Option<Invariant>) -> SearchResult {
    let Some(steps) = steps::of(trial, waived) else { return SearchResult::TooLarge };
    let needed = steps.iter().filter(|step| step.reply.is_some()).fold(0, |set, step| set | step.siblings);
    let search = Search { trial, steps, waived };
    let mut stack = vec![State::default()];
    let mut visited = BTreeSet::new();
    while let Some(state) = stack.pop() {
        if state.done & needed == needed {
            return SearchResult::Found;
        }
        if visited.len() == STATES_MAX {
            return SearchResult::TooLarge;
        }
        if !visited.contains(&state) {
            stack.extend(search.successors(&state));
            visited.insert(state);
        }
    }
    SearchResult::Impossible
}

impl Search<'_> {
    fn successors(&self, state: &State) -> Vec<State> {
        let mut successors = Vec::new();
        for (index, step) in self.steps.iter().enumerate().rev() {
            if state.done & (1 << index | step.excluded_by) != 0 || step.requires & !state.done != 0 {
                continue;
            }
            let Some(next) = self.take(state.clone(), index) else { continue };
            // A read of one stream that fits now rules out no order, so there is no need to try it later.
            if matches!(step.command, Command::Stream(..)) && !step.command.is_write() {
                return vec![next];
            }
            successors.push(next);
        }
        successors
    }

    /// None if the step cannot happen in this state, or would have had another reply.
    fn take(&self, mut state: State, index: usize) -> Option<State> {
        let step = &self.steps[index];
        let invoked_ns = self.trial.requests[step.request].invoked_ns;
        let is_settled = self.trial.settled_ns.is_some_and(|settled_ns| invoked_ns >= settled_ns);
        if is_settled && !state.outbox.is_empty() && self.waived != Some(Invariant::WholeTransactions) {
            return None;
        }
        state.done |= 1 << index;
        let fits = |value: Value| step.reply.is_none_or(|reply| *reply == value);
        let is_possible = match step.command {
            Command::Stream(key, action) => fits(state.keyspace.apply(*key, *action)),
            Command::Move(kind, from, to) => {
                let reply = state.keyspace.move_stream(*kind, *from, *to);
                let has_moved = matches!(reply, Value::Ok | Value::Integer(1));
                let is_between = step.not_between.iter().any(|pair| (pair & state.done).count_ones() == 1);
                fits(reply) && !(has_moved && is_between)
            }
            Command::Watch(number, key) => {
                state.keyspace.watch(*number, *key);
                true
            }
            Command::Exec { watch, actions } => {
                self.pass_outbox(&mut state, index)
                    && self.execute(&mut state.keyspace, step, *watch, actions)
            }
            _ => sweep(&mut state, step),
        };
        is_possible.then_some(state)
    }

    /// The first shard's step puts the others in flight. Those arrive in the order in which they left.
    fn pass_outbox(&self, state: &mut State, index: usize) -> bool {
        let step = &self.steps[index];
        let first = step.siblings.trailing_zeros() as usize;
        if index == first {
            let end = first + step.siblings.count_ones() as usize;
            for (later, sibling) in self.steps[..end].iter().enumerate().skip(first + 1) {
                state.outbox.entry((step.shard, sibling.shard)).or_default().push(later);
            }
            return true;
        }
        let pair = (self.steps[first].shard, step.shard);
        let Some(queue) = state.outbox.get_mut(&pair) else { return false };
        let Some(place) = queue.iter().position(|queued| *queued == index) else { return false };
        queue.remove(place);
        if queue.is_empty() {
            state.outbox.remove(&pair);
        }
        place == 0 || self.waived == Some(Invariant::TransactionOrder)
    }

    fn execute(
        &self,
        keyspace: &mut Keyspace,
        step: &Step<'_>,
        watch: Option<u32>,
        actions: &[(Key, Action)],
    ) -> bool {
        let must_abort = watch.map_or(Some(false), |number| {
            keyspace.end_watch(number).filter(|_| self.waived != Some(Invariant::WatchExact))
        });
        if step.reply == Some(&Value::Aborted) {
            return must_abort != Some(false);
        }
        let is_own = |key: &Key| watch.is_some() || key.shard == step.shard;
        let mut own = actions.iter().enumerate().filter(|(_, (key, _))| is_own(key));
        must_abort != Some(true)
            && own.all(|(place, (key, action))| {
                let value = keyspace.apply(*key, *action);
                step.reply.is_none_or(
                    |reply| matches!(reply, Value::Replies(all) if all.get(place) == Some(&value)),
                )
            })
    }
}

/// One shard's step of a command that counts, lists or removes many keys. Returns whether it fits the reply.
fn sweep(state: &mut State, step: &Step<'_>) -> bool {
    let found: Vec<Key> = state.keyspace.keys(step.shard).filter(|key| step.command.covers(*key)).collect();
    if step.command.is_write() {
        for key in &found {
            state.keyspace.remove(*key);
        }
    }
    match step.reply {
        None => true,
        Some(Value::Ok) => matches!(step.command, Command::Flushdb | Command::Flushall),
        Some(Value::Keys(listed)) => {
            let mut listed: Vec<Key> = listed.iter().copied().filter(|key| key.shard == step.shard).collect();
            listed.sort();
            listed == found
        }
        Some(Value::Integer(total)) => {
            let count = state.counts.remove(&step.request).unwrap_or(0) + found.len();
            if state.done & step.siblings == step.siblings {
                return usize::try_from(*total) == Ok(count);
            }
            state.counts.insert(step.request, count);
            true
        }
        Some(_) => false,
    }
}
