//! Clients that contend for a lock, with the native commands and with the scripts of libraries.
//!
//! Some holders outstay their deadline, and then try to extend or release a lock that another one has.

use anyhow::{Result, bail};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rivermark_checkers::values::locks::Hold;
use rivermark_resp::Reply as Wire;
use rivermark_workload::commands::FIELD;
use rivermark_workload::replies::id;

use crate::workload::values::ValueClients;
use crate::workload::values::caller::{Caller, Failure};

const PAUSE_MS_MAX: u64 = 300;
/// Some locks outlast a change of leader, and others expire between two commands of their holder.
const TTLS_MS: [u64; 3] = [100, 400, 2_500];
const EXTENSIONS_MAX: u32 = 2;

/// The scripts of redis-py's `Lock`.
pub const RELEASE: &str = "c3f8721cbb97f72bc19e972846bd7aaf91901658";
const EXTEND: &str = "a4e8783852e6b949f9ef3a97212805108459a890";
const REACQUIRE: &str = "1cac51482acf5858da00f6d685d68f886cd6b6b2";
const RELEASE_TEXT: &str = "
        local token = redis.call('get', KEYS[1])
        if not token or token ~= ARGV[1] then
            return 0
        end
        redis.call('del', KEYS[1])
        return 1
    ";
/// The scripts of redlock 5.
const REDLOCK_ACQUIRE: &str = "96da70f7716f27d278a5218544df37fd8b0a5e4c";
const REDLOCK_EXTEND: &str = "aed6f382e410db8ba7926d4e5e9aab410bf2a78a";
const REDLOCK_RELEASE: &str = "e4612211c9f8f51c257e26e056b0a654b3187242";
/// For a lock that is a field of a hash.
const FIELD_EXTEND: &str = "
    if redis.call('hget', KEYS[1], 'holder') ~= ARGV[1] then return 0 end
    return redis.call('hpexpire', KEYS[1], ARGV[2], 'fields', 1, 'holder')[1]";
const FIELD_RELEASE: &str = "
    if redis.call('hget', KEYS[1], 'holder') ~= ARGV[1] then return 0 end
    return #redis.call('hgetdel', KEYS[1], 'fields', 1, 'holder')";

/// A command between two readings of its shard's clock.
struct Attempt {
    invoked_ns: u64,
    before_ms: Option<u64>,
    has_succeeded: Result<bool, Failure>,
    after_ms: Option<u64>,
}

struct Contender {
    caller: Caller,
    key: String,
    is_field: bool,
    /// A stream with the same hash tag, whose ids show the time.
    clock: String,
}

pub async fn run(clients: &ValueClients, client: usize, is_over: &dyn Fn() -> bool) -> Result<()> {
    let tag = &clients.tags[clients.tags.len() - 1];
    let key = format!("{tag}lock");
    let clock = format!("{tag}lock-clock");
    let mut contender = Contender {
        caller: clients.caller(Some(client as u64)),
        key,
        is_field: clients.is_lock_a_field,
        clock,
    };
    for number in (0u64..).take_while(|_| !is_over()) {
        let hold = contender.hold(&format!("{client}-{number}")).await?;
        clients.values.borrow_mut().holds.extend(hold);
        contender.caller.pause(PAUSE_MS_MAX).await;
    }
    Ok(())
}

impl Contender {
    /// `None` unless it is known to have got the lock.
    async fn hold(&mut self, token: &str) -> Result<Option<Hold>> {
        // The time to live stays the same, so that an extension of unknown outcome cannot bring the deadline forward.
        let ttl_ms = TTLS_MS[self.caller.random.random_range(0..TTLS_MS.len())];
        let key = &*self.key.clone();
        let ttl = &*ttl_ms.to_string();
        let deadline_ms = |attempt: &Attempt| attempt.before_ms.map_or(0, |before_ms| before_ms + ttl_ms);
        let acquisitions: [&[&str]; 2] =
            [&["SET", key, token, "NX", "PX", ttl], &["EVALSHA", REDLOCK_ACQUIRE, "1", key, token, ttl]];
        let extensions: [&[&str]; 5] = [
            &["SET", key, token, "IFEQ", token, "PX", ttl],
            &["EVALSHA", EXTEND, "1", key, token, ttl, "0"],
            &["EVALSHA", EXTEND, "1", key, token, ttl, "1"],
            &["EVALSHA", REACQUIRE, "1", key, token, ttl],
            &["EVALSHA", REDLOCK_EXTEND, "1", key, token, ttl],
        ];
        let releases: [&[&str]; 4] = [
            &["DELEX", key, "IFEQ", token],
            &["EVALSHA", RELEASE, "1", key, token],
            &["EVAL", RELEASE_TEXT, "1", key, token],
            &["EVALSHA", REDLOCK_RELEASE, "1", key, token],
        ];
        let of_field: [&[&str]; 3] = [
            &["HSETEX", key, "FNX", "PX", ttl, "FIELDS", "1", "holder", token],
            &["EVAL", FIELD_EXTEND, "1", key, token, ttl],
            &["EVAL", FIELD_RELEASE, "1", key, token],
        ];
        let [acquisitions, extensions, releases] = if self.is_field {
            of_field.each_ref().map(std::slice::from_ref)
        } else {
            [&acquisitions[..], &extensions, &releases]
        };
        let acquisition = self.attempt(acquisitions).await?;
        if acquisition.has_succeeded != Ok(true) {
            return Ok(None);
        }
        let mut hold = Hold {
            token: token.to_owned(),
            acquired_ns: self.caller.ended_ns,
            acquired_by_ms: acquisition.after_ms,
            deadline_ms: deadline_ms(&acquisition),
            confirmed_ns: acquisition.invoked_ns,
            ..Hold::default()
        };
        for extensions_left in (0..=self.caller.random.random_range(0..=EXTENSIONS_MAX)).rev() {
            self.caller.pause(PAUSE_MS_MAX).await;
            let is_release = extensions_left == 0;
            let attempt = self.attempt(if is_release { releases } else { extensions }).await?;
            match attempt.has_succeeded {
                Ok(true) => hold.confirmed_ns = attempt.invoked_ns,
                Ok(false) => hold.lost_by_ms = hold.lost_by_ms.or(attempt.after_ms),
                Err(_) => {}
            }
            if is_release && matches!(attempt.has_succeeded, Ok(true) | Err(Failure::Unknown)) {
                hold.released_ns = Some(attempt.invoked_ns);
            } else if attempt.has_succeeded == Ok(true) {
                hold.deadline_ms = hold.deadline_ms.max(deadline_ms(&attempt));
            }
        }
        Ok(Some(hold))
    }

    /// Sends one of the commands.
    async fn attempt(&mut self, choices: &[&[&str]]) -> Result<Attempt> {
        let words = choices.choose(&mut self.caller.random).copied().unwrap_or_default();
        let reading = ["XADD", &self.clock, "MAXLEN", "1", "*", FIELD, ""];

        let outcomes = self.caller.pipeline(&[&reading, words, &reading]).await;
        let time = |index: usize| Some(id(outcomes[index].as_ref().ok()?)?.ms);
        let has_succeeded = match &outcomes[1] {
            Ok(Wire::Simple(_) | Wire::Integer(1)) => Ok(true),
            Ok(Wire::NilBulk | Wire::Integer(0)) => Ok(false),
            Ok(other) => bail!("{words:?}: {other:?}"),
            Err(failure) => Err(*failure),
        };
        Ok(Attempt {
            invoked_ns: self.caller.invoked_ns,
            before_ms: time(0),
            has_succeeded,
            after_ms: time(2),
        })
    }
}
