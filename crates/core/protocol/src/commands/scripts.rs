//! EVAL, EVALSHA and SCRIPT, for the lock scripts of known libraries. There is no Lua: a table maps the SHA-1 of each script to
//! what it does. The log has the typed command, so a new row needs no cluster version.

use bytes::Bytes;
use rivermark_commands::Command;
use rivermark_commands::command::{Extension, Lock, LockAction};
use rivermark_types::{DatabaseIndex, StreamKey, parse_integer};
use sha1::{Digest, Sha1};

use self::Action::{Acquire, Extend, Reacquire, Release, Renew};
use self::Convention::{AllKeys, AllKeysInDatabase, FirstKey};
use super::args::Arguments;
use super::block::FUTURE_MS_MAX;
use super::parsed::Parsed;
use super::spec::CommandSpec;
use crate::reply_error::ReplyError;
use crate::resp::{Frame, Request};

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

/// `EVAL script numkeys [key ...] [argument ...]`, and EVALSHA, which has the hash in place of the script.
pub(super) fn evaluate(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let (script, count) = (arguments.text()?, arguments.integer()?);
    let count = usize::try_from(count).map_err(|_| ReplyError::KeyCountNegative)?;
    if count > arguments.left() {
        return Err(ReplyError::KeyCountTooLarge);
    }
    let (_, action, convention) = look_up(arguments.command(), script)?;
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
    let (ms, sends_set) = (arguments.integer()?, matches!(action, Acquire | Renew));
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

/// The commands that the script of an EVAL or EVALSHA would send in Redis, each with one key. A user needs permission for them.
pub fn commands_of_script(
    spec: &CommandSpec,
    request: &Request,
    database: DatabaseIndex,
) -> Vec<(&'static str, StreamKey)> {
    if !matches!(spec.name, "eval" | "evalsha") {
        return Vec::new();
    }
    let Ok(Parsed::Command(Command::Lock(lock))) = spec.parse(request, database) else { return Vec::new() };
    let names: &[&str] = match look_up(spec.name, request.get(1).unwrap_or_default()).map(|row| row.1) {
        Ok(Acquire) => &["exists", "set"],
        Ok(Release) => &["get", "del"],
        Ok(Renew) => &["get", "set"],
        Ok(Reacquire { .. }) => &["get", "pexpire"],
        Ok(Extend { .. }) => &["get", "pttl", "pexpire"],
        Err(_) => &[],
    };
    names.iter().flat_map(|name| lock.keys.iter().map(|key| (*name, key.clone()))).collect()
}

/// `SCRIPT LOAD script`
pub(super) fn load(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let (hash, ..) = look_up(arguments.command(), arguments.text()?)?;
    Ok(Parsed::Reply(Frame::literal(hash)))
}

/// `SCRIPT EXISTS sha1 [sha1 ...]`
pub(super) fn exists(mut arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    let found = arguments.rest()?.into_iter().map(|hash| Frame::Integer(find(&hash).is_some().into()));
    Ok(Parsed::Reply(Frame::Array(found.collect())))
}

/// `SCRIPT FLUSH [ASYNC | SYNC]`
pub(super) fn flush(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    super::keys::flush_mode(arguments)
        .map(|()| Parsed::Reply(Frame::OK))
        .map_err(|_| ReplyError::ScriptFlushMode)
}

pub(super) fn help(arguments: Arguments<'_>) -> Result<Parsed, ReplyError> {
    super::help::reply(
        &arguments,
        &[
            "EXISTS <sha1> [<sha1> ...]",
            "    Return whether each hash is that of a known lock script.",
            "FLUSH [ASYNC|SYNC]",
            "    Do nothing: the known scripts stay.",
            "LOAD <script>",
            "    Return the hash of a known lock script, and refuse any other.",
        ],
    )
}

/// `script` is a hash for EVALSHA, and a text for other commands.
fn look_up(command: &str, script: &[u8]) -> Result<(&'static str, Action, Convention), ReplyError> {
    if command == "evalsha" {
        return find(script).ok_or(ReplyError::NoScript);
    }
    let hash: String = Sha1::digest(script).iter().map(|byte| format!("{byte:02x}")).collect();
    find(hash.as_bytes()).ok_or_else(|| ReplyError::UnknownScript(Bytes::from(hash)))
}

fn find(hash: &[u8]) -> Option<(&'static str, Action, Convention)> {
    KNOWN.iter().copied().find(|(known, ..)| known.as_bytes().eq_ignore_ascii_case(hash))
}
