//! Which channels a request names, and which of them are Sentinel's events. Those come from the node itself: no client may publish
//! them, and every user may subscribe to them.

use rivermark_types::glob::glob_matches;
use rivermark_types::limits::SENTINEL_NAME_BYTES_MAX;

use crate::commands::parsed::Topic;

/// Sentinel's events are named `+…` or `-…`, but clients also subscribe to these.
const UNSIGNED_EVENTS: [&str; 5] =
    ["failover-end", "failover-end-for-timeout", "fix-slave-config", "no-good-slave", "switch-master"];
/// The events that clients subscribe to by patterns such as `*` and `[-+]sdown`.
const MATCHED_EVENTS: [&str; 7] =
    ["+switch-master", "+sdown", "-sdown", "+odown", "-odown", "+sentinel", "+slave"];

/// Whether a subscription can be for nothing but Sentinel's events. A channel such as `+4912345` is an ordinary one.
pub fn is_for_events_only(topic: Topic, name: &[u8]) -> bool {
    let is_word = |word: &[u8]| !word.is_empty() && word.iter().all(|it| matches!(it, b'a'..=b'z' | b'-'));
    let is_event = match name {
        [b'+' | b'-', word @ ..] => is_word(word),
        _ => UNSIGNED_EVENTS.iter().any(|event| event.as_bytes() == name),
    };
    is_event && topic != Topic::ShardChannel && name.len() <= SENTINEL_NAME_BYTES_MAX
}

/// Whether a client of Sentinel may have a reason to make this subscription.
pub fn includes_events(topic: Topic, name: &[u8]) -> bool {
    let matches_event = || {
        matches!(name, [b'+' | b'-', ..])
            || MATCHED_EVENTS.iter().any(|event| glob_matches(name, event.as_bytes()))
    };
    is_for_events_only(topic, name)
        || topic == Topic::Pattern && name.len() <= SENTINEL_NAME_BYTES_MAX && matches_event()
}
