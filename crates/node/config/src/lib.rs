//! A node's startup configuration, and the settings that CONFIG SET may change later.
//!
//! Start at `settings.rs`: it has a row for each setting, and everything else is derived from the rows. The sources are the
//! defaults, the TOML file, `RIVERMARK_…` variables and flags; later ones win. Unknown keys in the file are
//! refused. Otherwise a misspelt key would silently leave its setting at the default.

mod addresses;
#[cfg(test)]
mod documents;
mod error;
mod external;
mod goal_file;
mod initial_nodes;
mod kinds;
mod live;
pub mod local;
pub mod logs;
mod node_setting;
mod output_limits;
mod password;
pub mod redis_conf;
mod redis_version;
pub mod rewrite;
mod router_id;
pub mod secret;
mod settings;
mod sources;
mod thresholds;
mod tls;
mod values;

use std::path::Path;

use rivermark_types::limits::ZONE_BYTES_MAX;

use self::sources::RawSettings;

pub use self::addresses::InitialNode;
pub use self::error::ConfigError;
pub use self::external::AddressView;
pub use self::goal_file::GoalFile;
pub use self::kinds::{ClientListScope, ConsoleMode, DebugAccess, List, LogFormat, RedisMode, Role, Secret};
pub use self::live::Live;
pub use self::node_setting::{NodeSetting, plain};
pub use self::output_limits::OutputLimit;
pub use self::settings::{Config, SETTINGS};
pub use self::sources::Location;
pub use self::tls::AuthClients;

/// With less memory for entries, a node would write many tiny files, and read the same blocks again and again.
pub const HISTORY_MEMORY_MIN: u64 = 16 << 20;

/// A key to change, and the reason.
type Conflict = (&'static str, String);

impl Config {
    /// Reads all sources and checks the result. `flags` holds only the flags that were given.
    ///
    /// # Errors
    /// [`ConfigError`] names the key, and where it was given.
    pub fn load(file: Option<&Path>, flags: &[(&'static str, String)]) -> Result<Self, ConfigError> {
        let mut given = RawSettings::default();
        if let Some(path) = file {
            given.read_file(path)?;
        }
        given.read_variables(std::env::vars_os())?;
        given.read_flags(flags);
        let (mut config, places) = given.into_config()?;
        config.derive_router_id().and_then(|()| config.check()).map_err(|(key, reason)| {
            let place = places.get(key).cloned();
            ConfigError::Invalid { place, key, reason }
        })?;
        config.file = file.map(Path::to_owned);
        Ok(config)
    }

    /// Returns the `RIVERMARK_…` variables that name no setting.
    pub fn unknown_variables() -> Vec<String> {
        sources::unknown_variables(std::env::vars_os())
    }

    /// # Errors
    /// `history-memory` is so low that only a test can want it, and DEBUG is off.
    pub fn check_history_memory(&self) -> Result<(), String> {
        let bytes = self.history_memory.get();
        if (1..HISTORY_MEMORY_MIN).contains(&bytes) && self.enable_debug_command == DebugAccess::No {
            return Err(format!(
                "{bytes} bytes are too few: use at least {}mb, or 0 for a quarter of the memory",
                HISTORY_MEMORY_MIN >> 20
            ));
        }
        Ok(())
    }

    /// `move-mib-per-second` in bytes; zero is no limit.
    pub fn move_bytes_per_second(&self) -> u64 {
        self.move_mib_per_second.get().saturating_mul(1 << 20)
    }

    /// Finds values that contradict each other, although each is valid by itself.
    fn check(&self) -> Result<(), Conflict> {
        let fail = |key, reason: String| Err((key, reason));
        let heartbeat = self.heartbeat_ms;
        if self.election_min_ms.saturating_mul(2) <= heartbeat.saturating_mul(5) {
            let bound = heartbeat.saturating_mul(5) / 2;
            let reason =
                format!("must be greater than {bound}, which is 2.5 times heartbeat-ms ({heartbeat})");
            return fail("election-min-ms", reason);
        }
        if self.election_max_ms <= self.election_min_ms {
            return fail("election-max-ms", "must be greater than election-min-ms".to_owned());
        }
        if let Err(reason) = logs::filter(&self.log_level) {
            return fail("log-level", reason);
        }
        self.check_history_memory().map_err(|reason| ("history-memory", reason))?;
        if self.zone.len() > ZONE_BYTES_MAX || self.zone.chars().any(char::is_control) {
            return fail(
                "zone",
                format!("use a name of at most {ZONE_BYTES_MAX} bytes, without control characters"),
            );
        }
        self.check_tls()?;
        self.check_secret()?;
        self.check_password()?;
        self.check_addresses()?;
        self.check_external()?;
        self.check_initial_nodes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(toml: &str) -> Result<Config, ConfigError> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), toml).expect("written");
        Config::load(Some(file.path()), &[])
    }

    #[test]
    fn the_sample_lists_every_key_with_its_default() {
        let sample = documents::sample();
        let keys: Vec<String> = match sample.parse::<toml_edit::DocumentMut>() {
            Ok(document) => document.iter().map(|(key, _)| key.to_owned()).collect(),
            Err(error) => panic!("{error}"),
        };
        let expected: Vec<&str> = SETTINGS.iter().map(|setting| setting.name).collect();
        assert_eq!(keys, expected);
        let loaded = Config { file: None, ..load(&sample).expect("the sample is valid") };
        assert_eq!(loaded, Config::default());
    }

    /// The sample's lines that are commented-out settings.
    fn commented_settings(sample: &str) -> Vec<usize> {
        let is_setting = |line: &str| {
            let text = line.trim_start().strip_prefix('#').map(str::trim_start).unwrap_or_default();
            text.starts_with(['{', '[', ']'])
                || text.split_once(" = ").is_some_and(|(key, _)| !key.contains(char::is_whitespace))
        };
        sample.lines().enumerate().filter(|(_, line)| is_setting(line)).map(|(number, _)| number).collect()
    }

    #[test]
    fn commented_out_sample_settings_work_when_uncommented() {
        let sample = documents::sample();
        let settings = commented_settings(&sample);
        assert_eq!(settings.len(), 3, "a line for each of three nodes");
        let alone = settings.iter().map(std::slice::from_ref);
        for switched_on in alone.chain([settings.as_slice()]) {
            let switch = |(number, line): (usize, &str)| {
                if switched_on.contains(&number) { line.replacen('#', "", 1) } else { line.to_owned() }
            };
            let lines: Vec<String> = sample.lines().enumerate().map(switch).collect();
            // As an editor on Windows saves it.
            let file = tempfile::NamedTempFile::new().expect("a file");
            std::fs::write(file.path(), format!("\u{feff}{}\r\n", lines.join("\r\n"))).expect("written");
            // The sample asks for three replicas, which need three nodes.
            let replication = switched_on.len();
            let flags = [("replication", replication.to_string())];
            let config = Config::load(Some(file.path()), &flags).expect("the sample is valid");
            let ids: Vec<u64> = config.initial_nodes.iter().map(|node| node.id).collect();
            assert_eq!(ids.len(), replication);
            let rest = Config { initial_nodes: Vec::new(), replication: 3, file: None, ..config };
            assert_eq!(rest, Config::default(), "initial nodes {ids:?}");
        }
    }

    /// The error for an invalid file, with its path replaced by FILE.
    fn refusal(toml: &str) -> String {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), toml).expect("written");
        let error = Config::load(Some(file.path()), &[]).expect_err(toml).to_string();
        error.replace(&file.path().display().to_string(), "FILE")
    }

    #[test]
    fn errors_name_the_line_cause_and_fix_but_no_secret() {
        for (toml, error) in [
            (
                "port = 1\nsnapshot-log-mb = 3",
                "FILE:2: unknown setting `snapshot-log-mb`; did you mean `snapshot-log-mib`?",
            ),
            ("node_id = 3", "FILE:1: unknown setting `node_id`; did you mean `node-id`?"),
            ("# a node\nport = \"many\"", "FILE:2: port: `many` is invalid: use an integer from 0 to 65535"),
            ("node-id = 0", "FILE:1: node-id: must be at least 1"),
            ("port = 1\nport = 2", "FILE:2: duplicate key `port`"),
            ("[server]\nport = 1", "FILE:1: unexpected section [server]: put all keys at the top level"),
            ("replication = 0", "FILE:1: replication: must be at least 1"),
            ("history-memory = 64", "FILE:1: history-memory: 64 bytes are too few: use at least 16mb, or 0"),
            (
                "heartbeat-ms = 1000",
                "election-min-ms: must be greater than 2500, which is 2.5 times heartbeat-ms",
            ),
            (
                "log-level = \"loud\"",
                "FILE:1: log-level: `loud` is not a log level: use off, error, warn, info, debug or trace",
            ),
            ("requirepass = [\"hunter2\"]", "FILE:1: requirepass: invalid type: sequence, expected a string"),
            (
                "[[initial-nodes]]\nid = 1\nport = 7000",
                "FILE:1: initial-nodes: unknown field `port`, expected one of `id`, `rpc-address`",
            ),
        ] {
            let message = refusal(toml);
            assert!(message.starts_with(error), "{message}");
        }
        let message = refusal("port = 1\nrequirepass = hunter2");
        assert!(
            message.starts_with("FILE:2: ")
                && message.contains("strings in quotes")
                && !message.contains("hunter2"),
            "{message}"
        );
        assert!(refusal("port 6379\n").starts_with("FILE is a configuration file of Redis"));
    }

    /// The values that a setting gets if a text is given in each of the possible places.
    fn values_from_each_source(name: &str, text: &str) -> Vec<String> {
        let setting = NodeSetting::find(name).expect(name);
        let shown = |config: Config| config.parameters().find(|(known, _)| *known == name).expect(name).1;
        let file = |value: &str| {
            let file = tempfile::NamedTempFile::new().expect("a file");
            // As an editor on Windows saves it.
            let toml = format!("\u{feff}# a node\r\n{name} = {value} # so\r\n");
            std::fs::write(file.path(), toml).expect("written");
            let mut given = RawSettings::default();
            given.read_file(file.path()).map(|()| given)
        };
        let quoted = file(&toml_edit::Value::from(text).to_string()).expect("a text in quotes is TOML");
        let mut variable = RawSettings::default();
        let pair = (setting.variable().into(), text.into());
        variable.read_variables(std::iter::once(pair)).expect("a text");
        let mut flag = RawSettings::default();
        flag.read_flags(&[(setting.name, text.to_owned())]);
        let mut live = Config::default();
        setting.read_live(&mut live, text).expect(text);
        // Without quotes, not every text is TOML.
        let given = [quoted, variable, flag].into_iter().chain(file(text).ok());
        let read = given.map(|given| given.into_config().expect(text).0);
        read.chain([live]).map(shown).collect()
    }

    #[test]
    fn a_value_means_the_same_in_every_notation_and_source() {
        let wanted: &[(&str, &str, &[&str])] = &[
            ("port", "7000", &["7000", "\"7000\"", "'7000'", " 7000 ", "7000\r\n", "7_000", "0x1B58"]),
            ("maxclients", "5", &["5", "\"5\"", "5\t"]),
            ("slowlog-log-slower-than", "-1", &["-1", "\"-1\"", "-1 "]),
            ("maxmemory", "104857600", &["104857600", "100mb", "100MB", " 100mb\r", "\"100mb\""]),
            ("maxmemory", "1610612736", &["1.5gb", "1.5 GiB", "1536Mi"]),
            ("snapshot-log-mib", "2048", &["2048", "2GiB", "2 GB"]),
            ("heartbeat-ms", "300", &["300", "300ms", "0.3 s"]),
            ("timeout", "5400", &["5400", "1h30m"]),
            ("slowlog-log-slower-than", "10000", &["10ms"]),
            ("metrics-streams", "a b:*", &["a b:*", "a, b:*", r#"["a", 'b:*']"#, r#""a","b:*""#, "[a,b:*]"]),
            ("metrics-streams", r#"["a b", "c"]"#, &["[\n  'a b', # first\n  'c',\n]"]),
            ("metrics-streams", "", &["", "[]"]),
            ("maxmemory", "1000", &["1k", "1000b", "+1000"]),
            ("protected-mode", "no", &["no", "No", "false", "FALSE", "\"no\"", "false "]),
            ("tls-cluster", "yes", &["yes", "true", "'true'"]),
            ("tls-auth-clients", "no", &["no", "NO", "false"]),
            ("enable-debug-command", "yes", &["yes", "true"]),
            ("role", "router", &["router", "Router", "router\r\n"]),
            ("bind", "::1", &["::1", "[::1]", "\"::1\"", "0:0:0:0:0:0:0:1 "]),
            ("rpc-address", "[::1]:16379", &["[::1]:16379", " [::1]:16379"]),
            ("advertise-rpc-address", "[::1]:16379", &["[::1]:16379", "'[::1]:16379'\r"]),
            ("data-dir", "/data", &["/data", "\"/data\"", "/data\r\n"]),
            ("requirepass", "1.50", &["1.50"]),
            ("requirepass", " pass\"word ", &[" pass\"word "]),
            (
                "client-output-buffer-limit",
                "normal 1048576 0 0 slave 0 0 0 pubsub 33554432 0 0",
                &["normal 1mb 0 0 "],
            ),
        ];
        for (name, value, texts) in wanted {
            for text in *texts {
                let read = values_from_each_source(name, text);
                assert!(
                    read.len() >= 4 && read.iter().all(|read| read == value),
                    "{name} = {text:?}: {read:?}"
                );
            }
        }
    }

    #[test]
    fn a_file_in_another_encoding_is_refused_with_advice() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let utf_16: Vec<u8> = "\u{feff}port = 1".encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(file.path(), utf_16).expect("written");
        assert_eq!(Config::load(Some(file.path()), &[]).expect("its mark names the encoding").port, 1);
        std::fs::write(file.path(), b"requirepass = 'p\xe4ss'").expect("written");
        let error = Config::load(Some(file.path()), &[]).expect_err("no UTF-8").to_string();
        assert!(error.contains("save it with that encoding"), "{error}");
    }

    #[test]
    fn flags_win_over_the_file() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), "port = 7000\nmaxclients = 5").expect("written");
        let config = Config::load(Some(file.path()), &[("port", "7001".to_owned())]).expect("valid");
        assert_eq!((config.port, config.maxclients.get()), (7001, 5));
    }

    #[test]
    fn contradictions_name_the_key_to_change() {
        let node = "id = 1\nrpc-address = \"a:1\"\nresp-address = \"a:2\"\nhttp-address = \"a:3\"";
        for (toml, key) in [
            ("node-id = 0".to_owned(), "node-id"),
            ("election-min-ms = 150".to_owned(), "election-min-ms"),
            ("election-max-ms = 300".to_owned(), "election-max-ms"),
            ("advertise-resp-address = \"nowhere\"".to_owned(), "advertise-resp-address"),
            (format!("[[initial-nodes]]\n{node}\n[[initial-nodes]]\n{node}"), "initial-nodes"),
            (format!("[[initial-nodes]]\n{node}"), "replication"),
            ("port = 0".to_owned(), "port"),
            ("client-output-buffer-limit = \"normal 0\"".to_owned(), "client-output-buffer-limit"),
            ("tls-port = 6379".to_owned(), "tls-port"),
            ("tls-port = 1".to_owned(), "tls-cert-file"),
            ("tls-cluster = true\ntls-cert-file = \"a\"".to_owned(), "tls-key-file"),
            ("tls-port = 1\ntls-cert-file = \"a\"\ntls-key-file = \"a\"".to_owned(), "tls-ca-cert-file"),
        ] {
            let error = refusal(&toml);
            let named = error
                .strip_prefix("FILE:")
                .map_or(error.as_str(), |rest| &rest[rest.find(' ').unwrap_or(0) + 1..]);
            assert!(named.starts_with(&format!("{key}: ")), "{key}: {error}");
        }
    }

    #[test]
    fn a_node_advertises_its_enabled_ports() {
        let advertised = |toml: &str| {
            let files = "tls-cert-file = \"c\"\ntls-key-file = \"k\"\ntls-auth-clients = \"no\"";
            let config = load(&format!("{files}\n{toml}")).expect("valid");
            let InitialNode { resp_address, resp_tls_address, .. } = config.bootstrap_nodes().remove(0);
            format!("{resp_address} {resp_tls_address}")
        };
        assert_eq!(advertised(""), "127.0.0.1:6379 ");
        assert_eq!(advertised("tls-port = 7000"), "127.0.0.1:6379 127.0.0.1:7000");
        assert_eq!(advertised("tls-port = 7000\nport = 0"), " 127.0.0.1:7000");
        assert_eq!(advertised("tls-port = 7000\nadvertise-resp-address = \"h:1\""), "h:1 h:7000");
        assert_eq!(advertised("tls-port = 7000\nadvertise-resp-tls-address = \"h:1\""), "127.0.0.1:6379 h:1");
        let node =
            "replication = 1\n[[initial-nodes]]\nid = 1\nrpc-address = \"a:1\"\nhttp-address = \"a:3\"";
        assert_eq!(advertised(&format!("tls-port = 7000\n{node}\nresp-address = \"a:2\"")), "a:2 a:7000");
        assert_eq!(
            advertised(&format!("tls-port = 7000\nport = 0\n{node}\nresp-tls-address = \"b:9\"")),
            " b:9"
        );
    }

    #[test]
    fn unreachable_ports_are_reported() {
        let node = "{ id = 1, rpc-address = \"10.0.0.1:1\", resp-address = \"node-1:2\", http-address = \"127.0.0.1:3\" }";
        let warnings = |more: &str| {
            let toml = format!("replication = 1\ninitial-nodes = [{node}]\n{more}");
            load(&toml).expect("valid").unreachable_ports()
        };
        let rpc = "rpc-address: this node advertises 10.0.0.1:1, but only listens on 127.0.0.1:16379";
        assert_eq!(warnings(""), [rpc]);
        assert!(warnings("rpc-address = \"0.0.0.0:16379\"").is_empty());
    }
}
