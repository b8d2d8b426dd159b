//! Known differences between Rivermark, which follows Redis 8.10, and the newest redis-server that it is
//! compared with. docs/reference/commands.md lists the same ones for users. Each has a reason, and the list should
//! stay short.

use rivermark_tests::Reply;

/// Why these two replies may differ, or `None` if they may not.
pub fn reason(command: &[Vec<u8>], redis: &Reply, ours: &Reply) -> Option<&'static str> {
    if is_refused(ours) && needs_one_shard(&command[0]) {
        return Some("a mistyped command on several values has keys without the hash tag");
    }
    if !command[0].eq_ignore_ascii_case(b"EXEC") {
        return reason_for_reply(redis, ours);
    }
    if is_refused(ours) {
        return Some(
            "with WATCH, or within a RENAME, COPY or XREADGROUP, a transaction needs a single shard",
        );
    }
    let (Reply::Array(redis), Reply::Array(ours)) = (redis, ours) else { return None };
    if redis.len() != ours.len() {
        return None;
    }
    let differing = redis.iter().zip(ours).filter(|(redis, ours)| redis != ours);
    let reasons: Option<Vec<_>> = differing.map(|(redis, ours)| reason_for_reply(redis, ours)).collect();
    reasons?.first().copied()
}

fn needs_one_shard(name: &[u8]) -> bool {
    ["MSETNX", "MSETEX", "BITOP", "PFMERGE", "PFCOUNT", "STORE", "MOVE", "MPOP", "ZUNION", "ZINTER"]
        .iter()
        .any(|end| name.ends_with(end.as_bytes()))
        && name != b"RESTORE"
}

/// Redis repeats a blocked XREAD after any XADD, and so notices sooner that one of its other keys now holds a value.
pub fn may_wake_only_theirs(command: &[Vec<u8>], redis: &Reply) -> bool {
    command[0] == b"XREAD" && matches!(redis, Reply::Error(text) if text.starts_with("WRONGTYPE"))
}

/// Whether the cluster was too slow: on a busy machine, leaders are elected now and then.
pub fn is_too_busy(ours: &Reply) -> bool {
    matches!(ours, Reply::Error(text) if ["TIMEOUT", "CLUSTERDOWN", "TRYAGAIN"].iter().any(|code| text.starts_with(code)))
}

/// Whether the command may wake a blocked XREADGROUP that stays blocked in Redis.
pub fn wakes_only_ours(command: &[Vec<u8>]) -> bool {
    matches!(command, [name, subcommand, ..] if name == b"XGROUP" && subcommand == b"SETID")
}

/// Whether a blocked read over several shards returned only some of the streams. It may see one shard's part of a transaction first.
pub fn is_woken_by_one_shard(command: &[Vec<u8>], redis: &Reply, ours: &Reply) -> bool {
    let redis = streams(redis);
    let ours = streams(ours);
    let shares_slot = command.iter().any(|word| word.starts_with(b"{t}"));
    !shares_slot && (1..redis.len()).contains(&ours.len()) && ours.iter().all(|stream| redis.contains(stream))
}

/// Whether a blocked XREADGROUP returned only the first entries of a stream. While others of the same node wait, each
/// reader takes one, but in Redis the first reader takes all that a transaction added.
pub fn is_share(redis: &Reply, ours: &Reply) -> bool {
    let redis = streams(redis);
    let ours = streams(ours);
    redis.iter().zip(&ours).any(|((name, all), (same_name, share))| {
        let all = all.items();
        let share = share.items();
        name == same_name && !share.is_empty() && share.len() < all.len() && all.starts_with(share)
    })
}

fn streams(read: &Reply) -> Vec<(&Reply, &Reply)> {
    match read {
        Reply::Map(pairs) => pairs.iter().map(|(name, entries)| (name, entries)).collect(),
        other => other
            .items()
            .iter()
            .filter_map(|stream| Some((stream.items().first()?, stream.items().get(1)?)))
            .collect(),
    }
}

/// Whether Rivermark refused keys of several shards. The servers' states differ from then on.
pub fn is_refused(ours: &Reply) -> bool {
    matches!(ours, Reply::Error(text) if text.starts_with("CROSSSLOT"))
}

fn reason_for_reply(redis: &Reply, ours: &Reply) -> Option<&'static str> {
    let Reply::Error(ours) = ours else { return None };
    match redis {
        Reply::Integer(0) if ours.starts_with("ERR Invalid stream ID") => Some(ARGUMENTS_FIRST),
        Reply::Integer(0) if ours.starts_with("ERR Invalid condition") => Some(ARGUMENTS_FIRST),
        Reply::Array(_) if ours == "ERR invalid cursor" => Some("a cursor is a decimal number"),
        // HSCAN, SSCAN and LINDEX without their key.
        Reply::Array(page) if page.len() == 2 && page[1] == Reply::Array(Vec::new()) => {
            ours.starts_with("ERR ").then_some(ARGUMENTS_FIRST)
        }
        _ if redis.is_null() && ours.starts_with("ERR value is not an integer") => Some(ARGUMENTS_FIRST),
        Reply::Error(redis) if redis == "ERR unknown subcommand 'COUNT'. Try XINFO HELP." => {
            Some("XINFO COUNT is Rivermark's own, and a mistyped XINFO can name it")
        }
        Reply::Error(redis) if redis.starts_with("NOGROUP") && ours.starts_with("WRONGTYPE") => {
            Some("the types of all keys are checked before any group")
        }
        // XDELEX and XACKDEL without their key or group.
        Reply::Array(items) if items.iter().all(|item| *item == Reply::Integer(-1)) => {
            ours.starts_with("ERR Invalid stream ID").then_some(ARGUMENTS_FIRST)
        }
        Reply::Error(redis) => {
            let is_missing = redis == "ERR no such key"
                || redis.starts_with("NOGROUP")
                || redis.starts_with("WRONGTYPE")
                || redis.starts_with("ERR The XGROUP");
            (is_missing && ours.starts_with("ERR ")).then_some(ARGUMENTS_FIRST)
        }
        _ => None,
    }
}

const ARGUMENTS_FIRST: &str =
    "arguments are checked before a command is proposed, so before its key is looked at";
