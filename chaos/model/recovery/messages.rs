//! One shard sends outbox messages to another. Either of them is recovered, and so goes back to an earlier state.

use super::{Invariant, Outcome, Rule, Setup, Step};
use crate::exhaustive::search_for_progress;

const MESSAGES: u8 = 3;
/// Where the numbers of a recovered sender continue.
const NUMBER_AFTER_RECOVERY: usize = MESSAGES as usize + 1;
const NUMBERS: usize = 2 * NUMBER_AFTER_RECOVERY + 1;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Message {
    /// Numbered by the model, in the order of their posting.
    Part(u8),
    Barrier,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Sender {
    next: usize,
    outbox: [Option<Message>; NUMBERS],
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Receiver {
    next: usize,
    queued: [Option<Message>; NUMBERS],
    /// One bit for each part.
    applied: u8,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct State {
    sender: Sender,
    receiver: Receiver,
    /// What the survivor of either shard has.
    survivors: Option<(Sender, Receiver)>,
    posted: u8,
    /// The parts that were in the outbox at the recovery, or were posted later. `None` before the recovery.
    owed: Option<u8>,
}

pub(super) fn run(setup: Setup) -> Outcome {
    let is_finished = |state: &State| {
        let is_empty = |messages: [Option<Message>; NUMBERS]| messages.iter().all(Option::is_none);
        let lacking = state.owed.unwrap_or(0) & !state.receiver.applied;
        is_empty(state.sender.outbox) && is_empty(state.receiver.queued) && lacking == 0
    };
    let steps = |state: &State| (0..NUMBERS).flat_map(|number| relay(setup, state, number)).collect();
    search_for_progress(
        &[State::default()],
        steps,
        |state| disturb(setup, state),
        (Invariant::Delivered, is_finished),
    )
}

/// Delivers a message, and acknowledges it or not.
fn relay(setup: Setup, state: &State, number: usize) -> Vec<Step<State>> {
    let Some(message) = state.sender.outbox[number] else { return Vec::new() };
    let is_oldest = state.sender.outbox[..number].iter().all(Option::is_none);
    if message == Message::Barrier && setup.has(Rule::BarrierLast) && !is_oldest {
        return Vec::new();
    }
    let mut delivered = *state;
    let violation = delivered.receiver.take(number, message);
    let mut acknowledged = delivered;
    acknowledged.sender.outbox[number] = None;
    vec![
        (format!("message {number} is delivered"), delivered, violation),
        (format!("message {number} is delivered and acknowledged"), acknowledged, violation),
    ]
}

fn disturb(setup: Setup, state: &State) -> Vec<Step<State>> {
    let mut steps = Vec::new();
    if state.posted < MESSAGES {
        let mut next =
            State { posted: state.posted + 1, owed: state.owed.map(|it| it | 1 << state.posted), ..*state };
        next.sender.post(Message::Part(state.posted));
        steps.push((format!("message {} is posted", state.sender.next), next, None));
    }
    let Some((sender, receiver)) = state.survivors else {
        let next = State { survivors: Some((state.sender, state.receiver)), ..*state };
        steps.push(("the survivors stop following their leaders".to_owned(), next, None));
        return steps;
    };
    let next = if setup.has(Rule::SkipNumbers) { NUMBER_AFTER_RECOVERY } else { sender.next };
    let sender = Sender { next, ..sender };
    for (which, mut next) in [
        ("the sender", State { sender, ..*state }),
        ("the receiver", State { receiver, ..*state }),
        ("each shard", State { sender, receiver, ..*state }),
    ] {
        let bit = |message: &Message| if let Message::Part(part) = message { 1 << part } else { 0 };
        next.owed = Some(next.sender.outbox.iter().flatten().map(bit).sum());
        if setup.has(Rule::Barrier) {
            next.sender.post(Message::Barrier);
        }
        if state.owed.is_none() {
            steps.push((format!("{which} is recovered"), next, None));
        }
    }
    steps
}

impl Sender {
    fn post(&mut self, message: Message) {
        self.outbox[self.next] = Some(message);
        self.next += 1;
    }
}

impl Receiver {
    fn take(&mut self, number: usize, message: Message) -> Option<Invariant> {
        if number >= self.next {
            self.queued[number].get_or_insert(message);
        }
        while self.queued[self.next].is_some() || self.queued.contains(&Some(Message::Barrier)) {
            if let Some(Message::Part(part)) = self.queued[self.next].take() {
                if self.applied & 1 << part != 0 {
                    return Some(Invariant::AppliedOnce);
                }
                self.applied |= 1 << part;
            }
            self.next += 1;
        }
        None
    }
}
