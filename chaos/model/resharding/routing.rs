//! One connection sends requests while slot 0 migrates from shard S to shard T and back, and S is then merged into T and
//! removed. Its router learns of each slot map late, or skips it. Each request is a run of its own.
//!
//! A session applies commands once and in order, and keeps their outcomes. So a lost reply and its retries are the time
//! between the step that applies a command and the step that answers it.
//!
//! The delay before a retired shard is removed is modelled by its purpose: the router knows of the retirement, and has
//! no command in flight there.

use super::{Invariant, Outcome, Rule, Rules, Step, search_for_progress};

const SHARDS: [&str; 2] = ["S", "T"];
/// The slots of each shard as a bit set, by slot epoch.
const SLOTS: [[u8; 2]; 4] = [[0b011, 0b100], [0b010, 0b101], [0b011, 0b100], [0b000, 0b111]];
const LAST_EPOCH: u8 = 3;
const REQUESTS: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Request {
    /// XADD to a key in this slot.
    Add(u8),
    /// FLUSHALL, which has exclusive use of the connection.
    Flush,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Status {
    Unsent,
    /// The slot epoch of its plan, the shards that have not answered, and those that have refused it.
    Planned {
        epoch: u8,
        awaited: [bool; 2],
        refused: [bool; 2],
    },
    Done,
}

/// A command that the router has sent and whose answer it awaits.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Command {
    request: u8,
    epoch: u8,
    /// The outcome that the shard keeps, once there is one.
    is_refused: Option<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    /// The slot epochs of the shards, of the topology, and of the router's copy of it.
    epochs: [u8; 2],
    switched: u8,
    known: u8,
    is_removed: bool,
    statuses: [Status; REQUESTS],
    /// For each shard, oldest first.
    sessions: [[Option<Command>; REQUESTS]; 2],
    /// The requests that were applied, and those whose entries still exist.
    applied: [bool; REQUESTS],
    stored: [bool; REQUESTS],
}

struct Connection {
    rules: Rules,
    requests: [Request; REQUESTS],
}

pub(super) fn run_pipeline(rules: Rules) -> Outcome {
    Connection { rules, requests: [0, 0, 1, 0].map(Request::Add) }.run()
}

pub(super) fn run_keyless(rules: Rules) -> Outcome {
    Connection { rules, requests: [Request::Add(0), Request::Add(1), Request::Flush, Request::Add(2)] }.run()
}

fn owns(epoch: u8, shard: usize, slot: u8) -> bool {
    SLOTS[usize::from(epoch)][shard] >> slot & 1 == 1
}

impl Connection {
    fn run(&self) -> Outcome {
        let start = State {
            epochs: [0; 2],
            switched: 0,
            known: 0,
            is_removed: false,
            statuses: [Status::Unsent; REQUESTS],
            sessions: [[None; REQUESTS]; 2],
            applied: [false; REQUESTS],
            stored: [false; REQUESTS],
        };
        let steps = |state: &State| {
            let mut steps: Vec<_> = self.migrate(state).into_iter().collect();
            for known in state.known + 1..=state.switched {
                steps.push((format!("the router learns map {known}"), State { known, ..*state }, None));
            }
            steps.extend((0..REQUESTS).filter_map(|request| self.plan(state, request)));
            for shard in 0..2 {
                steps.extend(self.apply(state, shard));
                steps.extend(self.answer(state, shard));
            }
            steps
        };
        let is_finished = |state: &State| state.is_removed && state.statuses == [Status::Done; REQUESTS];
        search_for_progress(&[start], steps, |_| Vec::new(), (Invariant::Finishes, is_finished))
    }

    fn migrate(&self, state: &State) -> Option<Step<State>> {
        let mut next = *state;
        let id = state.switched + 1;
        let source = usize::from(id == 2);
        let step = if state.switched == LAST_EPOCH {
            let is_unused = state.known == LAST_EPOCH && state.sessions[0][0].is_none();
            next.is_removed = is_unused || !self.rules.has(Rule::KeepRetired);
            "S is removed".to_owned()
        } else if state.epochs[source] < id {
            next.epochs[source] = id;
            format!("{} detaches {}", SHARDS[source], if id == LAST_EPOCH { "all slots" } else { "slot 0" })
        } else if state.epochs[1 - source] < id {
            next.epochs[1 - source] = id;
            format!("{} attaches", SHARDS[1 - source])
        } else {
            next.switched = id;
            format!("the topology switches to map {id}")
        };
        (next.is_removed >= state.is_removed).then_some((step, next, None))
    }

    fn may_plan(&self, state: &State, request: usize) -> bool {
        let mut earlier = (0..request).filter(|earlier| state.statuses[*earlier] != Status::Done);
        match state.statuses[request] {
            Status::Unsent => earlier.all(|earlier| {
                let Status::Planned { epoch, .. } = state.statuses[earlier] else { return false };
                ![earlier, request].iter().any(|at| self.requests[*at] == Request::Flush)
                    && (epoch == state.known || !self.rules.has(Rule::NewerMapWaits))
            }),
            Status::Planned { epoch, awaited, .. } => {
                awaited == [false; 2]
                    && epoch < state.known
                    && (earlier.next().is_none() || !self.rules.has(Rule::ReplanInOrder))
            }
            Status::Done => false,
        }
    }

    fn plan(&self, state: &State, request: usize) -> Option<Step<State>> {
        if !self.may_plan(state, request) {
            return None;
        }
        let mut next = *state;
        let epoch = state.known;
        let awaited = [0, 1].map(|shard| match (self.requests[request], state.statuses[request]) {
            (Request::Add(slot), _) => owns(epoch, shard, slot),
            (_, Status::Planned { refused, .. }) if !self.rules.has(Rule::ReplanForAllShards) => {
                refused[shard]
            }
            (Request::Flush, _) => SLOTS[usize::from(epoch)][shard] != 0,
        });
        next.statuses[request] = Status::Planned { epoch, awaited, refused: [false; 2] };
        let shards: Vec<usize> = (0..2).filter(|shard| awaited[*shard]).collect();
        for shard in &shards {
            let free = next.sessions[*shard].iter_mut().find(|command| command.is_none())?;
            *free = Some(Command { request: request as u8, epoch, is_refused: None });
        }
        let names: Vec<&str> = shards.iter().map(|shard| SHARDS[*shard]).collect();
        Some((
            format!("{} is sent to {} under map {epoch}", self.name(request), names.join(" and ")),
            next,
            None,
        ))
    }

    fn apply(&self, state: &State, shard: usize) -> Option<Step<State>> {
        if shard == 0 && state.is_removed {
            return None;
        }
        let mut next = *state;
        let epoch = state.epochs[shard];
        let command =
            next.sessions[shard].iter_mut().flatten().find(|command| command.is_refused.is_none())?;
        let at = usize::from(command.request);
        let request = self.requests[at];
        let is_foreign = matches!(request, Request::Add(slot) if !owns(epoch, shard, slot));
        let is_refused =
            if self.rules.has(Rule::CheckSlotEpoch) { command.epoch != epoch } else { is_foreign };
        command.is_refused = Some(is_refused);
        if is_refused {
            return Some((format!("{} refuses {}", SHARDS[shard], self.name(at)), next, None));
        }
        let mut violation = None;
        if request == Request::Flush {
            for (stored, request) in next.stored.iter_mut().zip(self.requests) {
                *stored &= !matches!(request, Request::Add(slot) if owns(epoch, shard, slot));
            }
        } else {
            let overtakes =
                (0..at).any(|earlier| self.requests[earlier] == request && !state.applied[earlier]);
            violation = (is_foreign.then_some(Invariant::AppliedAtOwner))
                .or(state.applied[at].then_some(Invariant::AppliedOnce))
                .or(overtakes.then_some(Invariant::InOrder));
            (next.applied[at], next.stored[at]) = (true, true);
        }
        Some((format!("{} applies {}", SHARDS[shard], self.name(at)), next, violation))
    }

    /// The router is done with the oldest command of a session.
    fn answer(&self, state: &State, shard: usize) -> Option<Step<State>> {
        let command = state.sessions[shard][0]?;
        let mut next = *state;
        let at = usize::from(command.request);
        let name = self.name(at);
        let is_abandoned =
            shard == 0 && state.known == LAST_EPOCH && !self.rules.has(Rule::ReplanOnlyIfRefused);
        let (step, is_refused) = if is_abandoned {
            (format!("the router takes {name} back from S, which is retired"), true)
        } else if shard == 0 && state.is_removed {
            return Some((
                format!("{name} fails, because S does not answer"),
                next,
                Some(Invariant::NoError),
            ));
        } else {
            (format!("the answer of {} to {name} arrives", SHARDS[shard]), command.is_refused?)
        };
        next.sessions[shard][0] = None;
        next.sessions[shard].rotate_left(1);
        let Status::Planned { awaited, refused, .. } = &mut next.statuses[at] else { return None };
        awaited[shard] = false;
        refused[shard] = is_refused;
        let is_done = *awaited == [false; 2] && *refused == [false; 2];
        if is_done {
            next.statuses[at] = Status::Done;
        }
        let has_missed = is_done && self.requests[at] == Request::Flush && state.stored.contains(&true);
        Some((step, next, has_missed.then_some(Invariant::CoversAllSlots)))
    }

    fn name(&self, request: usize) -> String {
        match self.requests[request] {
            Request::Add(slot) => format!("XADD {} (slot {slot})", request + 1),
            Request::Flush => "FLUSHALL".to_owned(),
        }
    }
}
