//! Reads the queues of a machine as they are now, and folds the keys of a library's queue into one.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rivermark_commands::outcome::KeyType;
use rivermark_commands::value::{End, ValueType};
use rivermark_stream::Machine;
use rivermark_stream::inspect::libraries::{Contents, Library, is_internal};
use rivermark_stream::inspect::{FollowedKey, KeyView};
use rivermark_types::limits::PLAUSIBLE_TIMES_MS;
use rivermark_types::{StreamKey, UnixMillis};

use super::declared::{LibraryQueue, revealed_queues};
use super::row::{JobCounts, JobKind, QueueKey};
use super::shared::SharedKeys;
use crate::keys::Type;
use crate::text::Text;

/// The ids of dead workers' jobs gather at the back of the list, so those at its front are enough.
const LOCKS_CHECKED_MAX: usize = 16;
/// How many units a second has in scores that are times.
const TIME_UNITS: [f64; 4] = [1.0, 1e3, 1e6, 1e9];
/// A score further ahead is more likely a priority.
const DUE_WITHIN_MS: u64 = 2 * 366 * 24 * 3_600_000;

/// How many clients are blocked in a pop on each key, and the type that they expect.
pub type BlockedPops = BTreeMap<StreamKey, (ValueType, u64)>;

/// What a shard has too much of to follow it all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    pub lacks_long_lists: bool,
    /// These may have problems that nothing reports.
    pub lacks_queues: bool,
}

pub struct Survey {
    pub(super) queues: Vec<QueueView>,
    pub(super) is_on_standby: bool,
    pub(super) now: u64,
    pub coverage: Coverage,
}

pub(super) struct QueueView {
    pub main: FollowedKey,
    pub library: Option<Library>,
    pub is_internal: bool,
    pub jobs: JobCounts,
    /// The waiting jobs that are still among the scheduled ones.
    pub due: u64,
    pub flow: Flow,
    pub blocked: u64,
    pub is_paused: bool,
    /// Whether a worker is known to be at work, or to wait for a rate limit.
    pub is_leased: bool,
    pub keys: Vec<QueueKey>,
    pub job_key_prefix: Option<Text>,
}

/// The counters of the keys in which a queue's jobs wait, together.
#[derive(Clone, Copy, Default)]
pub(super) struct Flow {
    /// When the first of them began.
    pub since_at: Option<u64>,
    pub added: u64,
    pub removed: u64,
    pub asked_at: Option<u64>,
    pub popped_at: Option<u64>,
    pub added_at: Option<u64>,
    /// No waiting job is older than this.
    pub filled_at: Option<u64>,
    pub has_grown: bool,
}

/// Reads the followed keys of a machine, the `remembered` ones, and those of the `registered` queues that its shard owns.
pub fn survey<'a>(
    machine: &'a Machine,
    remembered: impl Iterator<Item = (&'a StreamKey, ValueType)>,
    registered: &[LibraryQueue],
    blocked: &'a BlockedPops,
    now: UnixMillis,
) -> Survey {
    let asked = blocked.iter().map(|(key, (kind, _))| (key, *kind));
    let followed = machine.followed_keys(remembered.chain(asked), now);
    let (revealed, has_more) = revealed_queues(machine, &followed, now);
    let declared: BTreeMap<StreamKey, &LibraryQueue> =
        revealed.iter().chain(registered).map(|queue| (queue.main_key(), queue)).collect();
    let shared = SharedKeys::new(machine, now);
    let mut reader = Reader { machine, blocked, now, shared, parts: BTreeSet::new() };
    let mut queues: Vec<QueueView> =
        declared.iter().filter_map(|(key, queue)| reader.library_queue(key, queue)).collect();
    let others =
        followed.into_iter().filter(|it| it.kind != ValueType::List || !declared.contains_key(&it.key));
    queues.extend(others.filter_map(|key| reader.single_key(key)));
    Survey {
        queues,
        is_on_standby: machine.is_on_standby(),
        now: now.get(),
        coverage: Coverage { lacks_long_lists: machine.list_totals().has_more, lacks_queues: has_more },
    }
}

struct Reader<'a> {
    machine: &'a Machine,
    blocked: &'a BlockedPops,
    now: UnixMillis,
    shared: SharedKeys<'a>,
    /// The keys that the queues of libraries have included.
    parts: BTreeSet<StreamKey>,
}

impl Reader<'_> {
    /// `None` for an internal sorted set. Internal lists have rows, because earlier releases have listed them.
    fn single_key(&self, key: FollowedKey) -> Option<QueueView> {
        let is_internal = self.parts.contains(&key.key) || is_internal(key.key.name());
        if is_internal && key.kind == ValueType::SortedSet {
            return None;
        }
        let mut queue = QueueView { is_internal, ..QueueView::new(key.clone()) };
        queue.add_waiting(&key, End::Front, self.blocked_on(&key.key));
        if key.kind == ValueType::SortedSet
            && let Some(view) = self.machine.key_view(&key.key, self.now)
            && let Some(due) = count_due(view, self.now)
        {
            queue.jobs = JobCounts { waiting: due, delayed: Some(key.length - due), ..queue.jobs };
            queue.flow.filled_at = None;
        }
        Some(queue)
    }

    /// `None` if another shard has the queue.
    fn library_queue(&mut self, main_key: &StreamKey, declared: &LibraryQueue) -> Option<QueueView> {
        let library = declared.library;
        let main = self.machine.followed_key(main_key, ValueType::List, self.now)?;
        let job_key_prefix = library.job_key().map(|template| Text(declared.expand(template).into()));
        let mut queue = QueueView { library: Some(library), job_key_prefix, ..QueueView::new(main) };
        let mut unknown = Vec::new();
        for &(template, contents) in library.keys() {
            for key in declared.keys(template) {
                for kind in kinds_in(contents) {
                    queue.count(*kind, 0);
                }
                if !self.machine.owns(&key) || self.add_key(&mut queue, declared, &key, contents).is_none() {
                    unknown.extend(kinds_in(contents));
                }
                self.parts.insert(key);
            }
        }
        for kind in unknown {
            if let Some(count) = queue.jobs.optional(kind) {
                *count = None;
            }
        }
        if queue.due > 0 {
            queue.flow.filled_at = None;
        }
        Some(queue)
    }

    /// `None` if the jobs in the key cannot be counted.
    fn add_key(
        &mut self,
        queue: &mut QueueView,
        declared: &LibraryQueue,
        key: &StreamKey,
        contents: Contents,
    ) -> Option<()> {
        if let Contents::Waiting(kind, end) = contents {
            queue.add_waiting(&self.machine.followed_key(key, kind, self.now)?, end, self.blocked_on(key));
            return Some(());
        }
        queue.blocked = queue.blocked.max(self.blocked_on(key));
        let Some(view) = self.machine.key_view(key, self.now) else { return Some(()) };
        let seconds = self.now.get() as f64 / 1000.0;
        match contents {
            Contents::Waiting(..) | Contents::Internal => {}
            Contents::Delayed(units) => {
                queue.add_scheduled(view, view.length(), view.count_up_to(seconds * f64::from(units)));
            }
            Contents::Locked => {
                queue.add_jobs(view, JobKind::Active, view.length());
                queue.is_leased |= self.has_lock(declared, view);
            }
            Contents::Leased => {
                queue.add_jobs(view, JobKind::Active, view.length());
                queue.is_leased |= view.count_up_to(seconds) < view.length();
            }
            Contents::Workers => queue.is_leased |= self.has_busy_worker(declared, view),
            Contents::Failed => queue.add_jobs(view, JobKind::Failed, view.length()),
            Contents::PausedIfExists => queue.is_paused = true,
            Contents::PausedIfField => queue.is_paused |= view.contains(Bytes::from_static(b"paused")),
            Contents::PausedIfMember => queue.is_paused |= view.contains(declared.name.clone()),
            Contents::RateLimit => queue.is_leased = true,
            Contents::SharedReserved
            | Contents::SharedDelayed
            | Contents::SharedFailed
            | Contents::SharedProcesses => {
                let share = self.shared.share(view, contents, &declared.prefix, &declared.name)?;
                match contents {
                    Contents::SharedReserved => {
                        queue.add_jobs(view, JobKind::Active, share.all - share.not_due);
                        queue.add_jobs(view, JobKind::Delayed, share.not_due);
                    }
                    Contents::SharedDelayed => {
                        queue.add_scheduled(view, share.all, share.all - share.not_due)
                    }
                    Contents::SharedFailed => queue.add_jobs(view, JobKind::Failed, share.all),
                    _ => {
                        queue.add_jobs(view, JobKind::Active, share.all);
                        queue.is_leased |= share.all > 0;
                    }
                }
            }
        }
        Some(())
    }

    fn has_lock(&self, declared: &LibraryQueue, active: KeyView<'_>) -> bool {
        let start = declared.expand(declared.library.job_key().unwrap_or_default());
        let mut ids = active.members_from(0).take(LOCKS_CHECKED_MAX);
        ids.any(|id| self.machine.key_view(&declared.key(&[&start, &id.value, b":lock"]), self.now).is_some())
    }

    /// A worker may be busy with a job of another of its queues.
    fn has_busy_worker(&self, declared: &LibraryQueue, workers: KeyView<'_>) -> bool {
        workers.members_from(0).take(LOCKS_CHECKED_MAX).any(|worker| {
            let key = declared.key(&[&worker.value]);
            self.machine
                .key_view(&key, self.now)
                .is_some_and(|it| it.contains(Bytes::from_static(b"current_job")))
        })
    }

    fn blocked_on(&self, key: &StreamKey) -> u64 {
        self.blocked.get(key).map_or(0, |(_, count)| *count)
    }
}

fn kinds_in(contents: Contents) -> &'static [JobKind] {
    match contents {
        Contents::Locked | Contents::Leased | Contents::SharedProcesses => &[JobKind::Active],
        Contents::SharedReserved => &[JobKind::Active, JobKind::Delayed],
        Contents::Delayed(_) | Contents::SharedDelayed => &[JobKind::Delayed],
        Contents::Failed | Contents::SharedFailed => &[JobKind::Failed],
        _ => &[],
    }
}

/// How many members of a sorted set are due. `None` unless its lowest score looks like a time.
fn count_due(view: KeyView<'_>, now: UnixMillis) -> Option<u64> {
    let lowest = view.members_from(0).next()?.score?;
    let plausible = PLAUSIBLE_TIMES_MS.start..now.get() + DUE_WITHIN_MS;
    let units =
        TIME_UNITS.into_iter().find(|units| plausible.contains(&((lowest / units * 1000.0) as u64)))?;
    Some(view.count_up_to(now.get() as f64 / 1000.0 * units))
}

impl QueueView {
    fn new(main: FollowedKey) -> Self {
        Self {
            main,
            library: None,
            is_internal: false,
            jobs: JobCounts::default(),
            due: 0,
            flow: Flow::default(),
            blocked: 0,
            is_paused: false,
            is_leased: false,
            keys: Vec::new(),
            job_key_prefix: None,
        }
    }

    /// `usual_end` holds until a pop shows the end.
    fn add_waiting(&mut self, key: &FollowedKey, usual_end: End, blocked: u64) {
        let asked = key.flow.and_then(|flow| flow.asked);
        if key.length > 0 {
            let filled_at = key.flow.and_then(|flow| flow.filled_at).map(UnixMillis::get);
            // An unknown time is the earliest.
            self.flow.filled_at =
                if self.jobs.waiting == 0 { filled_at } else { self.flow.filled_at.min(filled_at) };
            self.jobs.waiting += key.length;
            self.keys.push(QueueKey {
                key: Text(key.key.name().clone()),
                kind: Type(KeyType::Value(key.kind)),
                holds: JobKind::Waiting,
                jobs: key.length,
                is_taken_from_back: asked.map_or(usual_end, |(_, end)| end) == End::Back,
            });
        }
        // A worker blocks on all priorities at once.
        self.blocked = self.blocked.max(blocked);
        let Some(flow) = key.flow else { return };
        let sum = &mut self.flow;
        sum.since_at = sum.since_at.into_iter().chain([flow.since.get()]).min();
        sum.added += flow.added;
        sum.removed += flow.removed;
        sum.asked_at = sum.asked_at.max(asked.map(|(at, _)| at.get()));
        sum.popped_at = sum.popped_at.max(flow.popped_at.map(UnixMillis::get));
        sum.added_at = sum.added_at.max(flow.added_at.map(UnixMillis::get));
        sum.has_grown |= flow.has_grown;
    }

    fn add_scheduled(&mut self, view: KeyView<'_>, all: u64, due: u64) {
        self.due += due;
        self.add_jobs(view, JobKind::Waiting, due);
        self.add_jobs(view, JobKind::Delayed, all - due);
    }

    fn add_jobs(&mut self, view: KeyView<'_>, holds: JobKind, jobs: u64) {
        self.count(holds, jobs);
        if jobs > 0 {
            let key = Text(view.key.name().clone());
            self.keys.push(QueueKey {
                key,
                kind: Type(view.key_type()),
                holds,
                jobs,
                is_taken_from_back: false,
            });
        }
    }

    fn count(&mut self, kind: JobKind, jobs: u64) {
        match self.jobs.optional(kind) {
            Some(count) => *count.get_or_insert(0) += jobs,
            None => self.jobs.waiting += jobs,
        }
    }
}
