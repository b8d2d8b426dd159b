//! `messages_in_order`: a subscriber that stays connected gets each answered message once, in its publisher's order.
//!
//! A message whose PUBLISH failed may arrive at any time or never, but not twice.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use rivermark_oracle::{Findings, Invariant, Violation};

/// A subscriber that has missed a message must be disconnected within this time. A node that is cut off notices it after 3 s.
pub const DISCONNECTED_WITHIN_NS: u64 = 5_000_000_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PubSub {
    /// In the order in which they were sent. A message's payload is its index.
    pub messages: Vec<Message>,
    pub subscribers: Vec<Subscriber>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message {
    /// Names a connection.
    pub publisher: u64,
    pub invoked_ns: u64,
    /// `None` after an error or a lost reply.
    pub answered_ns: Option<u64>,
}

/// A connection that has subscribed to all channels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscriber {
    /// When the last subscription was confirmed.
    pub subscribed_ns: u64,
    /// When it sent the last PING that got a reply.
    pub connected_ns: u64,
    pub received: Vec<usize>,
}

pub fn check(PubSub { messages, subscribers }: &PubSub) -> Findings {
    let violation = |(index, subscriber): (usize, &Subscriber)| {
        let what = first_mistake(messages, subscriber)?;
        let since_ns = subscriber.subscribed_ns;
        let message = format!("subscriber {index}, which subscribed at {since_ns} ns, {what}");
        Some(Violation { invariant: Invariant::MessagesInOrder, message, events: vec![index] })
    };
    subscribers.iter().enumerate().filter_map(violation).collect::<Vec<_>>().into()
}

fn first_mistake(messages: &[Message], subscriber: &Subscriber) -> Option<String> {
    let mut received = BTreeSet::new();
    let mut last_of_publisher = BTreeMap::new();
    for number in subscriber.received.iter().copied() {
        let Some(message) = messages.get(number) else {
            return Some(format!("got message {number}, which nobody sent"));
        };
        if !received.insert(number) {
            return Some(format!("got message {number} twice"));
        }
        if message.answered_ns.is_some()
            && let Some(later) =
                last_of_publisher.insert(message.publisher, number).filter(|last| *last > number)
        {
            return Some(format!("got message {number} after message {later} of the same publisher"));
        }
    }
    let is_missed = |(number, message): &(usize, &Message)| {
        message.invoked_ns > subscriber.subscribed_ns && !received.contains(number)
    };
    messages.iter().enumerate().filter(is_missed).find_map(|(number, message)| {
        let answered_ns = message.answered_ns?;
        let missed = format!("missed message {number}, which was answered at {answered_ns} ns");
        match last_of_publisher.get(&message.publisher).filter(|last| **last > number) {
            Some(later) => Some(format!("{missed}, but got message {later} of the same publisher")),
            None => (subscriber.connected_ns > answered_ns + DISCONNECTED_WITHIN_NS)
                .then(|| format!("{missed}, and was still connected at {} ns", subscriber.connected_ns)),
        }
    })
}

impl fmt::Display for PubSub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "pub/sub: {} of {} messages answered, {} received over {} connections",
            self.messages.iter().filter(|message| message.answered_ns.is_some()).count(),
            self.messages.len(),
            self.subscribers.iter().map(|subscriber| subscriber.received.len()).sum::<usize>(),
            self.subscribers.len(),
        )
    }
}
