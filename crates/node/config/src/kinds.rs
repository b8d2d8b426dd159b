//! The value types of settings, and how each is parsed.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use clap::ValueEnum;
use clap::builder::PossibleValue;
use rivermark_input::{duration, list, path};
use rivermark_types::size::{self, Units};
use serde::{Deserialize, Serialize, Serializer};

use super::AuthClients;
use super::node_setting::{InvalidValue, NodeSetting, SettingType, Unit};
use crate::output_limits::OutputLimits;

macro_rules! whole_numbers {
    ($($type:ty),+) => {$(
        impl SettingType for $type {
            fn read(&mut self, text: &str, setting: &NodeSetting) -> Result<(), InvalidValue> {
                let number = whole_number(text, setting, (<$type>::MIN as i128, <$type>::MAX as i128))?;
                *self = number.try_into().expect("the number is within the type's bounds");
                Ok(())
            }
        }
    )+};
}
whole_numbers!(u16, u32, u64, usize, i64);

fn whole_number(
    text: &str,
    setting: &NodeSetting,
    (least, most): (i128, i128),
) -> Result<i128, InvalidValue> {
    let low = setting.min.map_or(least, i128::from);
    let high = setting.max.map_or(most, i128::from);
    // TOML has more notations for numbers, such as 7_000 and 0x1F.
    let of_toml = || Some(text.parse::<toml_edit::Value>().ok()?.as_integer()?.into());
    let number: Option<i128> =
        text.parse().ok().or_else(of_toml).or_else(|| convert_unit(text, setting.unit));
    match number.filter(|number| (least..=most).contains(number)) {
        None => {
            let alternative = match setting.unit {
                Unit::None => "",
                Unit::Bytes => ", or a size such as 100mb, 1.5gb or 2GiB",
                Unit::Mebibytes => ", or a size in whole MiB such as 512MiB or 2GiB",
                Unit::Microseconds => ", or a duration such as 500us or 10ms",
                Unit::Milliseconds => ", or a duration in whole milliseconds such as 250ms or 2s",
                Unit::Seconds => ", or a duration in whole seconds such as 90s or 1h30m",
            };
            let reply = match setting.unit {
                Unit::Bytes => "argument must be a memory value",
                _ => "argument couldn't be parsed into an integer",
            };
            Err(InvalidValue::new(
                format!("`{text}` is invalid: use an integer{}{alternative}", describe_bounds(low, high)),
                reply,
            ))
        }
        Some(number) if (low..=high).contains(&number) => Ok(number),
        Some(number) => {
            let reason = if number < low {
                format!("must be at least {low}")
            } else {
                format!("must be at most {high}")
            };
            Err(InvalidValue::new(reason, &format!("argument must be between {low} and {high} inclusive")))
        }
    }
}

/// Converts a size or a duration to a whole number of the setting's unit.
fn convert_unit(text: &str, unit: Unit) -> Option<i128> {
    // The parsers would treat a bare number as bytes or seconds.
    let with_unit = Some(text).filter(|text| text.ends_with(char::is_alphabetic));
    let bytes = |text: &str| size::parse(text, Units::Redis).ok().map(u128::from);
    let micros = |text: &str| duration::parse(text).ok().map(|duration| duration.as_micros());
    let (amount, per_unit) = match unit {
        Unit::None => return None,
        Unit::Bytes => (bytes(text)?, 1),
        Unit::Mebibytes => (bytes(with_unit?)?, 1 << 20),
        Unit::Microseconds => (micros(with_unit?)?, 1),
        Unit::Milliseconds => (micros(with_unit?)?, 1000),
        Unit::Seconds => (micros(with_unit?)?, 1_000_000),
    };
    amount.is_multiple_of(per_unit).then(|| i128::try_from(amount / per_unit).ok())?
}

/// The bounds as part of a sentence. The limits of 64-bit integers are omitted.
fn describe_bounds(low: i128, high: i128) -> String {
    if high < i64::MAX.into() {
        format!(" from {low} to {high}")
    } else if low > i64::MIN.into() {
        format!(" from {low}")
    } else {
        String::new()
    }
}

impl SettingType for bool {
    fn read(&mut self, text: &str, _: &NodeSetting) -> Result<(), InvalidValue> {
        *self = match text.to_ascii_lowercase().as_str() {
            "true" | "yes" => true,
            "false" | "no" => false,
            _ => {
                let reason = format!("`{text}` is neither true nor false");
                return Err(InvalidValue::new(reason, "argument must be 'yes' or 'no'"));
            }
        };
        Ok(())
    }

    fn words() -> Vec<PossibleValue> {
        ["true", "false"].map(PossibleValue::new).to_vec()
    }
}

impl SettingType for String {
    fn read(&mut self, text: &str, _: &NodeSetting) -> Result<(), InvalidValue> {
        *self = text.into();
        Ok(())
    }
}

impl SettingType for PathBuf {
    fn read(&mut self, text: &str, _: &NodeSetting) -> Result<(), InvalidValue> {
        *self = path::expand(text.into())?;
        Ok(())
    }
}

/// A list of names or glob patterns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct List(pub Vec<String>);

impl SettingType for List {
    const IS_LIST: bool = true;

    fn read(&mut self, text: &str, _: &NodeSetting) -> Result<(), InvalidValue> {
        let of_toml = || -> Option<Vec<String>> {
            let value: toml_edit::Value = text.parse().ok()?;
            value.as_array()?.iter().map(|item| item.as_str().map(str::to_owned)).collect()
        };
        self.0 = of_toml().unwrap_or_else(|| list::split(text).into_iter().map(str::to_owned).collect());
        Ok(())
    }
}

/// Earlier releases only read a space-separated string, and `rivermark dev` writes files for them too.
impl Serialize for List {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let joined = self.0.join(" ");
        if list::split(&joined) == self.0 {
            joined.serialize(serializer)
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl SettingType for IpAddr {
    fn read(&mut self, text: &str, _: &NodeSetting) -> Result<(), InvalidValue> {
        let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
        *self = bare.parse().map_err(|_| {
            format!(
                "`{text}` is not an IP address; use 0.0.0.0 for all interfaces. Put a host name in \
                advertise-resp-address"
            )
        })?;
        Ok(())
    }
}

impl SettingType for SocketAddr {
    fn read(&mut self, text: &str, setting: &NodeSetting) -> Result<(), InvalidValue> {
        *self = text.parse().map_err(|_| {
            let name = setting.name;
            format!("`{text}` is not IP:port, such as 0.0.0.0:16379 or [::]:16379. Put a host name in advertise-{name}")
        })?;
        Ok(())
    }
}

impl SettingType for OutputLimits {
    fn read(&mut self, text: &str, _: &NodeSetting) -> Result<(), InvalidValue> {
        *self = self.with(text)?;
        Ok(())
    }
}

impl Serialize for OutputLimits {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// A password. It is never printed.
#[derive(Clone, Default, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Secret(String);

impl Secret {
    /// An empty text means that there is no password.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// `None` without a password.
    pub fn reveal(&self) -> Option<&str> {
        (!self.0.is_empty()).then_some(self.0.as_str())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "\"\"" } else { "\"***\"" })
    }
}

impl SettingType for Secret {
    const IS_SECRET: bool = true;

    fn read(&mut self, text: &str, _: &NodeSetting) -> Result<(), InvalidValue> {
        *self = Self::new(text);
        Ok(())
    }
}

/// A node's role in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Holds replicas and serves clients.
    #[default]
    Replica,
    /// Serves clients and holds nothing.
    Router,
}

/// How log lines are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum LogFormat {
    /// Human-readable.
    Text,
    /// One JSON object per line.
    Json,
}

/// Who may use DEBUG.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum DebugAccess {
    /// Nobody.
    No,
    /// Clients on this machine.
    Local,
    /// Every client that may use the command.
    Yes,
}

/// The mode of the console on the HTTP port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum ConsoleMode {
    /// Views and changes.
    Yes,
    /// Views only.
    ReadOnly,
    /// Neither the page nor the JSON routes for streams, groups and entries.
    No,
}

/// What kind of Redis a node claims to be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum RedisMode {
    /// A node of a Redis Cluster.
    #[default]
    Cluster,
    /// A single Redis.
    Standalone,
}

impl RedisMode {
    /// As in INFO and HELLO.
    pub fn name(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Standalone => "standalone",
        }
    }
}

/// Whose connections CLIENT LIST, KILL and UNBLOCK cover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum ClientListScope {
    /// Those of this node.
    #[default]
    Node,
    /// Those of all nodes and routers that have this value.
    Cluster,
}

macro_rules! words {
    ($($type:ty),+) => {$(
        impl SettingType for $type {
            fn read(&mut self, text: &str, _: &NodeSetting) -> Result<(), InvalidValue> {
                // If yes and no are among the words, TOML's true and false mean the same.
                let word = match text.to_ascii_lowercase().as_str() {
                    "true" => "yes",
                    "false" => "no",
                    _ => text,
                };
                *self = Self::from_str(word, true).map_err(|_| {
                    let words: Vec<_> = Self::words().iter().map(|word| format!("`{}`", word.get_name())).collect();
                    format!("`{text}` is unknown, expected {}", words.join(" or "))
                })?;
                Ok(())
            }

            fn words() -> Vec<PossibleValue> {
                Self::value_variants().iter().filter_map(ValueEnum::to_possible_value).collect()
            }
        }
    )+};
}
words!(AuthClients, ClientListScope, ConsoleMode, DebugAccess, LogFormat, RedisMode, Role);

#[cfg(test)]
mod tests {
    use super::super::Config;
    use super::*;

    #[test]
    fn errors_describe_the_valid_values() {
        for (name, text, part) in [
            ("port", "99999", "`99999` is invalid: use an integer from 0 to 65535"),
            ("port", "many", "`many` is invalid: use an integer from 0 to 65535"),
            ("port", "1.0", "`1.0` is invalid: use an integer from 0 to 65535"),
            ("node-id", "0", "must be at least 1"),
            ("slowlog-max-len", "100001", "must be at most 100000"),
            ("maxmemory", "much", "`much` is invalid: use an integer from 0"),
            ("maxmemory", "99999999999gb", "`99999999999gb` is invalid: use an integer from 0"),
            ("timeout", "1k", "`1k` is invalid: use an integer from 0"),
            ("timeout", "1500ms", "or a duration in whole seconds"),
            ("heartbeat-ms", "1.0", "or a duration"),
            ("snapshot-log-mib", "1g", "or a size in whole MiB"),
            ("maxmemory", "1,5gb", "or a size such as 100mb, 1.5gb"),
            ("data-dir", "~ann/data", "write the full path"),
            ("lease-reads", "maybe", "`maybe` is neither true nor false"),
            ("bind", "localhost", "Put a host name in advertise-resp-address"),
            ("rpc-address", "node-1:16379", "Put a host name in advertise-rpc-address"),
            ("http-address", "8379", "`8379` is not IP:port"),
            ("initial-nodes", "[\"10.0.0.1\"]", "Write each node as { id = 1, rpc-address ="),
            ("initial-nodes", "[{ id = -1 }]", "id must be a positive integer"),
            ("log-format", "xml", "expected `text` or `json`"),
        ] {
            let setting = NodeSetting::find(name).expect(name);
            let refusal = setting.read(&mut Config::default(), text).expect_err(text);
            assert!(refusal.reason.contains(part), "{name}: {refusal:?}");
        }
    }
}
