//! The names under which job libraries keep a queue. They serve only to show queues: no command acts on them.

use rivermark_commands::value::{End, ValueType};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Library {
    Celery,
    Rq,
    BullMq,
    Bull,
    Sidekiq,
    /// Its names are like Sidekiq's, for which it would otherwise be taken.
    Resque,
    Laravel,
}

/// What a key of a queue holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contents {
    /// Jobs that workers take from this end.
    Waiting(ValueType, End),
    /// A sorted set of jobs by their due times, with so many units in a second.
    Delayed(u32),
    /// A list of the ids of active jobs. A worker that lives renews the key `lock` of its job.
    Locked,
    /// A sorted set of active jobs by the second in which their leases end.
    Leased,
    /// A set of the keys of RQ's workers. Such a hash expires soon after its worker has died.
    Workers,
    /// A sorted set.
    Failed,
    /// A hash of the messages of all queues that Celery's workers have reserved.
    SharedReserved,
    /// A sorted set of the jobs of all queues by the second in which they are due.
    SharedDelayed,
    SharedFailed,
    /// A set of Sidekiq's processes. While one lives, its hash `work` has its jobs.
    SharedProcesses,
    /// A list or a sorted set that holds no jobs of its own, such as one that wakes workers.
    Internal,
    /// The queue is paused if the key exists.
    PausedIfExists,
    /// The queue is paused if this hash has the field `paused`.
    PausedIfField,
    /// The queue is paused if its name is in this set.
    PausedIfMember,
    /// While the key exists, workers wait for a rate limit.
    RateLimit,
}

const LEFT: Contents = Contents::Waiting(ValueType::List, End::Front);
const RIGHT: Contents = Contents::Waiting(ValueType::List, End::Back);
/// The lowest 12 bits of a score order the jobs of one millisecond.
const BULL_DELAYED: Contents = Contents::Delayed(1000 << 12);

impl Library {
    pub fn name(self) -> &'static str {
        match self {
            Self::Celery => "Celery",
            Self::Rq => "RQ",
            Self::BullMq => "BullMQ",
            Self::Bull => "Bull",
            Self::Sidekiq => "Sidekiq",
            Self::Resque => "Resque",
            Self::Laravel => "Laravel",
        }
    }

    /// The keys of a queue, which follow the library's prefix. `*` is the queue's name, and `#` is Celery's separator with each
    /// priority. The first key stands for the queue.
    pub fn keys(self) -> &'static [(&'static str, Contents)] {
        match self {
            Self::Celery => &[("*", RIGHT), ("*#", RIGHT), ("unacked", Contents::SharedReserved)],
            Self::Rq => &[
                ("queue:*", LEFT),
                ("queue:*:intermediate", Contents::Internal),
                ("wip:*", Contents::Leased),
                ("workers:*", Contents::Workers),
                ("scheduled:*", Contents::Delayed(1)),
                ("failed:*", Contents::Failed),
                ("suspended", Contents::PausedIfExists),
            ],
            Self::BullMq => &[
                ("*:wait", RIGHT),
                ("*:paused", RIGHT),
                ("*:prioritized", Contents::Waiting(ValueType::SortedSet, End::Front)),
                ("*:active", Contents::Locked),
                ("*:delayed", BULL_DELAYED),
                ("*:failed", Contents::Failed),
                ("*:marker", Contents::Internal),
                ("*:meta", Contents::PausedIfField),
                ("*:limiter", Contents::RateLimit),
            ],
            Self::Bull => &[
                ("*:wait", RIGHT),
                ("*:paused", RIGHT),
                ("*:active", Contents::Locked),
                ("*:delayed", BULL_DELAYED),
                ("*:failed", Contents::Failed),
                ("*:meta-paused", Contents::PausedIfExists),
                ("*:limiter", Contents::RateLimit),
            ],
            Self::Sidekiq => &[
                ("queue:*", RIGHT),
                ("processes", Contents::SharedProcesses),
                ("schedule", Contents::SharedDelayed),
                ("retry", Contents::SharedDelayed),
                ("dead", Contents::SharedFailed),
                ("paused", Contents::PausedIfMember),
            ],
            Self::Resque => &[("queue:*", LEFT)],
            Self::Laravel => &[
                ("*", LEFT),
                ("*:notify", Contents::Internal),
                ("*:reserved", Contents::Leased),
                ("*:delayed", Contents::Delayed(1)),
            ],
        }
    }

    /// Whether its keys show that a worker with a job is alive.
    pub fn has_leases(self) -> bool {
        !matches!(self, Self::Celery | Self::Resque)
    }

    /// If its queues hold ids, the key of a job is this, followed by the id.
    pub fn job_key(self) -> Option<&'static str> {
        match self {
            Self::Rq => Some("job:"),
            Self::BullMq | Self::Bull => Some("*:"),
            Self::Celery | Self::Sidekiq | Self::Resque | Self::Laravel => None,
        }
    }
}

/// The names of Celery's exchanges and lists for events, remote control and its replies contain one of these.
const CELERY_INTERNALS: [&[u8]; 2] = [b".pidbox", b"celeryev"];
/// Between the parts of a binding, and before a priority. Many programs configure a colon instead.
pub const CELERY_SEPARATOR: &[u8] = b"\x06\x16";
pub const RESQUE_PREFIX: &[u8] = b"resque:";
pub const BULL_PREFIX: &[u8] = b"bull:";
/// The endings of keys that confirm a queue of BullMQ or Bull.
pub const BULL_PROOFS: [&[u8]; 2] = [b":meta", b":id"];
/// The endings of keys that only BullMQ has.
pub const BULLMQ_KEYS: [&[u8]; 2] = [b":meta", b":prioritized"];

/// How a key reveals a library's queues, even if no worker has ever asked for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Declaration {
    /// A set of Celery's routes to its queues.
    Bindings,
    /// A set of RQ's keys, or of the names of Sidekiq's queues.
    Registry,
    /// One of the keys of a queue.
    Laravel,
    /// The same. Other programs use such names too, so it needs one of [`BULL_PROOFS`] or the default prefix.
    Bull,
}

const BINDINGS: &[u8] = b"_kombu.binding.";
const REGISTRY: &[u8] = b"queues";
const LARAVEL_QUEUES: &[u8] = b"queues:";
const LARAVEL_LISTS: [&[u8]; 1] = [b":notify"];
const LARAVEL_SORTED_SETS: [&[u8]; 2] = [b":delayed", b":reserved"];
const BULL_LISTS: [&[u8]; 2] = [b":wait", b":paused"];
const BULL_SORTED_SETS: [&[u8]; 3] = [b":prioritized", b":delayed", b":failed"];

impl Declaration {
    /// Also returns the start of the key's name: the library's prefix for a set, and otherwise the queue's name.
    pub fn of(kind: ValueType, name: &[u8]) -> Option<(Self, &[u8])> {
        let (laravel, bull): (&[&[u8]], &[&[u8]]) = match kind {
            ValueType::List => (&LARAVEL_LISTS, &BULL_LISTS),
            ValueType::SortedSet => (&LARAVEL_SORTED_SETS, &BULL_SORTED_SETS),
            ValueType::Set => return Self::of_set(name),
            ValueType::String | ValueType::Hash => return None,
        };
        let without = |endings: &[&[u8]]| endings.iter().find_map(|ending| name.strip_suffix(*ending));
        match without(laravel).filter(|queue| find(queue, LARAVEL_QUEUES).is_some()) {
            Some(queue) => Some((Self::Laravel, queue)),
            None => without(bull).map(|queue| (Self::Bull, queue)),
        }
    }

    fn of_set(name: &[u8]) -> Option<(Self, &[u8])> {
        if let Some(at) = find(name, BINDINGS) {
            return (!is_internal(&name[at..])).then_some((Self::Bindings, &name[..at]));
        }
        let prefix = name.strip_suffix(REGISTRY)?;
        (prefix.is_empty() || prefix.ends_with(b":")).then_some((Self::Registry, prefix))
    }
}

/// Whether the name alone shows that a key belongs to a library, and holds no jobs.
pub fn is_internal(name: &[u8]) -> bool {
    CELERY_INTERNALS.iter().any(|part| find(name, part).is_some())
        || (name.starts_with(BULL_PREFIX) && (name.ends_with(b":logs") || name.ends_with(b":marker")))
}

fn find(name: &[u8], part: &[u8]) -> Option<usize> {
    name.windows(part.len()).position(|window| window[0] == part[0] && window == part)
}
