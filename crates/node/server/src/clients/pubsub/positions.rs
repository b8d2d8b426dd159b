//! How far this node has got the messages of each shard's log. It decides which of a leader's messages are new, and finds gaps.

use std::collections::BTreeMap;

use rivermark_wire::peer::LogPosition;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Positions(BTreeMap<u32, Known>);

#[derive(Clone, Copy, Debug)]
struct Known {
    term: u64,
    next: u64,
    heard_at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Admission {
    /// Whether a message before the position may have been missed.
    pub is_gap: bool,
    /// How many of the first messages must not be delivered.
    pub skipped: usize,
}

impl Positions {
    /// For `count` messages, which may be none. See `PubSubRequest` for the first two arguments.
    pub fn admit(
        &mut self,
        position: &LogPosition,
        repeated_from: Option<u64>,
        count: usize,
        now: Instant,
    ) -> Admission {
        let known = self.0.get(&position.shard).copied();
        // The later leader has repeated them, or has shown the gap.
        if known.is_some_and(|known| known.term > position.term) {
            return Admission { is_gap: false, skipped: count };
        }
        // A term begins behind all that was delivered, unless a recovery has lost the end of the log.
        let expected =
            known.map(|it| if it.term < position.term { it.next.min(position.next) } else { it.next });
        let first = repeated_from.unwrap_or(position.next);
        let end = first + count as u64;
        let (admission, next) = match expected {
            Some(expected) if expected >= first => (
                Admission { is_gap: false, skipped: (expected.min(end) - first) as usize },
                expected.max(end),
            ),
            // They may be of any age, as after a restart of the whole cluster.
            _ if repeated_from.is_some() => {
                (Admission { is_gap: position.next > 0, skipped: count }, position.next)
            }
            _ => (Admission { is_gap: first > 0, skipped: 0 }, end),
        };
        self.0.insert(position.shard, Known { term: position.term, next, heard_at: now });
        admission
    }

    /// This node was skipped. The subscribers that come after that must not get what it has missed.
    pub fn forget_before(&mut self, gap_at: Instant) {
        self.0.retain(|_, known| known.heard_at > gap_at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each request has a term, a position, the first repeated number and a count.
    fn admit(requests: &[(u64, u64, Option<u64>, usize)]) -> (bool, usize) {
        let mut positions = Positions::default();
        let admissions = requests.iter().map(|&(term, next, repeated_from, count)| {
            positions.admit(
                &LogPosition { shard: 1, term, next, age_us: 0 },
                repeated_from,
                count,
                Instant::now(),
            )
        });
        let last = admissions.collect::<Vec<_>>().pop().expect("there are requests");
        (last.is_gap, last.skipped)
    }

    #[test]
    fn each_message_is_delivered_once_or_shows_as_a_gap() {
        let up_to_10 = (1, 5, None, 5);
        for (case, request, expected) in [
            ("the next ones", (1, 10, None, 3), (false, 0)),
            ("a retry that has grown", (1, 5, None, 7), (false, 5)),
            ("a late response to a poll", (1, 5, None, 0), (false, 0)),
            ("one is missing", (1, 11, None, 3), (true, 0)),
            ("a poll shows that", (2, 11, None, 0), (true, 0)),
            ("a new leader has the unsent ones", (2, 12, Some(8), 4), (false, 2)),
            ("it has too few", (2, 14, Some(11), 3), (true, 3)),
            ("a recovered shard", (9, 7, None, 2), (false, 0)),
            ("a former leader", (0, 10, None, 2), (false, 2)),
        ] {
            assert_eq!(admit(&[up_to_10, request]), expected, "{case}");
        }
    }

    #[test]
    fn a_node_that_has_just_started_delivers_nothing_of_a_replayed_log() {
        let first_chunk = (2, 300, Some(0), 256);
        assert_eq!(admit(&[first_chunk]), (true, 256));
        assert_eq!(admit(&[first_chunk, (2, 300, Some(256), 44)]), (false, 44));
        assert_eq!(admit(&[first_chunk, (2, 300, None, 1)]), (false, 0));
    }
}
