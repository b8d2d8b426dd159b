//! The raw value of each setting from the file, the environment or the flags, and where it came from.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

use rivermark_input::{ADDRESS_VARIABLE, CONFIG_VARIABLE, CONTEXT_VARIABLE, text_file};
use toml_edit::{Document, Item, Value};

use super::node_setting::NodeSetting;
use super::{Config, ConfigError, SETTINGS};
use crate::redis_conf;

const VARIABLE_PREFIX: &str = "RIVERMARK_";
/// Variables that the program uses although they are not settings.
const OTHER_VARIABLES: [&str; 8] = [
    CONFIG_VARIABLE,
    CONTEXT_VARIABLE,
    ADDRESS_VARIABLE,
    "RIVERMARK_PASSWORD",
    rivermark_input::password::FILE_VARIABLE,
    "RIVERMARK_SOURCE_PASSWORD",
    "RIVERMARK_DEV_BIND",
    "RIVERMARK_DEV_DATA_DIR",
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A line of the file, counted from 1.
    Line(PathBuf, usize),
    Variable(String),
    Flag(&'static str),
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(file, line) => write!(f, "{}:{line}", file.display()),
            Self::Variable(name) => f.write_str(name),
            Self::Flag(key) => write!(f, "--{key}"),
        }
    }
}

/// The last raw value given for each setting.
#[derive(Debug, Default)]
pub struct RawSettings(BTreeMap<&'static str, (String, Location)>);

impl RawSettings {
    /// # Errors
    /// The file cannot be read, is not valid TOML, or has an unknown key.
    pub fn read_file(&mut self, path: &Path) -> Result<(), ConfigError> {
        let text = read_text(path)?;
        let place = |at: usize| {
            Location::Line(path.to_owned(), 1 + text.bytes().take(at).filter(|byte| *byte == b'\n').count())
        };
        // The parser's own message would show the line, which may contain a password.
        let document = Document::parse(text.as_str()).map_err(|error| {
            if let Some(advice) = redis_conf::advice_for_file(&text) {
                return ConfigError::RedisFile { file: path.to_owned(), advice };
            }
            let at = error.span().map_or(0, |span| span.start);
            let repeated = (error.message() == "duplicate key").then(|| key_at(&text, at));
            match repeated {
                Some(key) => ConfigError::Repeated { place: place(at), key },
                None => ConfigError::Syntax { place: place(at), reason: error.message().to_owned() },
            }
        })?;
        for (key, item) in document.iter() {
            let at = document.key(key).and_then(|key| key.span()).or_else(|| item.span());
            let place = place(at.map_or(0, |span| span.start));
            let setting = NodeSetting::find(key).ok_or_else(|| unknown(key, item, place.clone()))?;
            let Some(raw_value) = raw_value(&document, item, setting) else {
                let reason =
                    "invalid type: sequence, expected a string or a number: write one value without brackets";
                return Err(ConfigError::Invalid {
                    place: Some(place),
                    key: setting.name,
                    reason: reason.into(),
                });
            };
            self.0.insert(setting.name, (raw_value, place));
        }
        Ok(())
    }

    /// Reads the `RIVERMARK_…` variables. [`unknown_variables`] finds those that name no setting.
    ///
    /// # Errors
    /// A value is not text.
    pub fn read_variables(
        &mut self,
        variables: impl Iterator<Item = (OsString, OsString)>,
    ) -> Result<(), ConfigError> {
        for (name, value) in variables {
            let Some(name) = name.to_str() else { continue };
            let Some(setting) = key_of_variable(name).and_then(|key| NodeSetting::find(&key)) else {
                continue;
            };
            let place = Location::Variable(name.to_owned());
            let text = value.into_string().map_err(|_| ConfigError::Invalid {
                place: Some(place.clone()),
                key: setting.name,
                reason: "is not valid UTF-8".to_owned(),
            })?;
            if !is_service_link(name, &text) {
                self.0.insert(setting.name, (text, place));
            }
        }
        Ok(())
    }

    pub fn read_flags(&mut self, flags: &[(&'static str, String)]) {
        self.0.extend(flags.iter().map(|(name, text)| (*name, (text.clone(), Location::Flag(name)))));
    }

    /// Builds a configuration from the raw values, and returns where each came from. Every value is validated on its
    /// own.
    ///
    /// # Errors
    /// A value is invalid for its setting.
    pub fn into_config(self) -> Result<(Config, BTreeMap<&'static str, Location>), ConfigError> {
        let mut config = Config::default();
        let mut places = BTreeMap::new();
        for setting in SETTINGS {
            let Some((text, place)) = self.0.get(setting.name) else { continue };
            setting.read(&mut config, text).map_err(|refusal| ConfigError::Invalid {
                place: Some(place.clone()),
                key: setting.name,
                reason: refusal.reason,
            })?;
            places.insert(setting.name, place.clone());
        }
        Ok((config, places))
    }
}

fn read_text(path: &Path) -> Result<String, ConfigError> {
    if !path.exists() {
        return Err(ConfigError::Missing(path.to_owned()));
    }
    text_file::read(path)
        .map_err(|error| ConfigError::Unreadable { file: path.to_owned(), reason: error.to_string() })
}

/// The text of a value in the file, without quotes. `None` if it is a list or a section, and the setting takes
/// a single value.
fn raw_value(document: &Document<&str>, item: &Item, setting: &NodeSetting) -> Option<String> {
    match item {
        Item::Value(Value::String(text)) => Some(text.value().clone()),
        // A number keeps its notation, because it may be meant as a string, such as 1.50.
        Item::Value(value) if !value.is_array() && !value.is_inline_table() => {
            Some(document.raw()[value.span()?].to_owned())
        }
        _ if setting.is_list => {
            let item = document.clone().into_mut().remove(setting.name)?;
            Some(item.into_value().ok()?.decorated("", "").to_string())
        }
        _ => None,
    }
}

fn unknown(key: &str, item: &Item, place: Location) -> ConfigError {
    if item.is_table() {
        return ConfigError::Section { place, name: key.to_owned() };
    }
    if let Some(advice) = redis_conf::advice(key) {
        return ConfigError::Foreign { place, key: key.to_owned(), advice };
    }
    ConfigError::Unknown { place, key: key.to_owned(), meant: nearest(key) }
}

/// Returns the `RIVERMARK_…` variables that name no setting. They are logged at the start, because a misspelt
/// one would go unnoticed.
pub fn unknown_variables(variables: impl Iterator<Item = (OsString, OsString)>) -> Vec<String> {
    variables
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
        .filter(|(name, value)| !is_service_link(name, &value.to_string_lossy()))
        .map(|(name, _)| name)
        .filter(|name| !OTHER_VARIABLES.contains(&name.as_str()))
        .filter(|name| key_of_variable(name).is_some_and(|key| NodeSetting::find(&key).is_none()))
        .collect()
}

/// Whether Kubernetes or a Docker link has set the variable for a service named `rivermark` or `rivermark-…`. Such
/// variables describe the service and not this node, although `RIVERMARK_PORT` and `RIVERMARK_TLS_PORT` name settings.
fn is_service_link(name: &str, value: &str) -> bool {
    let has_port_number = |rest: &str| {
        let mut words = rest.split('_');
        words.next().is_some_and(|port| port.parse::<u16>().is_ok())
            && matches!(words.next(), Some("TCP" | "UDP" | "SCTP"))
    };
    (name.ends_with("_PORT") && matches!(value.split_once("://"), Some(("tcp" | "udp" | "sctp", _))))
        || name.rsplit_once("_PORT_").is_some_and(|(_, rest)| has_port_number(rest))
        || name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.contains("_ENV_")
        || (name.ends_with("_NAME") && value.starts_with('/'))
}

fn key_of_variable(name: &str) -> Option<String> {
    name.strip_prefix(VARIABLE_PREFIX).map(|key| key.to_ascii_lowercase().replace('_', "-"))
}

/// Returns the key that begins here, but not the rest of the line, which may contain a password.
fn key_at(text: &str, at: usize) -> String {
    text[at..].split(['=', '\n']).next().unwrap_or_default().trim().to_owned()
}

fn nearest(key: &str) -> Option<&'static str> {
    let key = key.to_ascii_lowercase().replace('_', "-");
    let similarity = |known: &&str| strsim::jaro_winkler(known, &key);
    SETTINGS
        .iter()
        .map(|setting| setting.name)
        .max_by(|a, b| similarity(a).total_cmp(&similarity(b)))
        .filter(|known| similarity(known) > 0.85)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_variables(variables: &[(&str, &str)]) -> Result<Config, ConfigError> {
        let mut given = RawSettings::default();
        given.read_variables(variables.iter().map(|(name, text)| (name.into(), text.into())))?;
        given.into_config().map(|(config, _)| config)
    }

    #[test]
    fn variables_are_parsed_by_the_type_of_their_setting() {
        let config = of_variables(&[
            ("RIVERMARK_PORT", " 7000 "),
            ("RIVERMARK_MAXCLIENTS", "\"5\""),
            ("RIVERMARK_PROTECTED_MODE", "no"),
            ("RIVERMARK_DATA_DIR", "\"/data\""),
            ("RIVERMARK_SLOWLOG_LOG_SLOWER_THAN", "-1"),
            ("RIVERMARK_MAXMEMORY", "18446744073709551615"),
            ("RIVERMARK_PROTO_MAX_BULK_LEN", "2mb"),
            ("RIVERMARK_UNHEARD_OF", "1"),
        ])
        .expect("valid");
        assert_eq!((config.port, config.maxclients.get(), config.protected_mode.get()), (7000, 5, false));
        assert_eq!((config.data_dir.to_str(), config.slowlog_log_slower_than.get()), (Some("/data"), -1));
        assert_eq!((config.maxmemory.get(), config.proto_max_bulk_len.get()), (u64::MAX, 2 << 20));
    }

    #[test]
    fn passwords_are_taken_verbatim() {
        for password in ["123456", "true", "\"abc\"", " a b ", "[x]", "1e3"] {
            let config = of_variables(&[("RIVERMARK_REQUIREPASS", password)]).expect("a password");
            assert_eq!(config.requirepass.get().reveal(), Some(password));
        }
    }

    #[test]
    fn lists_may_omit_quotes() {
        for (text, rpc_address) in [
            (r#"[{id=1, rpc-address="a:1", resp-address="a:2", http-address="a:3"}]"#, "a:1"),
            (r#"'[{id="1", rpc-address="a:1", resp-address="a:2", http-address="a:3"}]'"#, "a:1"),
            ("[{id=1,rpc-address=a:1,resp-address=a:2,http-address=a:3}]", "a:1"),
            ("[{id=1,rpc-address=[::1]:1,resp-address=[::1]:2,http-address=a:3}]\r", "[::1]:1"),
        ] {
            let config = of_variables(&[("RIVERMARK_INITIAL_NODES", text)]).expect(text);
            let [node] = config.initial_nodes.as_slice() else { panic!("one node in {text}") };
            assert_eq!((node.id, &*node.rpc_address, &*node.http_address), (1, rpc_address, "a:3"));
        }
    }

    #[test]
    fn errors_name_the_variable() {
        let error = of_variables(&[("RIVERMARK_PORT", "many")]).expect_err("no port").to_string();
        assert!(error.starts_with("RIVERMARK_PORT: port: "), "{error}");
    }

    fn unknown_among(variables: &[(&str, &str)]) -> Vec<String> {
        unknown_variables(variables.iter().map(|(name, text)| (name.into(), text.into())))
    }

    #[test]
    fn unknown_variables_are_reported() {
        let names = ["RIVERMARK_PROT", "RIVERMARK_PORT", "RIVERMARK_CONFIG", "RIVERMARK_ADDRESS", "PORT"];
        assert_eq!(unknown_among(&names.map(|name| (name, "1"))), ["RIVERMARK_PROT"]);
    }

    #[test]
    fn kubernetes_and_docker_service_variables_are_ignored() {
        let variables = [
            ("RIVERMARK_PORT", "tcp://10.96.0.5:6379"),
            ("RIVERMARK_TLS_PORT", "tcp://[fd00::5]:6380"),
            ("RIVERMARK_HTTP_PORT", "tcp://10.96.0.6:8379"),
            ("RIVERMARK_SERVICE_HOST", "10.96.0.5"),
            ("RIVERMARK_SERVICE_PORT", "6379"),
            ("RIVERMARK_SERVICE_PORT_RESP", "6379"),
            ("RIVERMARK_PORT_6379_TCP", "tcp://10.96.0.5:6379"),
            ("RIVERMARK_PORT_6379_TCP_PORT", "6379"),
            ("RIVERMARK_ROUTER_PORT_6379_TCP_ADDR", "10.96.0.7"),
            ("RIVERMARK_NAME", "/web/rivermark"),
            ("RIVERMARK_ENV_RIVERMARK_DATA_DIR", "/data"),
        ];
        assert_eq!(of_variables(&variables).expect("valid"), Config::default());
        assert_eq!(unknown_among(&variables), [""; 0]);
    }
}
