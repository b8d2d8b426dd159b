//! Decides from its source whether a script keeps to its declared keys. In doubt, it does not.

use rivermark_protocol::commands::{KeySpec, table};

pub fn uses_only_declared_keys(source: &[u8]) -> bool {
    let code: String =
        String::from_utf8_lossy(source).to_lowercase().replace("pcall", "call").split_whitespace().collect();
    !code.contains("redis[") && code.split(".call").skip(1).all(|rest| is_declared(rest, &code) == Some(true))
}

/// `call` is the code from a call's opening parenthesis on.
fn is_declared(call: &str, code: &str) -> Option<bool> {
    let (arguments, _) = call.strip_prefix('(')?.split_once(')')?;
    let mut arguments = arguments.split(',');
    let name = arguments.next()?.strip_prefix(['"', '\''])?.strip_suffix(['"', '\''])?;
    let spec = table::all().find(|spec| spec.name == name && spec.subcommands.is_empty())?;
    let is_key = |argument: &str| after_key(argument) == Some("") || is_alias(argument, code);
    Some(match spec.keys {
        _ if !spec.is_write() => true,
        KeySpec::None => false,
        KeySpec::Range { first: 1, last: 1 } => is_key(arguments.next()?),
        _ => arguments.all(is_key),
    })
}

/// What follows a leading `KEYS[…]`.
fn after_key(code: &str) -> Option<&str> {
    Some(code.strip_prefix("keys[")?.split_once(']')?.1)
}

/// Whether a variable is assigned only once, and then a declared key.
fn is_alias(name: &str, code: &str) -> bool {
    let Some((_, value)) = code.split_once(&format!("local{name}=")) else { return false };
    code.matches(&format!("{name}=")).count() == 1
        && after_key(value).is_some_and(|rest| !rest.starts_with(['.', ':']))
}

#[cfg(test)]
mod tests {
    use super::uses_only_declared_keys;

    #[test]
    fn a_key_that_is_computed_counts_as_undeclared() {
        for (source, expected) in [
            ("if redis.call('GET', ARGV[2]) then return redis.call(\"DEL\", KEYS[1]) end", true),
            ("local key = KEYS[1] redis.pcall('incrby', key, tonumber(ARGV[1]))", true),
            ("local key = KEYS[1] .. ':n' redis.call('incr', key)", false),
            ("redis.call('del', KEYS[1], ARGV[1])", false),
            ("redis.call('set', KEYS[1] .. ARGV[1], 1)", false),
            ("local run = redis.call run('incr', KEYS[1])", false),
            ("redis.call(ARGV[1], KEYS[1])", false),
            ("redis.call('flushall')", false),
        ] {
            assert_eq!(uses_only_declared_keys(source.as_bytes()), expected, "{source}");
        }
    }
}
