//! The one table of what this node's clients did not get: refused connections and commands, disconnections, and long waits.
//!
//! Findings, hints, log lines and metrics all derive from it. So a symptom is reported even if nobody has foreseen its cause.

mod cause;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rivermark_cluster::Topology;
use rivermark_inspect::Text;
use rivermark_inspect::status::{Message, Name};
use rivermark_types::{ShardId, StreamKey};
use tokio::time::Instant;

pub use self::cause::{Cause, Severity};

/// Refusals degrade the cluster once they have gone on for this long. Those of a failover end sooner.
const FINDING_AFTER: Duration = Duration::from_secs(3);
/// A finding ends this long after its last refusal.
const FINDING_HOLDS: Duration = Duration::from_secs(5);
const HINT_HOLDS: Duration = Duration::from_secs(10 * 60);
/// For each cause. Further users are counted without a name, which bounds the memory and the series of the metric.
const USERS_MAX: usize = 32;
/// The names are only shown to an operator.
const KEY_BYTES_MAX: usize = 128;

/// What a refusal is about, for the causes that are counted apart by that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    None,
    Shard(ShardId),
    Command(&'static str),
}

/// One or more refusals or long waits.
#[derive(Debug)]
pub struct Refusal<'a> {
    pub cause: Cause,
    pub subject: Subject,
    /// Empty if it is not known.
    pub user: &'a [u8],
    /// Zero if it only says that what was counted before goes on.
    pub count: u64,
    /// How long the client has waited.
    pub waited: Duration,
}

impl<'a> Refusal<'a> {
    pub fn new(cause: Cause, user: &'a [u8]) -> Self {
        Self { cause, subject: Subject::None, user, count: 1, waited: Duration::ZERO }
    }
}

/// The refusals of one cause that have followed each other without a long pause.
#[derive(Clone, Debug)]
pub struct Episode {
    pub cause: Cause,
    pub subject: Subject,
    pub by_user: BTreeMap<Bytes, u64>,
    /// More about a recent one, for people. May be empty.
    pub detail: Message,
    since: Instant,
    last_at: Instant,
}

impl Episode {
    pub fn count(&self) -> u64 {
        self.by_user.values().sum()
    }

    pub fn duration(&self) -> Duration {
        self.last_at - self.since
    }

    pub fn is_finding(&self) -> bool {
        self.cause.severity() == Severity::Finding && self.duration() >= FINDING_AFTER
    }

    fn is_over(&self, now: Instant) -> bool {
        match (self.cause, self.cause.severity()) {
            // A program may send such a command only when it starts.
            (Cause::MissingCommand, _) => false,
            (_, Severity::Hint) => now >= self.last_at + HINT_HOLDS,
            (_, Severity::Finding) => now >= self.last_at + FINDING_HOLDS,
        }
    }
}

#[derive(Debug, Default)]
pub struct Refusals(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    /// Since the node started.
    totals: BTreeMap<Cause, BTreeMap<Bytes, u64>>,
    /// Since CONFIG RESETSTAT.
    counted: BTreeMap<Cause, u64>,
    episodes: BTreeMap<(Cause, Subject), Episode>,
}

fn add(by_user: &mut BTreeMap<Bytes, u64>, user: &[u8], count: u64) {
    if let Some(known) = by_user.get_mut(user) {
        *known += count;
    } else if count > 0 {
        let name = if by_user.len() < USERS_MAX { Bytes::copy_from_slice(user) } else { Bytes::new() };
        *by_user.entry(name).or_default() += count;
    }
}

impl Refusals {
    pub fn record(&self, refusal: &Refusal<'_>, detail: impl Into<Message>) {
        let Refusal { cause, subject, user, count, waited } = *refusal;
        let now = Instant::now();
        let since = now.checked_sub(waited).unwrap_or(now);
        let detail = detail.into();
        let mut table = self.0.lock();
        add(table.totals.entry(cause).or_default(), user, count);
        *table.counted.entry(cause).or_default() += count;
        let new = || Episode {
            cause,
            subject,
            by_user: BTreeMap::new(),
            detail: Message::default(),
            since,
            last_at: now,
        };
        let episode = table.episodes.entry((cause, subject)).or_insert_with(new);
        if episode.is_over(now) {
            *episode = new();
        }
        add(&mut episode.by_user, user, count);
        episode.since = episode.since.min(since);
        episode.last_at = now;
        if !detail.text().is_empty() {
            episode.detail = detail;
        }
    }

    /// Records clients of which only the number is known.
    pub fn count(&self, cause: Cause, count: u64) {
        if count > 0 {
            self.record(&Refusal { count, ..Refusal::new(cause, b"") }, "");
        }
    }

    /// Records a command that needs one shard, if its keys are on several.
    pub fn check_keys<'a>(
        &self,
        user: &[u8],
        command: &str,
        keys: impl IntoIterator<Item = &'a StreamKey>,
        topology: &Topology,
    ) {
        let mut keys = keys.into_iter();
        let Some(first) = keys.next() else { return };
        let shard = topology.shard_of(first.slot());
        if let Some(other) = keys.find(|key| topology.shard_of(key.slot()) != shard) {
            self.record_crossslot(user, command, Some([first, other]));
        }
    }

    /// `keys` is `None` for a script that needs all keys, as KEYS does.
    pub fn record_crossslot(&self, user: &[u8], command: &str, keys: Option<[&StreamKey; 2]>) {
        let quoted = |key: &StreamKey| {
            // A slice would keep the whole request alive.
            let Text(name) = Text::of(&key.name()[..key.name().len().min(KEY_BYTES_MAX)]);
            let shown = Text(name.clone());
            let name = Name::Key { database: key.database().get().into(), name };
            Message::from("\"").and(Message::naming(name, shown)).and("\"")
        };
        let keys = match keys {
            Some(keys) => Message::from("the keys ").and(Message::join(keys.map(quoted), " and ")),
            None => Message::from("keys of several shards"),
        };
        let detail = Message::from(format!("{} with ", command.to_uppercase())).and(keys);
        self.record(&Refusal::new(Cause::CrossSlot, user), detail);
    }

    /// Records a command that only Redis has.
    pub fn record_missing_command(&self, user: &[u8], name: &'static str, count: u64) {
        let subject = Subject::Command(name);
        self.record(&Refusal { subject, count, ..Refusal::new(Cause::MissingCommand, user) }, "");
    }

    /// Those that are not over.
    pub fn episodes(&self) -> Vec<Episode> {
        let now = Instant::now();
        let mut table = self.0.lock();
        table.episodes.retain(|_, episode| !episode.is_over(now));
        table.episodes.values().cloned().collect()
    }

    /// By cause and user, since the node started.
    pub fn totals(&self) -> BTreeMap<Cause, BTreeMap<Bytes, u64>> {
        self.0.lock().totals.clone()
    }

    /// Since CONFIG RESETSTAT.
    pub fn counted(&self, cause: Cause) -> u64 {
        self.0.lock().counted.get(&cause).copied().unwrap_or(0)
    }

    pub fn rejected_connections(&self) -> u64 {
        self.counted(Cause::MaxClients) + self.counted(Cause::ProtectedMode)
    }

    /// CONFIG RESETSTAT. It ends the hints, but no finding.
    pub fn reset(&self) {
        let mut table = self.0.lock();
        table.counted.clear();
        table.episodes.retain(|(cause, _), _| cause.severity() == Severity::Finding);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn has_finding(refusals: &Refusals) -> bool {
        refusals.episodes().iter().any(Episode::is_finding)
    }

    #[tokio::test(start_paused = true)]
    async fn refusals_are_a_finding_from_when_they_last_until_they_end() {
        let refusals = Refusals::default();
        let mut seen = String::new();
        for event in "x......x.x.x.....".chars() {
            if event == 'x' {
                refusals.count(Cause::MaxClients, 1000);
                refusals.count(Cause::Permission, 1000);
            }
            seen.push(if has_finding(&refusals) { 'F' } else { '.' });
            advance(Duration::from_secs(1)).await;
        }
        assert_eq!(seen, "...........FFFFF.");
        let left: Vec<_> =
            refusals.episodes().iter().map(|episode| (episode.cause, episode.count())).collect();
        assert_eq!(left, [(Cause::Permission, 4000)]);
        advance(HINT_HOLDS).await;
        assert!(refusals.episodes().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_wait_is_a_finding_at_once_and_a_reset_does_not_hide_it() {
        let refusals = Refusals::default();
        refusals.record(&Refusal { waited: FINDING_AFTER, ..Refusal::new(Cause::LongWait, b"a") }, "");
        refusals.record_missing_command(b"a", "geoadd", 1);
        refusals.reset();
        assert!(has_finding(&refusals));
        assert_eq!((refusals.episodes().len(), refusals.counted(Cause::LongWait)), (1, 0));
        assert_eq!(refusals.totals().len(), 2);
    }

    #[test]
    fn users_beyond_the_limit_are_counted_without_a_name() {
        let refusals = Refusals::default();
        for user in 0..USERS_MAX + 10 {
            refusals.record(&Refusal::new(Cause::Permission, user.to_string().as_bytes()), "");
        }
        let by_user = &refusals.totals()[&Cause::Permission];
        assert_eq!((by_user.len(), by_user[&b""[..]]), (USERS_MAX + 1, 10));
    }
}
