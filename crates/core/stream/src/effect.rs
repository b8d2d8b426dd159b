//! Collects the effects of a batch.

use rivermark_commands::Effect;
use rivermark_types::StreamKey;

use crate::keyspace::Keyspace;

/// Collects a batch's effects. Waiting readers look at the state after the batch, so a key that received a
/// thousand entries is reported once, and a key that is gone again is not reported at all.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    added: Vec<StreamKey>,
    others: Vec<Effect>,
}

/// How many recent keys to search for duplicates. A batch mostly adds to a few streams in turn, so this
/// search costs less than removing duplicates later.
const RECENT_KEYS: usize = 16;

impl Effects {
    pub fn entry_added(&mut self, key: &StreamKey) {
        if !self.added.iter().rev().take(RECENT_KEYS).any(|known| known == key) {
            self.added.push(key.clone());
        }
    }

    #[inline]
    pub fn queues_changed(&mut self, mut keys: Vec<StreamKey>) {
        if !keys.is_empty() {
            keys.sort();
            keys.dedup();
            self.others.extend(keys.into_iter().map(Effect::QueueChanged));
        }
    }

    /// Adds any other effect, unless it repeats the previous one.
    pub fn push(&mut self, effect: Effect) {
        if self.others.last() != Some(&effect) {
            self.others.push(effect);
        }
    }

    /// Where the effects of the next command begin.
    pub fn position(&self) -> usize {
        self.others.len()
    }

    /// As in Redis, blocked readers do not notice that a transaction has removed what it then created again.
    pub fn end_transaction(&mut self, began_at: usize, keyspace: &Keyspace) {
        for effect in &mut self.others[began_at..] {
            *effect = match effect {
                Effect::KeyRemoved(key) if keyspace.get(key).is_some() => Effect::EntriesAdded(key.clone()),
                Effect::GroupRemoved(key, group)
                    if keyspace.get(key).is_some_and(|stream| stream.group(group).is_some()) =>
                {
                    Effect::GroupMoved(key.clone(), group.clone())
                }
                Effect::Flushed(database) => Effect::PartlyFlushed(*database),
                _ => continue,
            };
        }
    }

    /// The collected effects. `exists` tells whether a key is still there after the batch.
    pub fn finish(mut self, exists: impl Fn(&StreamKey) -> bool) -> Vec<Effect> {
        self.added.sort();
        self.added.dedup();
        let mut effects = self.others;
        effects.extend(self.added.into_iter().filter(exists).map(Effect::EntriesAdded));
        effects
    }
}
