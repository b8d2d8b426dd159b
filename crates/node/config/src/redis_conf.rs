//! What to do with each setting of a redis.conf. No advice shows a value, which may be a password.

use std::collections::BTreeSet;

use rivermark_cluster::Setting;
use rivermark_types::glob::glob_matches;

use crate::node_setting::NodeSetting;

/// Patterns of names, with their advice. The first match counts.
const ADVICE: [(&str, &str); 20] = [
    (
        "maxmemory",
        "leave it out. Here it limits all that is stored, also on disk, and `history-memory` limits the memory for entries",
    ),
    ("bind", "write `bind = \"ADDRESS\"`, with one address"),
    (
        "maxmemory-policy maxmemory-samples maxmemory-eviction-tenacity lfu-*",
        "leave it out. No key is ever evicted, as with `noeviction`",
    ),
    ("dir", "set `data-dir` to a new directory, and copy the data with `rivermark import`"),
    (
        "append* aof-* auto-aof-* no-appendfsync-on-rewrite",
        "leave it out. Every write is synced before its reply",
    ),
    (
        "save dbfilename rdb* stop-writes-on-bgsave-error",
        "leave it out. Snapshots are automatic, and `rivermark backup` makes copies",
    ),
    (
        "aclfile user acl-pubsub-default",
        "create users with `rivermark users set` or ACL SETUSER. The cluster stores them",
    ),
    ("rename-command", "forbid the command instead, as in `ACL SETUSER default -flushall`"),
    ("loglevel", "set `log-level`"),
    (
        "logfile syslog-*",
        "leave it out. A node logs to its standard streams, for systemd or Docker to collect",
    ),
    (
        "daemonize supervised pidfile",
        "leave it out. A node stays in the foreground, for systemd or Docker to supervise",
    ),
    (
        "masterauth masteruser primaryauth primaryuser",
        "set `cluster-secret-file`, with which nodes authenticate to each other",
    ),
    ("cluster-announce-* replica-announce-* slave-announce-*", "set `advertise-resp-address`"),
    ("tls-replication", "set `tls-cluster`"),
    (
        "replicaof slaveof sentinel replica-* slave-* repl-* min-replicas-* min-slaves-* cluster-enabled cluster-config-file cluster-node-timeout \
         cluster-port cluster-require-* cluster-replica-* cluster-slave-* cluster-migration-* cluster-allow-*",
        "leave it out. The nodes in `initial-nodes` replicate and fail over by themselves",
    ),
    ("databases", "leave it out. There are always 16"),
    (
        "notify-keyspace-events",
        "there are no keyspace notifications, so a program that needs them cannot use Rivermark",
    ),
    ("unixsocket*", "there are no Unix sockets, so let clients connect to `port`"),
    ("include loadmodule", "a node loads neither other files nor modules"),
    (
        "hz dynamic-hz tcp-backlog lazyfree-* *-max-listpack-* *-max-ziplist-* set-max-intset-entries list-compress-depth hll-* active* jemalloc-* \
         oom-score-* disable-thp always-show-logo *proc-title* locale-collate lua-* busy-reply-threshold io-threads-do-reads latency-tracking* \
         client-query-buffer-limit tls-protocols tls-cipher* tls-session-* tls-prefer-* tls-dh-*",
        NO_EQUIVALENT,
    ),
];
const NO_EQUIVALENT: &str = "leave it out. Rivermark has no such setting";

/// `None` unless the name is a setting of Redis that differs here, or a setting of the whole cluster.
pub fn advice(name: &str) -> Option<String> {
    let name = name.to_ascii_lowercase().replace('_', "-");
    if Setting::from_name(&name).is_ok() {
        return Some(format!(
            "it applies to the whole cluster, so send `CONFIG SET {name} VALUE` to a running node"
        ));
    }
    let is_match = |pattern: &str| glob_matches(pattern.as_bytes(), name.as_bytes());
    ADVICE
        .iter()
        .find(|(patterns, _)| patterns.split(' ').any(is_match))
        .map(|(_, advice)| (*advice).to_owned())
}

/// A line for each setting. `None` unless all lines have the form `name value`, and one of the names is known.
pub(crate) fn advice_for_file(text: &str) -> Option<String> {
    let mut seen = BTreeSet::new();
    let mut lines = String::new();
    let mut is_recognised = false;
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, value) = line.split_once(char::is_whitespace)?;
        if value.trim_start().starts_with('=')
            || !name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
        {
            return None;
        }
        let name = name.to_ascii_lowercase();
        let known = advice(&name)
            .or_else(|| NodeSetting::find(&name).map(|_| format!("write `{name} = \"VALUE\"`, once")));
        is_recognised |= known.is_some();
        if seen.insert(name.clone()) {
            lines += &format!("\n  line {number}, {name}: {}", known.as_deref().unwrap_or(NO_EQUIVALENT));
        }
    }
    is_recognised.then_some(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_setting_gets_its_advice_once_and_without_its_value() {
        let file = "# Redis\r\nrequirepass hunter2\r\n\r\nDIR\t/data\r\nsave 60 1\r\nsave 9 9\r\nmaxmemory-policy allkeys-lru\r\nstream-node-max-bytes 9\r\nnew 1";
        let advice = advice_for_file(file).expect("a file of Redis");
        let expected = [
            "line 2, requirepass: write",
            "`data-dir`",
            "Snapshots",
            "evicted",
            "CONFIG SET",
            "no such setting",
        ];
        assert_eq!(advice.lines().count(), 1 + expected.len(), "{advice}");
        assert!(
            advice.lines().skip(1).zip(expected).all(|(line, part)| line.contains(part))
                && !advice.contains("hunter2"),
            "{advice}"
        );
    }

    #[test]
    fn other_mistakes_are_not_blamed_on_redis() {
        assert_eq!(
            ["port = 1\nbind 0.0.0.0", "port: 1", "hello world"].map(advice_for_file),
            [None, None, None]
        );
        assert_eq!(["cluster-secrt", "maxmemory-client", "replicaton"].map(advice), [None, None, None]);
    }
}
