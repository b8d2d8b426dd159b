//! A slot migrates from shard S to shard T, beside a third shard C. If it was the last slot of S, S is removed. The first
//! attempt may be aborted. Meanwhile one key sends two messages to another: parts of transactions, or dead letters. One of
//! the two keys is in that slot.
//!
//! A message is acknowledged once it is delivered, and may stay queued at its receiver for any time, as it does behind a
//! reservation. The steps of a RENAME are such messages too. Any earlier map may reach any shard at any time, from a
//! deposed driver, and a router may plan with the first map for ever.

use super::{Invariant, Outcome, Rule, Rules, Step, search_for_progress};

const NAMES: [&str; 3] = ["S", "T", "C"];
const S: u8 = 0;
const T: u8 = 1;
const C: u8 = 2;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Phase {
    Idle,
    Fencing,
    Committed,
    Switched,
    Removed,
}

impl Phase {
    fn fences(self, shard: u8) -> bool {
        shard != C && matches!(self, Self::Fencing | Self::Committed)
    }

    /// A key is named after the shard on which it starts.
    fn owner(self, key: u8) -> u8 {
        if key == S && self >= Self::Switched { T } else { key }
    }

    /// Whether the map has a slot epoch above 0 for a shard.
    fn lists_epoch(self, shard: u8) -> bool {
        shard == T && self >= Self::Switched || shard == S && self == Self::Switched
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Message {
    Unsent,
    Held(u8),
    InImage,
    Posted {
        from: u8,
        to: u8,
    },
    Queued {
        from: u8,
        to: u8,
        is_acknowledged: bool,
    },
    /// With the shard pair, while the message is still in the sender's outbox.
    Applied(Option<(u8, u8)>),
}

impl Message {
    fn in_outbox(self) -> Option<(u8, u8)> {
        match self {
            Self::Posted { from, to } | Self::Queued { from, to, is_acknowledged: false } => Some((from, to)),
            Self::Applied(pair) => pair,
            _ => None,
        }
    }
}

/// The migration that the driver believes to be fencing, and its progress in asking the shards.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Driver {
    id: u8,
    rounds: u8,
    drained: [bool; 3],
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    /// The sending key and the receiving key.
    keys: (u8, u8),
    is_merge: bool,
    epoch: u8,
    was_aborted: bool,
    /// The epoch of each shard's map.
    maps: [u8; 3],
    /// Whether each shard has applied its Detach or Attach.
    has_migrated: [bool; 3],
    driver: Option<Driver>,
    messages: [Message; 2],
}

impl State {
    fn phase_at(&self, epoch: u8) -> Phase {
        let epoch = if self.was_aborted && epoch >= 2 { epoch - 2 } else { epoch };
        [Phase::Idle, Phase::Fencing, Phase::Committed, Phase::Switched, Phase::Removed][usize::from(epoch)]
    }

    fn phase(&self) -> Phase {
        self.phase_at(self.epoch)
    }

    fn last_phase(&self) -> Phase {
        if self.is_merge { Phase::Removed } else { Phase::Switched }
    }

    fn map(&self, shard: u8) -> Phase {
        self.phase_at(self.maps[usize::from(shard)])
    }

    fn exists(&self, shard: u8) -> bool {
        shard != S || self.phase() != Phase::Removed
    }

    fn owns(&self, shard: u8, key: u8) -> bool {
        match (key, shard) {
            (S, S) => !self.has_migrated[usize::from(S)],
            (S, T) => self.has_migrated[usize::from(T)],
            _ => key == shard,
        }
    }

    fn advanced(&self) -> Self {
        Self { epoch: self.epoch + 1, ..*self }
    }

    fn with(mut self, number: usize, message: Message) -> Self {
        self.messages[number] = message;
        self
    }

    fn apply(&mut self, number: usize, shard: u8) -> Option<Invariant> {
        let overtakes = self.messages[..number].iter().any(|earlier| !matches!(earlier, Message::Applied(_)));
        self.messages[number] = Message::Applied(self.messages[number].in_outbox());
        let is_foreign = !self.owns(shard, self.keys.1);
        is_foreign.then_some(Invariant::AppliedAtOwner).or(overtakes.then_some(Invariant::InOrder))
    }
}

fn name(shard: u8) -> &'static str {
    NAMES[usize::from(shard)]
}

pub(super) fn run_transactions(rules: Rules) -> Outcome {
    run(rules, post_transaction)
}

pub(super) fn run_dead_letters(rules: Rules) -> Outcome {
    run(rules, write_dead_letter)
}

fn run(rules: Rules, send: fn(Rules, &State, usize) -> Vec<Step<State>>) -> Outcome {
    let start = |keys, is_merge| State {
        keys,
        is_merge,
        epoch: 0,
        was_aborted: false,
        maps: [0; 3],
        has_migrated: [false; 3],
        driver: None,
        messages: [Message::Unsent; 2],
    };
    let starts =
        [(C, S), (S, C), (T, S), (S, T)].map(|keys| [start(keys, true), start(keys, false)]).concat();
    let steps = |state: &State| {
        let mut steps: Vec<_> = migrate(rules, state).into_iter().collect();
        drive(rules, state, &mut steps);
        steps.extend([S, T, C].into_iter().filter_map(|shard| set_map(rules, state, shard, state.epoch)));
        for number in 0..2 {
            deliver(state, number, &mut steps);
        }
        let unsent = state.messages.iter().position(|message| *message == Message::Unsent);
        steps.extend(unsent.into_iter().flat_map(|number| send(rules, state, number)));
        steps
    };
    let disturbances = |state: &State| {
        let mut steps = Vec::new();
        if state.epoch == 1 {
            // What a deposed driver asks changes nothing. Only its commit may still arrive.
            let driver = state.driver.filter(|driver| driver.rounds == rounds(rules));
            steps.push((
                "migration 1 is aborted".to_owned(),
                State { was_aborted: true, driver, ..state.advanced() },
                None,
            ));
        }
        for shard in [S, T, C] {
            steps.extend((1..state.epoch).filter_map(|epoch| set_map(rules, state, shard, epoch)));
        }
        steps
    };
    let is_finished =
        |state: &State| state.phase() == state.last_phase() && state.messages == [Message::Applied(None); 2];
    search_for_progress(&starts, steps, disturbances, (Invariant::Finishes, is_finished))
}

/// The steps that follow from the topology alone.
fn migrate(rules: Rules, state: &State) -> Option<Step<State>> {
    let mut next = *state;
    let step = match (state.phase(), state.has_migrated) {
        (Phase::Idle, _) => {
            return Some((format!("migration {} begins", state.epoch + 1), state.advanced(), None));
        }
        (Phase::Committed, [false, ..]) => {
            next.has_migrated[usize::from(S)] = true;
            if rules.has(Rule::CarryHeldDeadLetters) {
                next.messages =
                    state.messages.map(|it| if it == Message::Held(S) { Message::InImage } else { it });
            }
            "S detaches"
        }
        (Phase::Committed, [_, false, _]) => {
            next.has_migrated[usize::from(T)] = true;
            next.messages =
                state.messages.map(|it| if it == Message::InImage { Message::Held(T) } else { it });
            "T attaches"
        }
        (Phase::Committed, _) => {
            next = state.advanced();
            "the slots are switched"
        }
        (Phase::Switched, _) if state.is_merge => {
            let is_at_source = |message: &Message| {
                *message == Message::Held(S) || message.in_outbox().is_some_and(|(from, _)| from == S)
            };
            next = (!state.messages.iter().any(is_at_source)).then(|| state.advanced())?;
            "the migration ends, and S is removed"
        }
        (Phase::Fencing | Phase::Switched | Phase::Removed, _) => return None,
    };
    Some((step.to_owned(), next, None))
}

/// How often the driver asks every shard.
fn rounds(rules: Rules) -> u8 {
    if rules.has(Rule::Drain) { 1 + u8::from(rules.has(Rule::AskTwice)) } else { 0 }
}

fn drive(rules: Rules, state: &State, steps: &mut Vec<Step<State>>) {
    let is_fencing = state.phase() == Phase::Fencing;
    if is_fencing && state.driver.is_none_or(|driver| driver.id != state.epoch) {
        let driver = Some(Driver { id: state.epoch, rounds: 0, drained: [false; 3] });
        steps.push((
            format!("a driver takes up migration {}", state.epoch),
            State { driver, ..*state },
            None,
        ));
    }
    let Some(driver) = state.driver else { return };
    if driver.rounds == rounds(rules) {
        if is_fencing && (driver.id == state.epoch || !rules.has(Rule::CommitById)) {
            let step = format!("the commit of migration {} is applied", driver.id);
            steps.push((step, State { driver: None, ..state.advanced() }, None));
        }
        return;
    }
    for shard in [S, T, C] {
        if !driver.drained[usize::from(shard)] && is_drained(rules, state, shard, driver.id) {
            let mut driver = driver;
            driver.drained[usize::from(shard)] = true;
            if driver.drained == [true; 3] {
                driver = Driver { rounds: driver.rounds + 1, drained: [false; 3], ..driver };
            }
            let step = format!("{} reports that it is drained", name(shard));
            steps.push((step, State { driver: Some(driver), ..*state }, None));
        }
    }
}

fn is_drained(rules: Rules, state: &State, shard: u8, id: u8) -> bool {
    let map = state.map(shard);
    let is_pending = |message: &Message| {
        let is_outgoing = message
            .in_outbox()
            .is_some_and(|(from, to)| from == shard && (map.fences(from) || map.fences(to)));
        let is_incoming = matches!(*message, Message::Queued { from, to, .. }
            if to == shard && (map.fences(to) || map.fences(from) && rules.has(Rule::DrainThirdShards)));
        is_outgoing || is_incoming
    };
    (state.maps[usize::from(shard)] >= id || !rules.has(Rule::DrainNeedsMap))
        && !state.messages.iter().any(is_pending)
}

fn set_map(rules: Rules, state: &State, shard: u8, epoch: u8) -> Option<Step<State>> {
    let own = state.maps[usize::from(shard)];
    if !state.exists(shard) || epoch == own || epoch < own && rules.has(Rule::IgnoreOlderMap) {
        return None;
    }
    let mut next = *state;
    let mut violation = None;
    next.maps[usize::from(shard)] = epoch;
    for number in (0..2).filter(|number| state.messages[*number] == Message::Held(shard)) {
        violation = violation.or(address_dead_letter(rules, &mut next, number, shard));
    }
    Some((format!("{} applies map {epoch} ({:?})", name(shard), state.phase_at(epoch)), next, violation))
}

fn post_transaction(rules: Rules, state: &State, number: usize) -> Vec<Step<State>> {
    let post = |planned: Phase| {
        let from = planned.owner(state.keys.0);
        let to = planned.owner(state.keys.1);
        if planned.lists_epoch(from) != state.has_migrated[usize::from(from)] {
            return None;
        }
        let mut next = *state;
        let map = state.map(from);
        if from == to {
            let violation = next.apply(number, from);
            return Some((
                format!("{} applies all of transaction {}", name(from), number + 1),
                next,
                violation,
            ));
        }
        let is_refused = rules.has(Rule::Fence) && (map.fences(from) || map.fences(to))
            || rules.has(Rule::CheckReceiverEpoch) && map.lists_epoch(to) != planned.lists_epoch(to)
            || rules.has(Rule::CheckReceiverOwnsSlots) && state.is_merge && map.owner(to) != to;
        let step = format!("{} posts transaction {} to {}", name(from), number + 1, name(to));
        (!is_refused).then(|| (step, next.with(number, Message::Posted { from, to }), None))
    };
    [Phase::Idle, state.phase()].into_iter().filter_map(post).collect()
}

fn write_dead_letter(rules: Rules, state: &State, number: usize) -> Vec<Step<State>> {
    let write = |shard: u8| {
        let mut next = *state;
        let violation = address_dead_letter(rules, &mut next, number, shard);
        let action = match next.messages[number] {
            Message::Posted { to, .. } => format!("posts it to {}", name(to)),
            Message::Held(_) => "holds it".to_owned(),
            _ => "appends it".to_owned(),
        };
        (format!("{} writes letter {}, and {action}", name(shard), number + 1), next, violation)
    };
    [S, T, C].into_iter().filter(|shard| state.owns(*shard, state.keys.0)).map(write).collect()
}

fn address_dead_letter(rules: Rules, state: &mut State, number: usize, from: u8) -> Option<Invariant> {
    let is_behind =
        rules.has(Rule::HoldBehindHeld) && state.messages[..number].contains(&Message::Held(from));
    if state.owns(from, state.keys.1) && !is_behind {
        return state.apply(number, from);
    }
    let map = state.map(from);
    let to = map.owner(state.keys.1);
    let is_held = is_behind || to == from || rules.has(Rule::Fence) && (map.fences(from) || map.fences(to));
    state.messages[number] = if is_held { Message::Held(from) } else { Message::Posted { from, to } };
    None
}

fn deliver(state: &State, number: usize, steps: &mut Vec<Step<State>>) {
    let mut push = |shard: u8, action: &str, next: State, violation| {
        if state.exists(shard) {
            steps.push((format!("{} {action} message {}", name(shard), number + 1), next, violation));
        }
    };
    match state.messages[number] {
        Message::Posted { from, to } => {
            push(
                to,
                "queues",
                state.with(number, Message::Queued { from, to, is_acknowledged: false }),
                None,
            );
        }
        Message::Queued { from, to, is_acknowledged } => {
            if !is_acknowledged {
                let next = state.with(number, Message::Queued { from, to, is_acknowledged: true });
                push(from, "acknowledges", next, None);
            }
            let is_early = state.messages[..number].iter().any(|earlier| {
                matches!(*earlier, Message::Posted { from: sender, to: receiver }
                    | Message::Queued { from: sender, to: receiver, .. } if (sender, receiver) == (from, to))
            });
            if !is_early {
                let mut next = *state;
                let violation = next.apply(number, to);
                push(to, "applies", next, violation);
            }
        }
        Message::Applied(Some((from, _))) => {
            push(from, "acknowledges", state.with(number, Message::Applied(None)), None);
        }
        Message::Unsent | Message::Held(_) | Message::InImage | Message::Applied(None) => {}
    }
}
