//! What the exit codes of each subcommand mean, for the manual pages and `docs/reference/exit-codes.md`. A released code changes only where 0 was untrue.

pub(super) struct ExitCodes {
    /// Each stands for its own subcommands too.
    pub subcommands: &'static [&'static str],
    pub one: &'static str,
    /// Besides a wrong command line. Empty if there is no other cause.
    pub two: &'static str,
}

const fn codes(subcommands: &'static [&'static str], one: &'static str, two: &'static str) -> ExitCodes {
    ExitCodes { subcommands, one, two }
}

const UNKNOWN: &str =
    "The answer is unknown, for example because the node is unreachable or a shard has no leader";
const REFUSED: &str = "The command was refused, or the node is unreachable";

/// The first row that fits counts.
#[rustfmt::skip]
pub(super) const EXIT_CODES: &[ExitCodes] = &[
    codes(&["streams", "groups", "queues"], "A condition of `--fail-if` holds, or the stream or group does not exist", UNKNOWN),
    codes(&["top", "peek", "keys", "get", "channels"], "The stream, group or key does not exist", UNKNOWN),
    codes(&["add"], "", "An entry was refused or left out, or the node is unreachable"),
    codes(&["consume", "ack", "trim", "seek", "delete", "policy", "dead-letters"],
        "The stream, group, key or entry does not exist", REFUSED),
    codes(&["users", "usage", "limits", "clients"], "The user does not exist", REFUSED),
    codes(&["cluster status"], "The node is unreachable. With `--exit-code` instead: the cluster is degraded",
        "With `--exit-code`: the cluster is down, or the node is unreachable"),
    codes(&["cluster"], "The change was refused, its goal was cancelled or replaced, or the command timed out or failed", ""),
    codes(&["doctor"], "A check has found a problem, or the node is unreachable", ""),
    codes(&["health"], "The node is not ready, or is unreachable", ""),
    codes(&["backup"], "No backup was written, it has a gap, or an old one could not be deleted. With `--list` or `--verify`: a file is bad", ""),
    codes(&["restore"], "The restore failed, or has left a gap", ""),
    codes(&["import"], "The target has a gap, or would have one. With `--standby`: the target is already promoted, or lacks room for the first point",
        "The import did not finish. With `--standby`: the target was promoted meanwhile, the source has lost data, or a cluster's version is too old"),
    codes(&["promote"], "The cluster is promoted, but has a gap", "The promotion was refused or may be unfinished, or the node is unreachable"),
    codes(&["chaos"], "The run has findings", "The run could not reach a verdict"),
    codes(&["dev", "server", "bench", "context", "logins", "erase-deleted", "lost-writes", "fork", "secret", "completions", "man-pages"],
        "The command has failed", ""),
];

/// `subcommand` is as it is typed, such as `cluster drain`.
pub(super) fn of(subcommand: &str) -> Option<&'static ExitCodes> {
    let fits = |name: &&str| {
        subcommand.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    EXIT_CODES.iter().find(|codes| codes.subcommands.iter().any(fits))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Arguments;

    #[test]
    fn the_rows_name_exactly_the_subcommands() {
        let program = Arguments::program();
        for subcommand in program.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
            assert!(of(subcommand.get_name()).is_some(), "{} has no exit codes", subcommand.get_name());
        }
        for name in EXIT_CODES.iter().flat_map(|codes| codes.subcommands) {
            assert!(
                name.split(' ').try_fold(&program, |command, word| command.find_subcommand(word)).is_some(),
                "{name}"
            );
        }
    }
}
