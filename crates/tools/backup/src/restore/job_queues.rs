//! Keeps a restore from losing the jobs of a queue that is made of many keys.
//!
//! Clients may go on during a restore, so the keys are restored in [`Pass`]es. BullMQ needs more. It names each job after a counter,
//! which a flush resets, so the ids of new jobs may be those of the backup's. **A BullMQ queue is therefore restored whole or not at
//! all**, in every kind of restore:
//!
//! 1. A queue is left out if its counter or one of its jobs differs in the cluster (`queue_plan.rs`).
//! 2. Restoring the counter claims the queue. From then on, new jobs have other ids than the old ones.
//! 3. The data of the jobs is restored, and the lists and sorted sets with their ids are loaded under other names (`passes.rs`).
//! 4. Each loaded key joins the one that clients may have created meanwhile. That consumes it, so no retry queues a job twice.
//! 5. Restoring the marker wakes the workers.
//! 6. A merge records the queue, so that the next one skips it.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::io;

use rivermark_commands::value::ValueType;
use rivermark_types::StreamKey;

use crate::listing::ListedStream;

/// The last parts of the names in a queue such as `bull:mail`. Adding a job creates these three keys.
const COUNTER: &[u8] = b":id";
const META: &[u8] = b":meta";
const EVENTS: &[u8] = b":events";
/// The parents of unfinished flows wait in this key.
const PARENTS: &[u8] = b":waiting-children";
/// Idle workers block on this key. One that wakes and finds no job blocks again.
const MARKER: &[u8] = b":marker";
/// These collections hold no jobs, and even an idle worker changes them.
const WITHOUT_JOBS: [&[u8]; 2] = [META, b":stalled"];
const ACTIVE: &[u8] = b":active";
const METRICS: &[u8] = b":metrics:";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pass {
    /// A worker that takes the id of a job must find the job's data.
    Data,
    Lists,
    /// A worker moves due jobs from these to a list, which the restore would then keep instead of the backup's.
    Sets,
}

impl Pass {
    pub const ALL: [Self; 3] = [Self::Data, Self::Lists, Self::Sets];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueueState {
    /// The cluster has no counter.
    Missing,
    /// The cluster has the queue, and no key has been found to differ.
    Equal,
    /// This restore, or the run that it resumes, has made sure that the cluster has the backup's counter.
    Claimed,
    /// Only the last two steps are left.
    Loaded,
    /// A merge of this point has put the queue back before.
    PutBack,
    LeftOut,
}

pub(crate) struct JobQueue {
    counter: ListedStream,
    /// The keys with ids, except those that the cluster has already.
    ids: Vec<ListedStream>,
    marker: Option<ListedStream>,
    pub state: QueueState,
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
    /// Adds a key that is not in the catalog, so that its type is unknown.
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

/// Whether a key has the name of a queue's counter. The catalog must have such keys even if they are not selected.
pub(super) fn may_be_counter(key: &StreamKey) -> bool {
    key.name().ends_with(COUNTER)
}

/// The BullMQ queues whose jobs or counters a restore selects.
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
                queues.by_name.insert(
                    queue.detached(),
                    JobQueue { counter, ids: Vec::new(), marker: None, state: QueueState::Missing },
                );
            }
        }
        let mut selected = HashSet::new();
        for listed in catalog() {
            let listed = listed?;
            let Some((queue, role)) = queues.role_of(&listed) else { continue };
            if matches!(role, Role::Counter | Role::Ids | Role::Data) && is_selected(&listed.key) {
                selected.insert(queue.detached());
            }
            let queue = queues.by_name.get_mut(&queue).expect("it was just found");
            match role {
                Role::Ids => queue.ids.push(ListedStream { key: listed.key.detached(), ..listed }),
                Role::Marker => queue.marker = Some(ListedStream { key: listed.key.detached(), ..listed }),
                Role::Counter | Role::Data | Role::Other => {}
            }
        }
        queues.by_name.retain(|queue, _| selected.contains(queue));
        Ok(queues)
    }

    pub fn counters(&self, state: QueueState) -> Vec<ListedStream> {
        self.by_name
            .values()
            .filter(|queue| queue.state == state)
            .map(|queue| queue.counter.clone())
            .collect()
    }

    /// Returns the keys with the ids of the queues in this state. The parents of flows come first, because a child must find its
    /// parent when it finishes.
    pub fn ids(&self, state: QueueState) -> Vec<ListedStream> {
        let queues = self.by_name.values().filter(|queue| queue.state == state);
        let mut ids: Vec<_> = queues.flat_map(|queue| &queue.ids).cloned().collect();
        ids.sort_by_key(|listed| !listed.key.name().ends_with(PARENTS));
        ids
    }

    /// How many jobs workers held in the queues that are restored.
    pub fn held(&self) -> u64 {
        let ids = [QueueState::Claimed, QueueState::Loaded].into_iter().flat_map(|state| self.ids(state));
        ids.filter(|ids| ids.key.name().ends_with(ACTIVE)).map(|ids| ids.outline.totals.entries).sum()
    }

    pub fn markers(&self, state: QueueState) -> Vec<ListedStream> {
        let queues = self.by_name.values().filter(|queue| queue.state == state);
        queues.filter_map(|queue| queue.marker.clone()).collect()
    }

    pub fn must_be_compared(&self, listed: &ListedStream) -> bool {
        matches!(self.role_of(listed), Some((queue, Role::Ids | Role::Data)) if self.by_name[&queue].state == QueueState::Equal)
    }

    /// Records a key that the cluster already has. A join of a key that the cluster has would put back the ids that workers take
    /// during the restore.
    pub fn add_equal(&mut self, listed: &ListedStream) {
        self.queue_mut(listed).ids.retain(|ids| ids.key != listed.key);
    }

    /// Sets the state of the key's queue.
    pub fn set_state(&mut self, listed: &ListedStream, state: QueueState) {
        self.queue_mut(listed).state = state;
    }

    fn queue_mut(&mut self, listed: &ListedStream) -> &mut JobQueue {
        let (queue, _) = self.role_of(listed).expect("the key belongs to a queue");
        self.by_name.get_mut(&queue).expect("it was just found")
    }

    /// Returns the pass that restores a key. `None` if no pass restores the key.
    pub fn pass_of(&self, listed: &ListedStream) -> Option<Pass> {
        if let Some((queue, role)) = self.role_of(listed) {
            let is_claimed = self.by_name[&queue].state == QueueState::Claimed;
            return (is_claimed && matches!(role, Role::Data | Role::Other)).then_some(Pass::Data);
        }
        Some(match listed.outline.value_type {
            None | Some(ValueType::String | ValueType::Hash) => Pass::Data,
            Some(ValueType::List) => Pass::Lists,
            Some(ValueType::Set | ValueType::SortedSet) => Pass::Sets,
        })
    }

    pub fn contains(&self, listed: &ListedStream) -> bool {
        self.role_of(listed).is_some()
    }

    /// Whether clients of a queue may create the key for new jobs too.
    pub fn is_shared(&self, listed: &ListedStream) -> bool {
        matches!(self.role_of(listed), Some((_, Role::Other)))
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
            Some(_) if last_part == MARKER => Role::Marker,
            Some(_) if WITHOUT_JOBS.contains(&last_part) || last_part.starts_with(METRICS) => Role::Other,
            Some(ValueType::List | ValueType::SortedSet) if !last_part[1..].contains(&b':') => Role::Ids,
            Some(_) => Role::Data,
        };
        Some((queue, role))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Counter,
    /// It has the ids of the jobs that are in one state.
    Ids,
    /// It belongs to one job.
    Data,
    Marker,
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
    use rivermark_stream::backup::Outline;
    use rivermark_types::DatabaseIndex;

    use super::*;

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
            value("bull:mail:7:logs", ValueType::List),
            value("bull:mail:wait", ValueType::List),
            value("bull:mail:waiting-children", ValueType::SortedSet),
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
        let mut queues = selecting(|_| true);
        queues.set_state(&value("bull:mail:id", ValueType::String), QueueState::Claimed);
        queues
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
    fn the_data_of_jobs_comes_before_their_ids() {
        for (name, value_type, pass) in [
            ("bull:mail:id", ValueType::String, None),
            ("orders:id", ValueType::String, Some(Pass::Data)),
            ("rq:job:7", ValueType::Hash, Some(Pass::Data)),
            ("bull:mail:7:dependencies", ValueType::Set, Some(Pass::Data)),
            ("bull:mail:7:logs", ValueType::List, Some(Pass::Data)),
            ("rq:queue:default", ValueType::List, Some(Pass::Lists)),
            ("rq:scheduled:default", ValueType::SortedSet, Some(Pass::Sets)),
            ("bull:mail:delayed", ValueType::SortedSet, None),
            ("bull:mail:marker", ValueType::SortedSet, None),
        ] {
            assert_eq!(queues().pass_of(&value(name, value_type)), pass, "{name}");
        }
    }

    #[test]
    fn a_key_that_differs_leaves_out_only_its_queue() {
        let mut queues = queues();
        queues.set_state(&value("bull:mail:7", ValueType::Hash), QueueState::LeftOut);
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
    fn only_keys_with_jobs_are_compared() {
        let mut queues = queues();
        queues.set_state(&value("bull:mail:id", ValueType::String), QueueState::Equal);
        for (name, value_type, is_compared) in [
            ("bull:mail:wait", ValueType::List, true),
            ("bull:mail:delayed", ValueType::SortedSet, true),
            ("bull:mail:7", ValueType::Hash, true),
            ("bull:mail:meta", ValueType::Hash, false),
            ("bull:mail:marker", ValueType::SortedSet, false),
            ("bull:mail:metrics:completed", ValueType::Hash, false),
            ("bull:mail:stalled-check", ValueType::String, false),
            ("celery", ValueType::List, false),
        ] {
            assert_eq!(queues.must_be_compared(&value(name, value_type)), is_compared, "{name}");
        }
    }

    #[test]
    fn parents_are_joined_first_and_equal_keys_not_at_all() {
        let mut queues = queues();
        let names = |queues: &JobQueues| {
            Vec::from_iter(queues.ids(QueueState::Claimed).iter().map(|ids| ids.key.name().clone()))
        };
        assert_eq!(names(&queues), ["bull:mail:waiting-children", "bull:mail:wait"]);
        queues.add_equal(&value("bull:mail:wait", ValueType::List));
        assert_eq!(names(&queues), ["bull:mail:waiting-children"]);
    }
}
