//! The lock scripts that release 0.4.0 knows by their hashes. Programs may rely on them without SCRIPT LOAD, at `maxmemory`, during
//! an upgrade and in a transaction over several shards, where no Lua runs. So they stay commands. The list is closed.

use bytes::Bytes;
use rivermark_commands::Command;
use rivermark_commands::command::{Extension, Lock, LockAction};
use rivermark_types::{DatabaseIndex, StreamKey, parse_integer};
use sha1::{Digest, Sha1};

use self::Action::{Acquire, Extend, Reacquire, Release, Renew};
use self::Convention::{AllKeys, AllKeysInDatabase, FirstKey};
use crate::commands::args::Arguments;
use crate::commands::block::FUTURE_MS_MAX;
use crate::commands::parsed::Parsed;
use crate::commands::spec::CommandSpec;
use crate::reply_error::ReplyError;
use crate::resp::Request;

/// The arguments are the token, then the milliseconds if it takes any.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Acquire,
    Release,
    /// Sets the keys again.
    Renew,
    /// Replaces the time to live.
    Reacquire {
        ignores_past: bool,
    },
    /// Adds to the time to live if the last argument is 0, and replaces it otherwise.
    Extend {
        ignores_past: bool,
    },
}

/// Which keys a script works on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Convention {
    FirstKey,
    AllKeys,
    /// The first argument is the number of a database.
    AllKeysInDatabase,
}

const KNOWN: &[(&str, Action, Convention)] = &[
    // `Lock` of redis-py 3.5 to 8.2, and of valkey-py 6.
    ("c3f8721cbb97f72bc19e972846bd7aaf91901658", Release, FirstKey),
    ("a4e8783852e6b949f9ef3a97212805108459a890", Extend { ignores_past: false }, FirstKey),
    ("1cac51482acf5858da00f6d685d68f886cd6b6b2", Reacquire { ignores_past: false }, FirstKey),
    ("f335028e570b0f7f958d558097d9857b8dd9b09b", Extend { ignores_past: true }, FirstKey),
    ("86adac77e1e4eac7090cbbe12386ad98a2b4124c", Reacquire { ignores_past: true }, FirstKey),
    // RAGFlow.
    ("c98a7bca6df7c41f7a7d64dc0d10affd6ad9876a", Release, FirstKey),
    // redlock 4 for Node.js.
    ("e5a322e2634ef59a516e8ea150cb085afafee684", Acquire, AllKeys),
    ("ce46f80993d5dac20dd066eb301a4e37994bdbed", Renew, AllKeys),
    ("0f0f23b9048b36752b5be114f357ba083449f908", Release, AllKeys),
    // redlock 5, and @sesamecare-oss/redlock before it had the option `db`.
    ("96da70f7716f27d278a5218544df37fd8b0a5e4c", Acquire, AllKeys),
    ("aed6f382e410db8ba7926d4e5e9aab410bf2a78a", Renew, AllKeys),
    ("e4612211c9f8f51c257e26e056b0a654b3187242", Release, AllKeys),
    // @sesamecare-oss/redlock.
    ("1b77b94aa78451d55dfa97e18819bfbfc596cb5b", Acquire, AllKeysInDatabase),
    ("820e9778d2b6733e9ed771e4be90ae73a95a6f3b", Renew, AllKeysInDatabase),
    ("df51f6837dcfe303d334e6abea9aeae192bab216", Release, AllKeysInDatabase),
];

/// Takes so many keys, and then the arguments of a script that [`is_released_lock`].
pub(super) fn parse(hash: &[u8], count: usize, mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let (_, action, convention) = find(hash).ok_or(ReplyError::NoScript)?;
    let mut names = (0..count).map(|_| arguments.bytes()).collect::<Result<Vec<_>, _>>()?;
    names.truncate(if convention == FirstKey { 1 } else { count });
    // The script ignores a SELECT that fails.
    let selected =
        (convention == AllKeysInDatabase).then(|| arguments.take()).flatten().and_then(parse_integer);
    let database = selected.and_then(|number| DatabaseIndex::new(number.try_into().ok()?));
    let key = |name| StreamKey::new(database.unwrap_or(arguments.database()), name);
    let keys: Vec<_> = names.into_iter().map(key).collect();
    if keys.is_empty() || arguments.left() < if action == Release { 1 } else { 2 } {
        return Err(ReplyError::LockArgumentsMissing);
    }
    let lock = Lock { keys, token: arguments.bytes()?, action: lock_action(action, &mut arguments)? };
    Ok(Parsed::Command(Command::Lock(Box::new(lock))))
}

fn lock_action(action: Action, arguments: &mut Arguments<'_>) -> Result<LockAction, ReplyError> {
    if action == Release {
        return Ok(LockAction::Release);
    }
    let ms = arguments.integer()?;
    let sends_set = matches!(action, Acquire | Renew);
    if ms > FUTURE_MS_MAX || sends_set && ms <= 0 {
        return Err(ReplyError::InvalidExpireTime(if sends_set { "set" } else { "pexpire" }.into()));
    }
    let plain = Extension { ms, adds: false, needs_deadline: false, ignores_past: false };
    Ok(match action {
        Acquire => LockAction::Acquire(ms),
        Reacquire { ignores_past } => LockAction::Extend(Extension { ignores_past, ..plain }),
        Extend { ignores_past } => {
            let adds = arguments.take() == Some(b"0");
            LockAction::Extend(Extension { ms, adds, needs_deadline: true, ignores_past })
        }
        Renew | Release => LockAction::Extend(plain),
    })
}

/// The commands that the lock script of an EVAL or EVALSHA would send in Redis, each with one key. A user needs permission for them.
pub fn commands_of_script(
    spec: &CommandSpec,
    request: &Request,
    database: DatabaseIndex,
) -> Vec<(&'static str, StreamKey)> {
    if !matches!(spec.name, "eval" | "evalsha") {
        return Vec::new();
    }
    let Ok(Parsed::Command(Command::Lock(lock))) = spec.parse(request, database) else { return Vec::new() };
    let script = request.bytes(1).unwrap_or_default();
    let hash = if spec.name == "eval" { sha1_hex(&script) } else { script };
    let names: &[&str] = match find(&hash).map(|row| row.1) {
        Some(Acquire) => &["exists", "set"],
        Some(Release) => &["get", "del"],
        Some(Renew) => &["get", "set"],
        Some(Reacquire { .. }) => &["get", "pexpire"],
        Some(Extend { .. }) => &["get", "pttl", "pexpire"],
        None => &[],
    };
    names.iter().flat_map(|name| lock.keys.iter().map(|key| (*name, key.clone()))).collect()
}

pub fn is_released_lock(hash: &[u8]) -> bool {
    find(hash).is_some()
}

pub fn sha1_hex(text: &[u8]) -> Bytes {
    let digits = Sha1::digest(text).into_iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| b"0123456789abcdef"[usize::from(digit)]).collect()
}

fn find(hash: &[u8]) -> Option<(&'static str, Action, Convention)> {
    KNOWN.iter().copied().find(|(known, ..)| known.as_bytes().eq_ignore_ascii_case(hash))
}
