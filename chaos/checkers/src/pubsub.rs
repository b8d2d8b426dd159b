//! `messages_in_order`: a subscriber that stays connected gets each answered message once, in its publisher's order.
//!
//! A message whose PUBLISH failed may arrive at any time or never, but not twice. Those of scripts and transactions are part of a
//! commit: they arrive in the order of the commits, whether their publishers got a reply or not.
//!
//! A node that has skipped a subscriber's node says so with its next message, which the subscriber then does not get. But the messages of
//! a commit are sent by the shard's leader, and the others by the publisher's node. Those of one can still arrive after the other's gap.
//!
//! `script_time_advances`: each of those scripts got a later TIME than the one before it.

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
    /// For each list to which scripts and transactions appended what they published, its elements at the end.
    pub logs: Vec<Vec<Committed>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Committed {
    pub message: usize,
    /// `None` for a transaction.
    pub script_time_us: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message {
    /// Names a connection.
    pub publisher: u64,
    pub is_in_commit: bool,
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

pub fn check(PubSub { messages, subscribers, logs }: &PubSub) -> Findings {
    let violation = |(index, subscriber): (usize, &Subscriber)| {
        let what = first_mistake(messages, subscriber)
            .or_else(|| first_uncommitted(messages, logs, subscriber))
            .or_else(|| logs.iter().find_map(|log| first_mistake_in_log(messages, log, subscriber)))?;
        let since_ns = subscriber.subscribed_ns;
        let message = format!("subscriber {index}, which subscribed at {since_ns} ns, {what}");
        Some(Violation { invariant: Invariant::MessagesInOrder, message, events: vec![index] })
    };
    let of_subscribers = subscribers.iter().enumerate().filter_map(violation);
    of_subscribers.chain(logs.iter().filter_map(|log| first_early_time(log))).collect::<Vec<_>>().into()
}

fn first_early_time(log: &[Committed]) -> Option<Violation> {
    let times: Vec<_> = log.iter().filter_map(|it| Some((it.message, it.script_time_us?))).collect();
    let ((_, before), (number, time)) =
        times.windows(2).map(|pair| (pair[0], pair[1])).find(|(before, next)| next.1 <= before.1)?;
    let message = format!("the script of message {number} got TIME {time} after one that got {before}");
    Some(Violation { invariant: Invariant::ScriptTimeAdvances, message, events: vec![number] })
}

fn first_uncommitted(
    messages: &[Message],
    logs: &[Vec<Committed>],
    subscriber: &Subscriber,
) -> Option<String> {
    let committed: BTreeSet<usize> = logs.iter().flatten().map(|it| it.message).collect();
    let is_uncommitted = |number: &&usize| messages[**number].is_in_commit && !committed.contains(number);
    // A run that ends early has not read the lists.
    let number = subscriber.received.iter().find(is_uncommitted).filter(|_| !logs.is_empty())?;
    Some(format!("got message {number}, whose writes were not committed"))
}

fn first_mistake_in_log(messages: &[Message], log: &[Committed], subscriber: &Subscriber) -> Option<String> {
    let positions: BTreeMap<usize, usize> = log.iter().map(|it| it.message).zip(0..).collect();
    let mut next = 0;
    for number in &subscriber.received {
        let Some(&position) = positions.get(number) else { continue };
        if position < next {
            return Some(format!(
                "got message {number} after message {}, which was committed later",
                log[next - 1].message
            ));
        }
        let is_promised = |it: &&Committed| messages[it.message].invoked_ns > subscriber.subscribed_ns;
        if let Some(missed) = log[next..position].iter().find(is_promised) {
            return Some(format!(
                "missed message {}, but got message {number}, which was committed later",
                missed.message
            ));
        }
        next = position + 1;
    }
    None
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
        let has_same_sender = |later: &&usize| {
            let later = &messages[**later];
            let are_plain = !message.is_in_commit && !later.is_in_commit;
            are_plain && later.publisher == message.publisher && later.answered_ns.is_some()
        };
        match received.range(number..).find(has_same_sender) {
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
            "pub/sub: {} of {} messages answered, {} in commits, {} received over {} connections",
            self.messages.iter().filter(|message| message.answered_ns.is_some()).count(),
            self.messages.len(),
            self.logs.iter().map(Vec::len).sum::<usize>(),
            self.subscribers.iter().map(|subscriber| subscriber.received.len()).sum::<usize>(),
            self.subscribers.len(),
        )
    }
}
