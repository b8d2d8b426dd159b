//! The subscribers among this node's clients, by channel and pattern.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rivermark_config::OutputLimit;
use rivermark_protocol::commands::parsed::{Publish, Topic};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_types::glob::{GLOB_SPECIAL_BYTES, glob_matches, glob_steps};
use rivermark_types::{ConnectionId, Slot};
use rivermark_wire::peer::{Publication, SubscriberCount, SubscriptionQuery, TopicCount};
use tokio::sync::watch;
use tokio::time::Instant;

use super::changed_names::{ChangedNames, Name};
use super::mailbox::{Delivery, Mailbox, SharedMessage};
use crate::clients::Client;

/// Matching lets other tasks run after so many [steps](glob_steps), which take about a millisecond.
const YIELD_STEPS: usize = 1 << 20;

type ByName = BTreeMap<Bytes, BTreeMap<ConnectionId, (Receives, Arc<Mailbox>)>>;

/// Whether a subscription gets published messages, besides Sentinel's events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Receives {
    Yes,
    OncePermitted,
    Never,
}

#[derive(Debug, Default)]
pub struct Subscribers {
    by_topic: RwLock<[ByName; Topic::ALL.len()]>,
    /// The mailboxes that get published messages, and since when. An earlier gap does not concern them.
    mailboxes: watch::Sender<BTreeMap<ConnectionId, (Instant, Arc<Mailbox>)>>,
    /// One for each node that is told the counts.
    watchers: Mutex<Vec<Weak<ChangedNames>>>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Delivered {
    pub receivers: u64,
    pub too_slow: u64,
    /// How many patterns and subscribers were looked at.
    pub steps: usize,
}

impl Subscribers {
    /// How many channels or patterns have subscribers.
    pub fn name_count(&self, topic: Topic) -> usize {
        self.by_topic.read()[topic as usize].len()
    }

    /// A channel or pattern with subscribers that begins in this way.
    pub fn name_with_prefix(&self, prefix: &[u8]) -> Option<Bytes> {
        let first = |by_name: &ByName| {
            let (name, _) = by_name.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded)).next()?;
            name.starts_with(prefix).then(|| name.clone())
        };
        self.by_topic.read().iter().find_map(first)
    }

    /// Disconnects the clients that have lost the permission for a subscription, and begins those that have gained it.
    pub fn apply_permissions(&self, is_allowed: impl Fn(&Client, Topic, &[u8]) -> bool) {
        for (topic, by_name) in Topic::ALL.into_iter().zip(&mut *self.by_topic.write()) {
            for (name, subscribers) in by_name {
                for (receives, mailbox) in subscribers.values_mut() {
                    match (*receives, is_allowed(&mailbox.client, topic, name)) {
                        (Receives::Yes, false) => _ = mailbox.close(),
                        (Receives::OncePermitted, true) => {
                            *receives = Receives::Yes;
                            self.open(mailbox);
                            self.note_change(topic, name);
                        }
                        _ => {}
                    }
                }
            }
        }
    }

    /// Has the subscribers end their subscriptions to the shard channels that have moved.
    pub(super) fn end_moved(&self, has_moved: impl Fn(&Client, Slot) -> bool) {
        for (name, subscribers) in &self.by_topic.read()[Topic::ShardChannel as usize] {
            let slot = Slot::of(name);
            for (_, mailbox) in subscribers.values().filter(|(_, it)| has_moved(&it.client, slot)) {
                mailbox.note_moved(name);
            }
        }
    }

    /// Disconnects those who have subscribed by the time of a gap. Returns how many they are.
    pub(super) fn close_at_gap(&self, at: Instant) -> u64 {
        let mailboxes = self.mailboxes.borrow();
        let affected = mailboxes
            .values()
            .filter(|(since, _)| *since <= at && !mutants::is_on(Mutant::HideMissedMessages));
        let subscribers = affected.filter(|(_, mailbox)| mailbox.close()).count() as u64;
        if subscribers > 0 {
            tracing::warn!(subscribers, "closing subscribers that may have missed a message");
        }
        subscribers
    }

    /// Resolves when any client takes published messages.
    pub(super) async fn any(&self) {
        _ = self.mailboxes.subscribe().wait_for(|all| !all.is_empty()).await;
    }

    pub(super) async fn deliver(&self, message: &Publication, limit: &OutputLimit) -> Delivered {
        let (topic, patterns) = if message.is_for_shard {
            (Topic::ShardChannel, Vec::new())
        } else {
            (Topic::Channel, candidates(&self.by_topic.read()[Topic::Pattern as usize], &message.channel))
        };
        let mut delivered = Delivered { steps: 1 + patterns.len(), ..Delivered::default() };
        let mut shared = None;
        let patterns = matching(patterns, |pattern| (pattern.clone(), message.channel.clone())).await;
        let by_topic = self.by_topic.read();
        let direct = by_topic[topic as usize].get(&message.channel).map(|subscribers| (None, subscribers));
        let by_pattern =
            patterns.iter().filter_map(|it| Some((Some(it), by_topic[Topic::Pattern as usize].get(it)?)));
        for (pattern, subscribers) in direct.into_iter().chain(by_pattern) {
            delivered.steps += subscribers.len();
            for (_, mailbox) in subscribers.values().filter(|(receives, _)| *receives == Receives::Yes) {
                let new = || SharedMessage::new(message, subscribers.len(), &mailbox.client.budget);
                match mailbox.push(pattern, shared.get_or_insert_with(new), limit) {
                    Delivery::Queued => delivered.receivers += 1,
                    Delivery::TooSlow => {
                        delivered.too_slow += 1;
                        tracing::warn!(client = %mailbox.client.peer(), "closing subscriber: output buffer limit exceeded");
                    }
                    Delivery::Closed => {}
                }
            }
        }
        delivered
    }

    /// Leaves out the names without subscribers.
    pub(super) async fn count(&self, query: &SubscriptionQuery) -> Vec<SubscriberCount> {
        let topic = query.topic as usize;
        let mut names = Vec::new();
        if let Some(pattern) = &query.pattern {
            let all = self.by_topic.read().get(topic).into_iter().flat_map(ByName::keys).cloned().collect();
            names = matching(all, |name| (pattern.clone(), name.clone())).await;
        }
        let by_topic = self.by_topic.read();
        let found =
            names.iter().chain(&query.names).filter_map(|name| by_topic.get(topic)?.get_key_value(name));
        found
            .map(|(name, all)| SubscriberCount { name: name.clone(), subscribers: all.len() as u64 })
            .collect()
    }

    /// How many would get a message.
    pub(super) fn receivers(&self, message: &Publish) -> u64 {
        receivers_in(&self.by_topic.read(), message, count_receiving)
    }

    /// Begins with all names, and gets each that changes for as long as it exists.
    pub(super) fn watch_names(&self) -> Arc<ChangedNames> {
        let by_topic = self.by_topic.read();
        let all = by_topic
            .iter()
            .enumerate()
            .flat_map(|(topic, by_name)| by_name.keys().map(move |name| (topic, name.clone())));
        let names = Arc::new(ChangedNames::new(all.collect()));
        let mut watchers = self.watchers.lock();
        watchers.retain(|watcher| watcher.strong_count() > 0);
        watchers.push(Arc::downgrade(&names));
        names
    }

    pub(super) fn counts_of(&self, names: Vec<Name>) -> Vec<TopicCount> {
        let by_topic = self.by_topic.read();
        let count = |(topic, name): Name| TopicCount {
            topic: topic as u32,
            subscribers: by_topic[topic].get(&name).map_or(0, count_receiving),
            name,
        };
        names.into_iter().map(count).collect()
    }

    /// Must be called under the lock of the change.
    fn note_change(&self, topic: Topic, name: &Bytes) {
        for watcher in self.watchers.lock().iter().filter_map(Weak::upgrade) {
            watcher.add((topic as usize, name.clone()));
        }
    }

    fn open(&self, mailbox: &Arc<Mailbox>) {
        if !self.is_open(mailbox.client.id) {
            self.mailboxes
                .send_modify(|all| _ = all.insert(mailbox.client.id, (Instant::now(), Arc::clone(mailbox))));
        }
    }

    pub(super) fn is_open(&self, client: ConnectionId) -> bool {
        self.mailboxes.borrow().contains_key(&client)
    }

    pub(super) fn forget(&self, client: ConnectionId) {
        self.mailboxes.send_if_modified(|all| all.remove(&client).is_some());
    }

    pub(super) fn add(&self, topic: Topic, name: Bytes, receives: Receives, mailbox: &Arc<Mailbox>) {
        if receives == Receives::Yes {
            self.open(mailbox);
        }

        let by_name = &mut self.by_topic.write()[topic as usize];
        self.note_change(topic, &name);
        by_name.entry(name).or_default().insert(mailbox.client.id, (receives, Arc::clone(mailbox)));
    }

    pub(super) fn remove(&self, topic: Topic, name: &Bytes, client: ConnectionId) {
        let by_name = &mut self.by_topic.write()[topic as usize];
        self.note_change(topic, name);
        if let Some(all) = by_name.get_mut(name)
            && all.remove(&client).is_some()
            && all.is_empty()
        {
            by_name.remove(name);
        }
    }
}

fn count_receiving(subscribers: &BTreeMap<ConnectionId, (Receives, Arc<Mailbox>)>) -> u64 {
    subscribers.values().filter(|(receives, _)| *receives == Receives::Yes).count() as u64
}

/// The subscribers of a message's channel, and of the patterns that match it.
pub(super) fn receivers_in<T>(
    by_topic: &[BTreeMap<Bytes, T>; Topic::ALL.len()],
    Publish { is_for_shard, channel, .. }: &Publish,
    count: fn(&T) -> u64,
) -> u64 {
    let of_name = |topic: Topic, name: &Bytes| by_topic[topic as usize].get(name).map_or(0, count);
    if *is_for_shard {
        return of_name(Topic::ShardChannel, channel);
    }
    let patterns = candidates(&by_topic[Topic::Pattern as usize], channel);
    let matching = patterns.iter().filter(|pattern| glob_matches(pattern, channel));
    of_name(Topic::Channel, channel) + matching.map(|pattern| of_name(Topic::Pattern, pattern)).sum::<u64>()
}

/// The names whose pattern and text match. No lock is held meanwhile, because thousands of long patterns can take seconds.
async fn matching(names: Vec<Bytes>, pattern_and_text: impl Fn(&Bytes) -> (Bytes, Bytes)) -> Vec<Bytes> {
    let mut found = Vec::new();
    let mut steps = 0;
    for name in names {
        let (pattern, text) = pattern_and_text(&name);
        if glob_matches(&pattern, &text) {
            found.push(name);
        }
        steps += glob_steps(&pattern, &text);
        if steps >= YIELD_STEPS {
            steps = 0;
            tokio::task::yield_now().await;
        }
    }
    found
}

/// The patterns whose literal beginning is a prefix of the channel. So a message costs nothing for the patterns of other users.
fn candidates<T>(patterns: &BTreeMap<Bytes, T>, channel: &[u8]) -> Vec<Bytes> {
    let from = |prefix: &[u8]| {
        patterns.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded)).map(|(pattern, _)| pattern)
    };
    let mut found = Vec::new();
    for length in 0..=channel.len() {
        let literal = &channel[..length];
        let is_special = literal.last().is_some_and(|byte| GLOB_SPECIAL_BYTES.contains(byte));
        if is_special || !from(literal).next().is_some_and(|pattern| pattern.starts_with(literal)) {
            return found;
        }
        for special in GLOB_SPECIAL_BYTES {
            let prefix = [literal, &[*special]].concat();
            found.extend(from(&prefix).take_while(|pattern| pattern.starts_with(&prefix)).cloned());
        }
    }
    found.extend(patterns.get_key_value(channel).map(|(pattern, _)| pattern.clone()));
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All texts of up to four of these bytes.
    fn texts(alphabet: &[u8]) -> Vec<Vec<u8>> {
        (0..4).fold(vec![Vec::new()], |shorter, _| {
            let longer =
                shorter.iter().flat_map(|text| alphabet.iter().map(|byte| [text, &[*byte][..]].concat()));
            longer.chain([Vec::new()]).collect()
        })
    }

    #[tokio::test]
    async fn long_patterns_let_other_tasks_run() {
        let pattern = Bytes::from([b"*", &b"?".repeat(4000)[..], b"b*"].concat());
        let channel = Bytes::from(vec![b'a'; 4096]);
        let other = tokio::spawn(async {});
        assert!(matching(vec![pattern; 3], |it| (it.clone(), channel.clone())).await.is_empty());
        assert!(other.is_finished());
    }

    #[test]
    fn the_candidates_have_each_pattern_that_matches_once_and_none_with_another_beginning() {
        let patterns: BTreeMap<Bytes, ()> =
            texts(br"ab*?[\").into_iter().map(|text| (text.into(), ())).collect();
        for channel in texts(b"ab*") {
            let mut found = candidates(&patterns, &channel);
            assert!(channel.starts_with(b"b") || !found.iter().any(|it| it.starts_with(b"b")));
            found.retain(|it| glob_matches(it, &channel));
            found.sort();
            assert!(found.iter().eq(patterns.keys().filter(|it| glob_matches(it, &channel))), "{channel:?}");
        }
    }
}
