//! Two entries under one idempotent id are Rivermark's fault if the stream must still have remembered the first. Otherwise
//! they are the program's.

use std::collections::BTreeMap;

use rivermark_oracle::operation::Idempotence;
use rivermark_oracle::{Invariant, Violation};
use rivermark_types::EntryId;

use super::coverage::Generation;
use super::payloads::Attribution;
use crate::clock::SECOND_NS;
use crate::recording::Effect;

pub fn violations(generation: &Generation<'_>, attribution: &Attribution<'_>) -> Vec<Violation> {
    let Some(window) = generation.window else { return Vec::new() };
    let shared = attribution.shared_digests();
    // Each entry with its position among those of its producer.
    let mut entries: BTreeMap<&Idempotence, Vec<(EntryId, usize)>> = BTreeMap::new();
    let mut written = BTreeMap::<&str, usize>::new();
    let mut unknown = BTreeMap::<&str, usize>::new();
    for (id, writer) in &attribution.writers {
        let Some(key) = writer.idempotence else { continue };
        let position = written.entry(&key.producer).or_default();
        *position += 1;
        if writer.id.is_some() || !shared.contains(writer.digest) {
            entries.entry(key).or_default().push((*id, *position));
        }
    }
    // If entries were trimmed or cannot be attributed, any attempt without a reply may have written one in between.
    if generation.has_removals() || !shared.is_empty() {
        let keys =
            attribution.attempts.iter().filter(|attempt| attempt.is_unknown()).filter_map(|a| a.idempotence);
        for key in keys {
            *unknown.entry(&key.producer).or_default() += 1;
        }
    }
    // Deleting an entry also makes the stream forget its idempotent id.
    let forgetful = generation
        .notes
        .iter()
        .filter(|note| matches!(note.effect, Effect::IdempotenceReset | Effect::Removal(_)));
    let forgotten_by_ns = forgetful.map(|note| note.applied_by_ns).max();
    let mut violations = Vec::new();
    for (key, entries) in entries {
        let [(first, from), (second, to), ..] = entries[..] else { continue };
        let sent_ns = attribution.retries[key][0].record.exchange.sent_ns;
        let retry = attribution.writers[&second];
        let between = to - from + unknown.get(&*key.producer).copied().unwrap_or_default();
        let is_recent = retry.record.exchange.ended_ns + SECOND_NS < sent_ns + window.seconds * SECOND_NS;
        if is_recent && between < window.ids && forgotten_by_ns.is_none_or(|by_ns| by_ns < sent_ns) {
            let message = format!(
                "stream {:?}: idempotent id {:?} of producer {:?} was applied twice, as {first} and as {second}",
                generation.stream, key.number, key.producer
            );
            violations.push(Violation { invariant: Invariant::AppliedOnce, message, events: Vec::new() });
        }
    }
    violations
}
