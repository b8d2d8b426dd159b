//! Keeps a merge from losing the jobs of a queue that is made of many keys.
//!
//! Clients go on during a merge, so the keys are merged in [`Pass`]es. BullMQ needs more. It names each job after a counter, which a flush
//! resets, and a merge keeps the live counter, so later jobs would overwrite the restored ones. Therefore a queue whose counter differs
//! is left out. A queue is also reported if the merge has kept a live key instead of one that held jobs.

use std::collections::{BTreeMap, HashSet};
use std::hash::BuildHasher;
use std::io;

use rivermark_commands::command::MergeResult;
use rivermark_commands::value::ValueType;
use rivermark_types::StreamKey;

use crate::listing::ListedStream;

/// The last parts of the names in a queue such as `bull:mail`. Adding a job creates these three keys.
const COUNTER: &[u8] = b":id";
const META: &[u8] = b":meta";
const EVENTS: &[u8] = b":events";
/// These collections hold no jobs, and even an idle worker changes them.
const WITHOUT_JOBS: [&[u8]; 3] = [META, b":marker", b":stalled"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pass {
    /// Once the counter of a queue is back, new jobs get higher ids than the backup's.
    Counters,
    /// A worker that takes the id of a job must find the job's data.
    Data,
    Lists,
    /// A worker moves due jobs from these to a list, which the merge would then keep instead of the backup's.
    Sets,
}

impl Pass {
    pub const ALL: [Self; 4] = [Self::Counters, Self::Data, Self::Lists, Self::Sets];
}

/// What has become of one queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QueueResult {
    Whole,
    /// Its live counter differs.
    LeftOut,
    /// A live key was kept instead of one that held jobs.
    Incomplete,
}

/// The BullMQ queues of a backup, by their names in it.
#[derive(Default)]
pub(super) struct JobQueues(pub BTreeMap<StreamKey, QueueResult>);

impl JobQueues {
    /// Reads the keys three times, because any one of the three names is common in other programs too.
    pub fn find<I: Iterator<Item = io::Result<ListedStream>>>(keys: impl Fn() -> I) -> io::Result<Self> {
        let hasher = std::hash::RandomState::new();
        let mut with_events = HashSet::new();
        for listed in keys() {
            if let Some(queue) = queue_with(&listed?, EVENTS, None) {
                with_events.insert(hasher.hash_one(&queue));
            }
        }
        let mut with_meta = HashSet::new();
        for listed in keys() {
            if let Some(queue) = queue_with(&listed?, META, Some(ValueType::Hash))
                && with_events.contains(&hasher.hash_one(&queue))
            {
                with_meta.insert(hasher.hash_one(&queue));
            }
        }
        let mut queues = Self::default();
        for listed in keys() {
            if let Some(queue) = queue_with(&listed?, COUNTER, Some(ValueType::String))
                && with_meta.contains(&hasher.hash_one(&queue))
            {
                queues.0.insert(queue.detached(), QueueResult::Whole);
            }
        }
        Ok(queues)
    }

    /// `None` if the key is left out.
    pub fn pass_of(&self, listed: &ListedStream) -> Option<Pass> {
        if let Some(queue) = self.queue_of(&listed.key) {
            if self.0[&queue] == QueueResult::LeftOut {
                return None;
            }
            if &listed.key.name()[queue.name().len()..] == COUNTER {
                return Some(Pass::Counters);
            }
        }
        Some(match listed.outline.value_type {
            None | Some(ValueType::String | ValueType::Hash) => Pass::Data,
            Some(ValueType::List) => Pass::Lists,
            Some(ValueType::Set | ValueType::SortedSet) => Pass::Sets,
        })
    }

    pub fn add_result(&mut self, listed: &ListedStream, result: &MergeResult) {
        if *result != (MergeResult::Kept { is_equal: false }) {
            return;
        }
        let Some(queue) = self.queue_of(&listed.key) else { return };
        let last_part = &listed.key.name()[queue.name().len()..];
        if last_part == COUNTER {
            self.0.insert(queue, QueueResult::LeftOut);
        } else if listed.outline.value_type != Some(ValueType::String) && !WITHOUT_JOBS.contains(&last_part) {
            self.0.insert(queue, QueueResult::Incomplete);
        }
    }

    fn queue_of(&self, key: &StreamKey) -> Option<StreamKey> {
        if self.0.is_empty() {
            return None;
        }
        let colons = key.name().iter().enumerate().rev().filter(|(_, byte)| **byte == b':');
        colons.map(|(end, _)| shortened(key, end)).find(|queue| self.0.contains_key(queue))
    }
}

/// The name of the queue, if the key has this last part and type.
fn queue_with(listed: &ListedStream, last_part: &[u8], value_type: Option<ValueType>) -> Option<StreamKey> {
    let queue = listed.key.name().strip_suffix(last_part)?;
    (listed.outline.value_type == value_type).then(|| shortened(&listed.key, queue.len()))
}

fn shortened(key: &StreamKey, length: usize) -> StreamKey {
    StreamKey::new(key.database(), key.name().slice(..length))
}

#[cfg(test)]
mod tests {
    use rivermark_stream::backup::Outline;
    use rivermark_types::DatabaseIndex;

    use super::*;

    const DIFFERS: MergeResult = MergeResult::Kept { is_equal: false };

    fn listed(database: u8, name: &'static str, value_type: Option<ValueType>) -> ListedStream {
        let key = StreamKey::new(DatabaseIndex::new(database).unwrap(), name.into());
        let outline =
            Outline { counters: Default::default(), value_type, deadline: None, totals: Default::default() };
        ListedStream { key, outline, spans: Vec::new() }
    }

    fn value(name: &'static str, value_type: ValueType) -> ListedStream {
        listed(0, name, Some(value_type))
    }

    /// Has only the queue `bull:mail`.
    fn queues() -> JobQueues {
        let keys = [
            value("bull:mail:id", ValueType::String),
            value("bull:mail:meta", ValueType::Hash),
            listed(0, "bull:mail:events", None),
            value("orders:id", ValueType::String),
            listed(0, "orders:events", None),
            listed(1, "orders:meta", Some(ValueType::Hash)),
        ];
        JobQueues::find(|| keys.iter().cloned().map(Ok)).unwrap()
    }

    #[test]
    fn counters_come_first_and_the_data_of_jobs_before_their_ids() {
        for (name, value_type, pass) in [
            ("bull:mail:id", ValueType::String, Pass::Counters),
            ("orders:id", ValueType::String, Pass::Data),
            ("rq:job:7", ValueType::Hash, Pass::Data),
            ("rq:queue:default", ValueType::List, Pass::Lists),
            ("bull:mail:delayed", ValueType::SortedSet, Pass::Sets),
        ] {
            assert_eq!(queues().pass_of(&value(name, value_type)), Some(pass), "{name}");
        }
    }

    #[test]
    fn a_counter_that_differs_leaves_out_only_its_queue() {
        let mut queues = queues();
        queues.add_result(&value("bull:mail:id", ValueType::String), &DIFFERS);
        for (database, name, is_left_out) in [
            (0, "bull:mail:7", true),
            (0, "bull:mail:7:logs", true),
            (0, "bull:mail", false),
            (0, "bull:mailer:7", false),
            (0, "old:bull:mail:7", false),
            (1, "bull:mail:7", false),
        ] {
            let pass = queues.pass_of(&listed(database, name, Some(ValueType::Hash)));
            assert_eq!(pass.is_none(), is_left_out, "{database} {name}");
        }
    }

    #[test]
    fn a_queue_is_incomplete_if_a_key_with_jobs_differs() {
        for (name, value_type, expected) in [
            ("bull:mail:wait", ValueType::List, QueueResult::Incomplete),
            ("bull:mail:delayed", ValueType::SortedSet, QueueResult::Incomplete),
            ("bull:mail:7", ValueType::Hash, QueueResult::Incomplete),
            ("bull:mail:meta", ValueType::Hash, QueueResult::Whole),
            ("bull:mail:marker", ValueType::SortedSet, QueueResult::Whole),
            ("bull:mail:stalled-check", ValueType::String, QueueResult::Whole),
            ("celery", ValueType::List, QueueResult::Whole),
        ] {
            let mut queues = queues();
            queues.add_result(&value(name, value_type), &DIFFERS);
            assert_eq!(Vec::from_iter(queues.0.into_values()), [expected], "{name}");
        }
    }
}
