//! Keeps a restore from losing the jobs of a queue that is made of many keys.
//!
//! Clients may go on during a restore, so the keys are restored in [`Pass`]es. BullMQ needs more. It names each job after a counter,
//! which a flush resets, and no restore replaces a live value, so later jobs would overwrite the restored ones. One rule prevents that,
//! in every mode and for every selection: **a queue gets keys of the backup only while the cluster has the backup's counter.**
//!
//! The queues are therefore found among all keys of the backup, and not only among the selected ones. `queue_checks.rs` compares
//! their counters before anything is restored.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::io;

use rivermark_commands::command::MergeResult;
use rivermark_commands::value::ValueType;
use rivermark_types::StreamKey;

use crate::listing::ListedStream;

/// The last parts of the names in a queue such as `bull:mail`. Adding a job creates these three keys.
const COUNTER: &[u8] = b":id";
const META: &[u8] = b":meta";
const EVENTS: &[u8] = b":events";
/// The parents of unfinished flows wait in this key.
const PARENTS: &[u8] = b":waiting-children";
/// These collections hold no jobs, and even an idle worker changes them.
const WITHOUT_JOBS: [&[u8]; 3] = [META, b":marker", b":stalled"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pass {
    /// Once the counter of a queue is back, new jobs get higher ids than the backup's.
    Counters,
    /// A worker that takes the id of a job must find the job's data.
    Data,
    Lists,
    /// A worker moves due jobs from these to a list, which the restore would then keep instead of the backup's.
    Sets,
}

/// What has become of one queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueResult {
    Whole,
    /// Its live counter differs.
    LeftOut,
    /// A live key was kept instead of one that held jobs.
    Incomplete,
}

pub(crate) struct JobQueue {
    pub counter: ListedStream,
    /// Whether the cluster had a counter before the restore.
    pub existed: bool,
    pub result: QueueResult,
}

/// The names that may be those of queues. Each of BullMQ's names is common in other programs too, so only their hashes are kept.
#[derive(Default)]
pub(crate) struct QueueNames {
    hasher: RandomState,
    with_meta: HashSet<u64>,
    with_events: HashSet<u64>,
    has_flows: bool,
}

impl QueueNames {
    /// For a key that is not in the catalog, so that its type is unknown.
    pub fn add_name(&mut self, key: &StreamKey) {
        if let Some(queue) = without(key, META) {
            self.with_meta.insert(self.hasher.hash_one(queue));
        } else if let Some(queue) = without(key, EVENTS) {
            self.with_events.insert(self.hasher.hash_one(queue));
        } else if key.name().ends_with(PARENTS) {
            self.has_flows = true;
        }
    }

    fn add(&mut self, listed: &ListedStream) {
        let last_part = match listed.outline.value_type {
            None => EVENTS,
            Some(ValueType::Hash) => META,
            Some(ValueType::SortedSet) => PARENTS,
            Some(_) => return,
        };
        if listed.key.name().ends_with(last_part) {
            self.add_name(&listed.key);
        }
    }

    fn contains(&self, queue: &StreamKey) -> bool {
        self.with_events.contains(&self.hasher.hash_one(queue))
    }
}

/// The catalog must have such keys even if they are not selected.
pub(super) fn may_be_counter(key: &StreamKey) -> bool {
    key.name().ends_with(COUNTER)
}

/// The BullMQ queues whose jobs or counters a restore selects.
#[derive(Default)]
pub(crate) struct JobQueues {
    /// By their names in the backup.
    pub by_name: BTreeMap<StreamKey, JobQueue>,
    /// The jobs of a flow name each other by their whole keys, in any queue.
    pub has_flows: bool,
}

impl JobQueues {
    /// Reads the catalog once, and twice more if it has a queue. `names` has the keys of the backup that the catalog lacks.
    pub fn find<I: Iterator<Item = io::Result<ListedStream>>>(
        catalog: impl Fn() -> I,
        mut names: QueueNames,
        is_selected: impl Fn(&StreamKey) -> bool,
    ) -> io::Result<Self> {
        for listed in catalog() {
            names.add(&listed?);
        }
        names.with_events.retain(|queue| names.with_meta.contains(queue));
        let mut queues = Self { by_name: BTreeMap::new(), has_flows: names.has_flows };
        if names.with_events.is_empty() {
            return Ok(queues);
        }
        for listed in catalog() {
            let listed = listed?;
            if let Some(queue) = without(&listed.key, COUNTER)
                && listed.outline.value_type == Some(ValueType::String)
                && names.contains(&queue)
            {
                let counter = ListedStream { key: listed.key.detached(), ..listed };
                let found = JobQueue { counter, existed: false, result: QueueResult::Whole };
                queues.by_name.insert(queue.detached(), found);
            }
        }
        let mut selected = HashSet::new();
        for listed in catalog() {
            let listed = listed?;
            if let Some((queue, Role::Counter | Role::Jobs)) = queues.role_of(&listed)
                && is_selected(&listed.key)
            {
                selected.insert(queue.detached());
            }
        }
        queues.by_name.retain(|queue, _| selected.contains(queue));
        Ok(queues)
    }

    pub fn passes(&self) -> &'static [Pass] {
        if self.by_name.is_empty() {
            &[Pass::Data, Pass::Lists, Pass::Sets]
        } else {
            &[Pass::Counters, Pass::Data, Pass::Lists, Pass::Sets]
        }
    }

    /// `None` if the key is left out.
    pub fn pass_of(&self, listed: &ListedStream) -> Option<Pass> {
        match self.role_of(listed) {
            Some((queue, _)) if self.by_name[&queue].result == QueueResult::LeftOut => None,
            Some((_, Role::Counter)) => Some(Pass::Counters),
            _ => Some(match listed.outline.value_type {
                None | Some(ValueType::String | ValueType::Hash) => Pass::Data,
                Some(ValueType::List) => Pass::Lists,
                Some(ValueType::Set | ValueType::SortedSet) => Pass::Sets,
            }),
        }
    }

    pub fn contains(&self, listed: &ListedStream) -> bool {
        self.role_of(listed).is_some()
    }

    pub fn add_result(&mut self, listed: &ListedStream, result: &MergeResult) {
        if matches!(result, MergeResult::Kept { is_equal: false } | MergeResult::Refused(_)) {
            self.add_differing(listed);
        }
    }

    /// Notes that the cluster has kept a key that differs from the backup's.
    pub fn add_differing(&mut self, listed: &ListedStream) {
        let (queue, result) = match self.role_of(listed) {
            Some((queue, Role::Counter)) => (queue, QueueResult::LeftOut),
            Some((queue, Role::Jobs)) => (queue, QueueResult::Incomplete),
            Some((_, Role::Other)) | None => return,
        };
        self.by_name.get_mut(&queue).expect("it has the key").result = result;
    }

    /// The name of the key's queue, and what the key is to it.
    fn role_of(&self, listed: &ListedStream) -> Option<(StreamKey, Role)> {
        if self.by_name.is_empty() {
            return None;
        }
        let name = listed.key.name();
        let colons = name.iter().enumerate().rev().filter(|(_, byte)| **byte == b':');
        let queue =
            colons.map(|(end, _)| shortened(&listed.key, end)).find(|it| self.by_name.contains_key(it))?;
        let last_part = &name[queue.name().len()..];
        let role = match listed.outline.value_type {
            _ if last_part == COUNTER => Role::Counter,
            None | Some(ValueType::String) => Role::Other,
            Some(_) if WITHOUT_JOBS.contains(&last_part) => Role::Other,
            Some(_) => Role::Jobs,
        };
        Some((queue, role))
    }
}

#[derive(Clone, Copy)]
enum Role {
    Counter,
    /// It holds the data or the ids of jobs.
    Jobs,
    Other,
}

/// The name of the queue, if the key has this last part.
fn without(key: &StreamKey, last_part: &[u8]) -> Option<StreamKey> {
    key.name().strip_suffix(last_part).map(|queue| shortened(key, queue.len()))
}

fn shortened(key: &StreamKey, length: usize) -> StreamKey {
    StreamKey::new(key.database(), key.name().slice(..length))
}

#[cfg(test)]
mod tests {
    use rivermark_commands::command::MergeRefusal;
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

    /// The backup has only the queue `bull:mail`.
    fn selecting(is_selected: impl Fn(&StreamKey) -> bool) -> JobQueues {
        let keys = [
            value("bull:mail:id", ValueType::String),
            value("bull:mail:meta", ValueType::Hash),
            value("bull:mail:7", ValueType::Hash),
            listed(0, "bull:mail:events", None),
            value("orders:id", ValueType::String),
            listed(0, "orders:events", None),
            listed(1, "orders:meta", Some(ValueType::Hash)),
            value("user:id", ValueType::String),
            value("user:meta", ValueType::Hash),
            value("user:events", ValueType::List),
        ];
        JobQueues::find(|| keys.iter().cloned().map(Ok), QueueNames::default(), is_selected).unwrap()
    }

    fn queues() -> JobQueues {
        selecting(|_| true)
    }

    #[test]
    fn a_queue_counts_if_its_jobs_or_its_counter_are_selected() {
        for (name, counts) in [
            ("bull:mail:7", true),
            ("bull:mail:id", true),
            ("bull:mail:events", false),
            ("bull:mail:meta", false),
            ("orders:id", false),
            ("user:id", false),
        ] {
            let queues = selecting(|key| key.name() == name.as_bytes());
            assert_eq!(queues.by_name.len(), usize::from(counts), "{name}");
        }
    }

    #[test]
    fn a_queue_is_found_by_names_that_the_catalog_lacks() {
        let keys = [value("bull:mail:id", ValueType::String), value("bull:mail:7", ValueType::Hash)];
        let mut names = QueueNames::default();
        for name in ["bull:mail:meta", "bull:mail:events", "bull:report:waiting-children"] {
            names.add_name(&listed(0, name, None).key);
        }
        let queues = JobQueues::find(|| keys.iter().cloned().map(Ok), names, |_| true).unwrap();
        assert_eq!((queues.by_name.len(), queues.has_flows), (1, true));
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
    fn a_counter_that_is_not_the_backups_leaves_out_only_its_queue() {
        for result in [DIFFERS, MergeResult::Refused(MergeRefusal::WrongType)] {
            let mut queues = queues();
            queues.add_result(&value("bull:mail:id", ValueType::String), &result);
            for (database, name, is_left_out) in [
                (0, "bull:mail:7", true),
                (0, "bull:mail:7:logs", true),
                (0, "bull:mail", false),
                (0, "bull:mailer:7", false),
                (0, "old:bull:mail:7", false),
                (1, "bull:mail:7", false),
            ] {
                let pass = queues.pass_of(&listed(database, name, Some(ValueType::Hash)));
                assert_eq!(pass.is_none(), is_left_out, "{result:?} {database} {name}");
            }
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
            let results = queues.by_name.into_values().map(|queue| queue.result);
            assert_eq!(Vec::from_iter(results), [expected], "{name}");
        }
    }
}
