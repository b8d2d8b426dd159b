//! Whether the program's producers and consumers have recovered from the faults.

use std::collections::BTreeMap;
use std::time::Duration;

use rivermark_oracle::Operation;
use rivermark_oracle::operation::{GroupFrom, Wait};

use crate::clock::SECOND_NS;
use crate::recording::{Effect, Record, Recording};

const SETTLE_DEFAULT: Duration = Duration::from_secs(30);
const CLAIM_MARGIN: Duration = Duration::from_secs(15);
/// A stream with fewer writes may be meant for a single message, such as a response.
const PRODUCER_WRITES_MIN: usize = 3;

/// A stream, and a group or `None` for readers that tail it.
pub type Subscription<'a> = (&'a str, Option<&'a str>);

/// How long to wait for progress without `--settle`. A worker may claim only once in each idle time.
pub fn default_settle_time(recording: &Recording) -> Duration {
    let idle = Duration::from_millis(recording.claim_idle_ms.values().copied().max().unwrap_or_default());
    idle.saturating_mul(2).saturating_add(CLAIM_MARGIN).max(redelivery_time(recording)).max(SETTLE_DEFAULT)
}

/// By then a policy has delivered a job again. A new leader extends the leases.
pub fn redelivery_time(recording: &Recording) -> Duration {
    recording.policies.redelivery_time().saturating_add(CLAIM_MARGIN)
}

/// The streams whose last write failed during the faults, each with the time of that failure.
///
/// A producer that stops after a successful write cannot be told from one that has finished.
pub fn missing_producers(recording: &Recording, healed_ns: u64) -> Vec<(&str, u64)> {
    let missing =
        last_writes(recording).filter(|(_, last)| last.has_failed() && last.exchange.ended_ns < healed_ns);
    missing.map(|(stream, last)| (stream, last.exchange.ended_ns)).collect()
}

/// The streams whose producers wrote for the last time before `until_ns`, each with that time.
pub fn idle_producers(recording: &Recording, until_ns: u64) -> Vec<(&str, u64)> {
    let ends = last_writes(recording).map(|(stream, last)| (stream, last.exchange.ended_ns));
    ends.filter(|(_, ended_ns)| *ended_ns < until_ns).collect()
}

fn last_writes(recording: &Recording) -> impl Iterator<Item = (&str, &Record)> {
    let mut writes: BTreeMap<&str, (usize, &Record)> = BTreeMap::new();
    for record in recording.of_program().filter(|record| matches!(record.operation, Operation::Xadd { .. })) {
        let (count, last) = writes.entry(record.operation.key()).or_insert((0, record));
        *count += 1;
        if record.exchange.sent_ns >= last.exchange.sent_ns {
            *last = record;
        }
    }
    writes
        .into_iter()
        .filter(|(_, (count, _))| *count >= PRODUCER_WRITES_MIN)
        .map(|(stream, (_, last))| (stream, last))
}

/// The reads of one consumer.
struct Activity {
    first_ns: u64,
    last_ns: u64,
    /// When its last read ended.
    ended_ns: u64,
    longest_pause_ns: u64,
    /// When it last got a reply that was no error.
    served_ns: u64,
    has_failed: bool,
    is_deleted: bool,
}

impl Activity {
    fn new(record: &Record) -> Self {
        let at_ns = record.exchange.sent_ns;
        Self {
            first_ns: at_ns,
            last_ns: at_ns,
            ended_ns: at_ns,
            longest_pause_ns: 0,
            served_ns: at_ns,
            has_failed: false,
            is_deleted: false,
        }
    }

    fn add(&mut self, record: &Record) {
        let sent_ns = record.exchange.sent_ns;
        let ended_ns = record.exchange.ended_ns;
        self.first_ns = self.first_ns.min(sent_ns);
        // A reply that was waiting in a frozen node does not show that its client has come back.
        self.last_ns = self.last_ns.max(if record.reply().is_some() { sent_ns } else { ended_ns });
        self.longest_pause_ns = self.longest_pause_ns.max(sent_ns.saturating_sub(self.ended_ns));
        if record.received().is_some() {
            self.served_ns = self.served_ns.max(sent_ns);
        }
        self.ended_ns = ended_ns;
        self.has_failed = record.has_failed();
        self.is_deleted = false;
    }

    /// Whether it stopped for a reason of its own. A consumer that failed may have been deleted by its own cleanup.
    fn has_finished(&self, first_fault_ns: u64) -> bool {
        let overdue_ns = self.ended_ns + SECOND_NS.max(2 * self.longest_pause_ns);
        !self.has_failed && (self.is_deleted || overdue_ns < first_fault_ns)
    }
}

/// The consumers that asked for new entries until the first fault and not after the last, each with the time of its last command.
///
/// A consumer may come back under a new name, so a subscription is listed only if it has fewer consumers than before.
pub fn missing_consumers(
    recording: &Recording,
    first_fault_ns: u64,
    healed_ns: u64,
) -> BTreeMap<Subscription<'_>, Vec<(&str, u64)>> {
    let mut activity: BTreeMap<Subscription<'_>, BTreeMap<&str, Activity>> = BTreeMap::new();
    let mut destroyed: BTreeMap<Subscription<'_>, u64> = BTreeMap::new();
    for record in recording.of_program() {
        let subscription = (record.operation.key(), record.operation.group());
        let consumer = match &record.operation {
            Operation::Xreadgroup { consumer, from: GroupFrom::New, .. } => consumer.as_str(),
            Operation::Xread { wait: Wait::Block, .. } => "",
            Operation::XgroupDestroy { .. } => {
                destroyed.insert(subscription, record.exchange.ended_ns);
                continue;
            }
            Operation::XgroupDelconsumer { consumer, .. } => {
                let known = activity.get_mut(&subscription).and_then(|all| all.get_mut(consumer.as_str()));
                if let Some(known) = known {
                    known.is_deleted = true;
                }
                continue;
            }
            _ => continue,
        };
        let consumers = activity.entry(subscription).or_default();
        consumers.entry(consumer).or_insert_with(|| Activity::new(record)).add(record);
    }
    let missing = activity.into_iter().filter_map(|(subscription, consumers)| {
        let deletions = recording.notes(subscription.0).filter(|note| note.effect == Effect::Deletion);
        let gone_ns = deletions.map(|note| note.sent_ns).max().max(destroyed.get(&subscription).copied());
        let is_expected = |own: &Activity| {
            own.first_ns < first_fault_ns
                && !own.has_finished(first_fault_ns)
                && gone_ns < Some(own.served_ns)
        };
        let earlier = || consumers.iter().filter(|(_, own)| is_expected(own));
        let later = consumers.values().filter(|own| own.last_ns >= healed_ns).count();
        let silent = earlier().filter(|(_, own)| own.last_ns < healed_ns);
        (later < earlier().count())
            .then(|| (subscription, silent.map(|(name, own)| (*name, own.last_ns)).collect()))
    });
    missing.collect()
}
