//! CONFIG GET, SET and REWRITE. There are three kinds of parameters: cluster settings, which are replicated; node
//! settings; and Redis parameters that clients query although their values are fixed here.

use std::collections::BTreeMap;

use bytes::Bytes;
use rivermark_cluster::{Command as ClusterCommand, DEFAULT_USER, Setting, Topology};
use rivermark_commands::Command;
use rivermark_config::{Config, NodeSetting, RedisMode, plain, rewrite};
use rivermark_protocol::commands::parsed::UserChange;
use rivermark_protocol::{Frame, ReplyError};
use rivermark_raft::offload;
use rivermark_router::ApplyReport;
use rivermark_types::ShardId;
use rivermark_types::glob::glob_matches;
use rivermark_types::limits::{DATABASES, REQUEST_BYTES_MAX};
use rivermark_types::size::{self, Units};

use crate::cluster::reply::{internal, partly_applied};
use crate::cluster::settings::shard_settings;
use crate::execute::acl;
use crate::execute::info::PERCENTILES;
use crate::node::Node;
use crate::process::open_files;

pub fn get(config: &Config, topology: &Topology, patterns: &[Bytes]) -> Frame {
    let lower: Vec<Vec<u8>> = patterns.iter().map(|pattern| pattern.to_ascii_lowercase()).collect();
    let is_requested = |name: &str| lower.iter().any(|pattern| glob_matches(pattern, name.as_bytes()));
    let mut all: BTreeMap<&'static str, String> = fixed_parameters(config).into();
    all.extend(config.parameters());
    all.extend(topology.settings().rendered());
    let matching = all.into_iter().filter(|(name, _)| is_requested(name));
    Frame::Map(matching.map(|(name, value)| (Frame::literal(name), Frame::text(value))).collect())
}

/// Redis parameters that clients query and that cannot be changed.
fn fixed_parameters(config: &Config) -> [(&'static str, String); 16] {
    [
        ("acl-pubsub-default", "resetchannels".to_owned()),
        ("aclfile", String::new()),
        ("appendfsync", "always".to_owned()),
        ("appendonly", "yes".to_owned()),
        ("client-query-buffer-limit", REQUEST_BYTES_MAX.to_string()),
        ("cluster-enabled", if config.redis_mode == RedisMode::Cluster { "yes" } else { "no" }.to_owned()),
        ("databases", DATABASES.to_string()),
        ("dir", config.data_dir.display().to_string()),
        ("latency-tracking", "yes".to_owned()),
        ("latency-tracking-info-percentiles", PERCENTILES.map(|percent| percent.to_string()).join(" ")),
        ("lazyfree-lazy-user-del", "no".to_owned()),
        ("maxmemory-policy", "noeviction".to_owned()),
        ("notify-keyspace-events", String::new()),
        ("replica-read-only", "yes".to_owned()),
        ("save", String::new()),
        ("slave-read-only", "yes".to_owned()),
    ]
}

enum Parameter {
    Cluster(Setting),
    Node(&'static NodeSetting),
    Fixed(String),
}

impl Parameter {
    fn find(config: &Config, name: &str) -> Option<Self> {
        if let Ok(setting) = Setting::from_name(name) {
            return Some(Self::Cluster(setting));
        }
        if let Some(setting) = NodeSetting::find(name).filter(|setting| setting.is_in_config_command()) {
            return Some(Self::Node(setting));
        }
        fixed_parameters(config)
            .into_iter()
            .find(|(known, _)| *known == name)
            .map(|(_, value)| Self::Fixed(value))
    }
}

struct Changes {
    cluster_settings: BTreeMap<Setting, u64>,
    node_settings: Vec<&'static NodeSetting>,
    /// A copy of the node's configuration with the new values.
    config: Config,
}

/// Checks all parameters of a CONFIG SET.
///
/// # Errors
/// A parameter does not exist or cannot be changed, or a value is invalid.
fn plan(config: &Config, pairs: &[(Bytes, Bytes)]) -> Result<Changes, ReplyError> {
    let mut changes =
        Changes { cluster_settings: BTreeMap::new(), node_settings: Vec::new(), config: config.clone() };
    for (name, value) in pairs {
        let refused = |reason: String| ReplyError::ConfigRefused(name.clone(), Bytes::from(reason));
        // A lossy conversion would alter a password, and its owner could not log in.
        let text = std::str::from_utf8(value).map_err(|_| refused("argument must be UTF-8".to_owned()))?;
        let lower = String::from_utf8_lossy(name).to_ascii_lowercase();
        match Parameter::find(config, &lower).ok_or_else(|| ReplyError::ConfigUnknown(name.clone()))? {
            Parameter::Cluster(setting) => {
                let value = setting.parse(plain(text)).map_err(|error| refused(error.to_string()))?;
                changes.cluster_settings.insert(setting, value);
            }
            Parameter::Node(setting) if setting.is_live => {
                setting.read_live(&mut changes.config, text).map_err(|refusal| refused(refusal.reply))?;
                changes.config.check_history_memory().map_err(refused)?;
                changes.node_settings.push(setting);
            }
            // Some frameworks set what they need whenever they connect, even if it is set already.
            Parameter::Node(setting) if is_current_value(config, setting, text) => {}
            Parameter::Fixed(known) if is_equivalent(&known, plain(text)) => {}
            Parameter::Fixed(_) if lower == "notify-keyspace-events" => {
                return Err(refused("there are no keyspace notifications in Rivermark".to_owned()));
            }
            Parameter::Node(_) | Parameter::Fixed(_) => {
                return Err(refused("can't set immutable config".to_owned()));
            }
        }
    }
    Ok(changes)
}

fn is_current_value(config: &Config, setting: &NodeSetting, text: &str) -> bool {
    // The live settings may change during the comparison, but those of a clone cannot.
    let now = config.clone();
    let mut requested = now.clone();
    setting.read(&mut requested, text).is_ok() && requested == now
}

fn is_equivalent(known: &str, text: &str) -> bool {
    known.eq_ignore_ascii_case(text)
        || size::parse(known, Units::Redis).is_ok_and(|bytes| size::parse(text, Units::Redis) == Ok(bytes))
}

/// CONFIG SET. All parameters are checked before any is set.
///
/// # Errors
/// A parameter does not exist or cannot be changed, a value is invalid, or a shard cannot be reached. In the
/// last case some shards may have the new settings, and the others get them once they are back.
pub async fn set(node: &Node, pairs: &[(Bytes, Bytes)]) -> Result<Frame, ReplyError> {
    let config = &*node.config;
    let changes = plan(config, pairs)?;
    let is_set = |name| changes.node_settings.iter().any(|setting| setting.name == name);
    if is_set("maxclients") {
        open_files::check(changes.config.maxclients.get() as u64)
            .map_err(|error| ReplyError::ConfigRefused("maxclients".into(), error.to_string().into()))?;
    }
    let is_replicated = !changes.cluster_settings.is_empty();
    if is_replicated {
        replicate(node, changes.cluster_settings).await?;
    }
    if is_set("requirepass") {
        let password = changes.config.requirepass.get();
        let change = default_password(password.reveal().unwrap_or_default());
        let changed = acl::change_user(node, &change).await;
        changed.map_err(|error| if is_replicated { as_partly_applied(error) } else { error })?;
    }
    for setting in changes.node_settings {
        setting.adopt(config, &changes.config);
        if setting.name.starts_with("script-") || matches!(setting.name, "maxmemory" | "maxdisk") {
            node.scripts.note_changed_limit();
        }
    }
    Ok(Frame::OK)
}

/// As in Redis, `requirepass` sets the password of the user `default`, and an empty one removes it. The user belongs to
/// the cluster, so the password applies on all nodes.
fn default_password(value: &str) -> UserChange {
    let rule = if value.is_empty() { "nopass".to_owned() } else { format!(">{value}") };
    let rules = vec![Bytes::from_static(b"resetpass"), Bytes::from(rule)];
    UserChange { name: Bytes::from_static(DEFAULT_USER), rules }
}

/// Changes the cluster's settings, then sends every shard those that affect how it applies commands.
async fn replicate(node: &Node, settings: BTreeMap<Setting, u64>) -> Result<(), ReplyError> {
    let Node { cluster, shards, .. } = node;
    let concerns_shards = settings.keys().any(|setting| {
        !matches!(setting, Setting::PipelineOrder | Setting::RebuildAfterSeconds | Setting::ScriptCacheSize)
    });
    cluster.change(ClusterCommand::SetSettings(settings)).await?.map_err(internal)?;
    if concerns_shards {
        shards
            .propose(Command::Configure(shard_settings(&cluster.topology())))
            .await
            .map_err(as_partly_applied)?;
    }
    Ok(())
}

/// The cluster's settings have been changed, so an error must not say that nothing was applied.
pub(super) fn as_partly_applied(error: ReplyError) -> ReplyError {
    match error {
        ReplyError::PartlyApplied(_) => error,
        _ => partly_applied(&ApplyReport { applied: vec![ShardId::METADATA], ..ApplyReport::default() }),
    }
}

/// CONFIG REWRITE: writes this node's current live settings to the file that it was started with. Cluster settings are
/// replicated and need no file.
///
/// # Errors
/// There is no file, or it cannot be written. In that case it is unchanged.
pub async fn rewrite(config: &Config) -> Result<Frame, ReplyError> {
    let Some(file) = config.file.clone() else { return Err(ReplyError::NoConfigFile) };
    let config = config.clone();
    let written = offload(move || rewrite::rewrite(&file, &config));
    let written = written.await.map_err(internal)?;
    written.map_err(|error| ReplyError::ConfigFileNotWritten(error.to_string().into()))?;
    Ok(Frame::OK)
}

#[cfg(test)]
mod tests {
    use rivermark_config::{SETTINGS, Secret};
    use rivermark_protocol::Request;
    use rivermark_protocol::commands::table;

    use super::*;

    /// The error of a CONFIG SET, or `OK` if there is none.
    fn reply(config: &Config, line: &[(&'static str, &'static str)]) -> String {
        let pairs: Vec<_> = line.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        plan(config, &pairs).map_or_else(|error| error.to_string(), |_| "OK".to_owned())
    }

    #[test]
    fn immutable_parameters_accept_their_current_value() {
        let config = Config::default();
        for (name, same, other) in [
            ("save", "", "3600 1"),
            ("appendonly", "yes", "no"),
            ("appendfsync", "always", "everysec"),
            ("maxmemory-policy", "noeviction", "allkeys-lru"),
            ("databases", "16", "17"),
            ("client-query-buffer-limit", "128mb", "1gb"),
            ("retry-ms-max", "10000", "10001"),
            ("port", "\"6379\"", "x"),
            ("bind", "127.0.0.1", "0.0.0.0"),
            ("TLS-AUTH-CLIENTS", "Yes", "no"),
            ("dir", "rivermark-data", "/"),
            ("initial-nodes", "[]", "[{}]"),
        ] {
            assert_eq!(reply(&config, &[(name, same)]), "OK", "{name} {same}");
            let refused = reply(&config, &[(name, other)]);
            assert!(refused.ends_with("can't set immutable config"), "{name} {other}: {refused}");
        }
    }

    #[test]
    fn keyspace_notifications_are_refused_with_the_reason() {
        let refused = reply(&Config::default(), &[("notify-keyspace-events", "Ex")]);
        assert!(refused.ends_with("there are no keyspace notifications in Rivermark"), "{refused}");
    }

    #[test]
    fn immutable_secrets_are_unknown_options() {
        let config = Config { cluster_secret: Secret::new("hunter2"), ..Config::default() };
        assert!(reply(&config, &[("cluster-secret", "hunter2")]).contains("Unknown option"));
    }

    #[test]
    fn the_slow_log_and_monitor_leave_out_every_secret() {
        let spec = table::find_full(b"config|set").expect("a command");
        for setting in SETTINGS {
            let request = Request::from_arguments(["CONFIG", "SET", setting.name, "hunter2"]);
            assert_eq!(spec.is_secret(&request, 3), setting.is_secret, "{}", setting.name);
        }
    }

    #[test]
    fn lower_and_upper_bounds_are_enforced() {
        for (name, value, is_allowed) in [
            ("slowlog-max-len", "0", true),
            ("slowlog-max-len", "100000", true),
            ("slowlog-max-len", "100001", false),
            ("slowlog-max-len", "-1", false),
            ("slowlog-log-slower-than", "-1", true),
            ("slowlog-log-slower-than", "x", false),
            ("acllog-max-len", "0", true),
            ("acllog-max-len", "65536", true),
            ("acllog-max-len", "65537", false),
            ("latency-monitor-threshold", "4294967295", true),
            ("latency-monitor-threshold", "4294967296", false),
            ("maxclients", "0", false),
            ("maxclients", "1048576", true),
            ("maxclients", "1048577", false),
            ("timeout", "2147483647", true),
            ("timeout", "2147483648", false),
            ("proto-max-bulk-len", "1023", false),
            ("proto-max-bulk-len", "64mb", true),
            ("proto-max-bulk-len", "65mb", false),
            ("maxmemory", "100mb", true),
            ("maxmemory", "-1", false),
            ("client-output-buffer-limit", "normal 0 0 0", true),
            ("client-output-buffer-limit", "normal 0 0", false),
            ("stream-idmp-duration", "86400", true),
            ("stream-idmp-duration", "86401", false),
        ] {
            let reply = reply(&Config::default(), &[(name, value)]);
            assert_eq!(reply == "OK", is_allowed, "{name} {value}: {reply}");
        }
    }

    #[test]
    fn errors_use_redis_wording() {
        for (name, value, reason) in [
            ("timeout", "x", "argument couldn't be parsed into an integer"),
            ("timeout", "2147483648", "argument must be between 0 and 2147483647 inclusive"),
            ("maxclients", "0", "argument must be between 1 and 1048576 inclusive"),
            ("protected-mode", "x", "argument must be 'yes' or 'no'"),
            ("maxmemory", "x", "argument must be a memory value"),
            ("cluster-redirects", "x", "argument must be 'yes' or 'no'"),
        ] {
            let reply = reply(&Config::default(), &[("acllog-max-len", "1"), (name, value)]);
            assert!(reply.ends_with(&format!("'{name}') - {reason}")), "{reply}");
        }
    }

    #[test]
    fn omitted_client_classes_keep_their_limit() {
        let set = |config: &Config, text: &'static str| {
            plan(config, &[("client-output-buffer-limit".into(), text.into())]).expect("valid").config
        };
        let config = set(&set(&Config::default(), "pubsub 1 2 3"), "normal 4 5 6");
        let limits = config.client_output_buffer_limit.get().to_string();
        assert_eq!(limits, "normal 4 5 6 slave 0 0 0 pubsub 1 2 3");
    }
}
