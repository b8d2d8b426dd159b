//! Settings of the whole cluster: typed, bounded and replicated.
//!
//! Each setting is one row of [`Setting::spec`]. Its number is durable and never reused. Only values that
//! differ from the default are stored, so a release may change a default. Settings of a single node and
//! secrets don't belong here.

use std::collections::BTreeMap;

use rivermark_types::limits::{
    BLOCK_BYTES_DEFAULT, BLOCK_ENTRIES_DEFAULT, IDEMPOTENT_PAIRS_DEFAULT, IDEMPOTENT_PAIRS_MAX,
    IDEMPOTENT_S_DEFAULT, IDEMPOTENT_S_MAX, SCRIPT_BYTES_MAX, SCRIPT_CACHE_BYTES_DEFAULT,
    SCRIPT_CACHE_BYTES_MAX,
};
use rivermark_types::size::{self, SizeError, Units};
use rivermark_types::versions;

const ORDERS: [&str; 3] = ["default", "strict", "relaxed"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Setting {
    /// `stream-node-max-entries`.
    StreamNodeMaxEntries,
    /// `stream-node-max-bytes`.
    StreamNodeMaxBytes,
    /// `cluster-redirects`.
    ClusterRedirects,
    /// `stream-idmp-duration`.
    StreamIdmpDuration,
    /// `stream-idmp-maxsize`.
    StreamIdmpMaxsize,
    /// `pipeline-order`.
    PipelineOrder,
    /// `rebuild-after-seconds`.
    RebuildAfterSeconds,
    /// `script-cache-size`.
    ScriptCacheSize,
}

/// The unit of a setting, which also determines how its value is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// A number of stream entries or of idempotent ids.
    Entries,
    /// Bytes, with or without a unit.
    Bytes,
    Seconds,
    /// `no` (0) or `yes` (1).
    YesNo,
    /// `default` (0), `strict` (1) or `relaxed` (2).
    PipelineOrder,
}

/// The description of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SettingSpec {
    /// The name in CONFIG GET and CONFIG SET.
    pub name: &'static str,
    pub unit: Unit,
    /// The value if none has been set.
    pub default: u64,
    /// The smallest value allowed.
    pub min: u64,
    /// The largest value allowed.
    pub max: u64,
    /// One sentence for operators.
    pub summary: &'static str,
}

/// Why a setting was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    #[error("unknown setting '{0}'")]
    UnknownName(String),
    /// The text is not a value in the setting's unit.
    #[error("{}", not_a_value(*.0))]
    NotAValue(Setting),
    #[error("argument must be between {} and {} inclusive", .0.spec().min, .0.spec().max)]
    OutOfBounds(Setting),
}

fn not_a_value(setting: Setting) -> &'static str {
    match setting.spec().unit {
        Unit::Entries | Unit::Seconds => "argument couldn't be parsed into an integer",
        Unit::Bytes => "argument must be a memory value",
        Unit::YesNo => "argument must be 'yes' or 'no'",
        Unit::PipelineOrder => "argument(s) must be one of the following: default, strict, relaxed",
    }
}

impl Setting {
    /// Every setting, ordered by number.
    pub const ALL: [Self; 8] = [
        Self::StreamNodeMaxEntries,
        Self::StreamNodeMaxBytes,
        Self::ClusterRedirects,
        Self::StreamIdmpDuration,
        Self::StreamIdmpMaxsize,
        Self::PipelineOrder,
        Self::RebuildAfterSeconds,
        Self::ScriptCacheSize,
    ];

    /// The number that identifies the setting in encodings.
    pub const fn number(self) -> u64 {
        match self {
            Self::StreamNodeMaxEntries => 1,
            Self::StreamNodeMaxBytes => 2,
            Self::ClusterRedirects => 3,
            Self::StreamIdmpDuration => 4,
            Self::StreamIdmpMaxsize => 5,
            Self::PipelineOrder => 6,
            Self::RebuildAfterSeconds => 7,
            Self::ScriptCacheSize => 8,
        }
    }

    /// The version that the cluster must have before the setting gets this value.
    pub const fn version(self, value: u64) -> u32 {
        match self {
            Self::PipelineOrder if value == PipelineOrder::Relaxed as u64 => versions::ACCOUNTS,
            Self::PipelineOrder => versions::PIPELINE_ORDER,
            Self::RebuildAfterSeconds => versions::ACCOUNTS,
            Self::ScriptCacheSize => versions::SCRIPT_CACHE_SIZE,
            _ => versions::FIRST,
        }
    }

    /// Returns `None` if this release does not know the number.
    pub fn from_number(number: u64) -> Option<Self> {
        Self::ALL.into_iter().find(|setting| setting.number() == number)
    }

    /// Finds a setting by its name, ignoring case.
    ///
    /// # Errors
    /// [`SettingError::UnknownName`].
    pub fn from_name(name: &str) -> Result<Self, SettingError> {
        Self::ALL
            .into_iter()
            .find(|setting| setting.spec().name.eq_ignore_ascii_case(name))
            .ok_or_else(|| SettingError::UnknownName(name.to_owned()))
    }

    /// The setting's name, unit, default, bounds and summary.
    pub const fn spec(self) -> SettingSpec {
        match self {
            Self::StreamNodeMaxEntries => SettingSpec {
                name: "stream-node-max-entries",
                unit: Unit::Entries,
                default: BLOCK_ENTRIES_DEFAULT as u64,
                min: 0,
                max: u32::MAX as u64,
                summary: "Maximum number of entries in a stream's storage block; 0 means no limit.",
            },
            Self::StreamNodeMaxBytes => SettingSpec {
                name: "stream-node-max-bytes",
                unit: Unit::Bytes,
                default: BLOCK_BYTES_DEFAULT as u64,
                min: 0,
                max: u32::MAX as u64,
                summary: "Maximum size in bytes of a stream's storage block; 0 means no limit.",
            },
            Self::ClusterRedirects => SettingSpec {
                name: "cluster-redirects",
                unit: Unit::YesNo,
                default: 0,
                min: 0,
                max: 1,
                summary: "Whether nodes reply MOVED for shards they do not lead, instead of forwarding the request.",
            },
            Self::StreamIdmpDuration => SettingSpec {
                name: "stream-idmp-duration",
                unit: Unit::Seconds,
                default: IDEMPOTENT_S_DEFAULT as u64,
                min: 1,
                max: IDEMPOTENT_S_MAX as u64,
                summary: "How long a stream remembers an idempotent id, unless XCFGSET overrides it.",
            },
            Self::StreamIdmpMaxsize => SettingSpec {
                name: "stream-idmp-maxsize",
                unit: Unit::Entries,
                default: IDEMPOTENT_PAIRS_DEFAULT as u64,
                min: 1,
                max: IDEMPOTENT_PAIRS_MAX as u64,
                summary: "Idempotent ids a stream remembers per producer, unless XCFGSET overrides it.",
            },
            Self::PipelineOrder => SettingSpec {
                name: "pipeline-order",
                unit: Unit::PipelineOrder,
                default: 0,
                min: 0,
                max: PipelineOrder::Relaxed as u64,
                summary: "Which of a connection's commands for different shards overlap: XADDs, XACKs or reads; none (`strict`); also XTRIM, EXPIRE and writes to values (`relaxed`).",
            },
            Self::RebuildAfterSeconds => SettingSpec {
                name: "rebuild-after-seconds",
                unit: Unit::Seconds,
                default: 15 * 60,
                min: 0,
                max: u32::MAX as u64,
                summary: "How long a node may be unreachable before its replicas are rebuilt on other nodes; 0 means never.",
            },
            Self::ScriptCacheSize => SettingSpec {
                name: "script-cache-size",
                unit: Unit::Bytes,
                default: SCRIPT_CACHE_BYTES_DEFAULT as u64,
                min: SCRIPT_BYTES_MAX as u64,
                max: SCRIPT_CACHE_BYTES_MAX as u64,
                summary: "How many bytes the cached scripts may take. SCRIPT LOAD is refused once the loaded ones fill it.",
            },
        }
    }

    /// Parses a value as CONFIG SET receives it.
    ///
    /// # Errors
    /// The text is not a value in the setting's unit, or the value is out of bounds.
    pub fn parse(self, text: &str) -> Result<u64, SettingError> {
        let parsed = match self.spec().unit {
            Unit::Entries | Unit::Seconds => parse_digits(text),
            Unit::Bytes => parse_bytes(text),
            Unit::YesNo => parse_bool(text),
            Unit::PipelineOrder => {
                (0..).zip(ORDERS).find(|(_, name)| name.eq_ignore_ascii_case(text)).map(|(value, _)| value)
            }
        };
        let value = parsed.ok_or(SettingError::NotAValue(self))?;
        self.check(value).map(|()| value)
    }

    /// Checks that the value is within the bounds.
    ///
    /// # Errors
    /// [`SettingError::OutOfBounds`].
    pub fn check(self, value: u64) -> Result<(), SettingError> {
        let spec = self.spec();
        if (spec.min..=spec.max).contains(&value) { Ok(()) } else { Err(SettingError::OutOfBounds(self)) }
    }

    /// Formats a value as CONFIG GET shows it.
    pub fn render(self, value: u64) -> String {
        match self.spec().unit {
            Unit::Entries | Unit::Seconds | Unit::Bytes => value.to_string(),
            Unit::YesNo => if value == 0 { "no" } else { "yes" }.to_owned(),
            Unit::PipelineOrder => ORDERS[(value as usize).min(ORDERS.len() - 1)].to_owned(),
        }
    }
}

/// Accepts only digits. Saturates, so that too large a number is reported as out of bounds rather than not a number.
fn parse_digits(text: &str) -> Option<u64> {
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some(text.parse().unwrap_or(u64::MAX))
}

/// As in a node's configuration file, `true` and `false` are synonyms of Redis's `yes` and `no`.
fn parse_bool(text: &str) -> Option<u64> {
    match text.to_ascii_lowercase().as_str() {
        "yes" | "true" => Some(1),
        "no" | "false" => Some(0),
        _ => None,
    }
}

/// A size beyond 64 bits saturates, so that the error is about the setting's bounds.
fn parse_bytes(text: &str) -> Option<u64> {
    match size::parse(text, Units::Redis) {
        Ok(bytes) => Some(bytes),
        Err(SizeError::TooLarge) => Some(u64::MAX),
        Err(SizeError::Invalid) => None,
    }
}

/// The current values of all settings.
///
/// Invariant: every stored value is within its setting's bounds and differs from the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ClusterSettings {
    changed: BTreeMap<Setting, u64>,
}

impl ClusterSettings {
    pub fn get(&self, setting: Setting) -> u64 {
        self.changed.get(&setting).copied().unwrap_or(setting.spec().default)
    }

    /// Every setting with its value as text, for CONFIG GET.
    pub fn rendered(&self) -> impl Iterator<Item = (&'static str, String)> + '_ {
        Setting::ALL.into_iter().map(|setting| (setting.spec().name, setting.render(self.get(setting))))
    }

    /// Maximum number of entries in one storage block; 0 means no limit.
    pub fn stream_node_max_entries(&self) -> u32 {
        self.get_u32(Setting::StreamNodeMaxEntries)
    }

    /// Maximum size of one storage block in bytes; 0 means no limit.
    pub fn stream_node_max_bytes(&self) -> u32 {
        self.get_u32(Setting::StreamNodeMaxBytes)
    }

    /// How long a stream remembers an idempotent id.
    pub fn stream_idmp_duration_s(&self) -> u32 {
        self.get_u32(Setting::StreamIdmpDuration)
    }

    /// How many idempotent ids a stream remembers per producer.
    pub fn stream_idmp_maxsize(&self) -> u32 {
        self.get_u32(Setting::StreamIdmpMaxsize)
    }

    /// Whether clients are redirected to the leader (MOVED) or served by any node.
    pub fn redirects(&self) -> Redirects {
        if self.get(Setting::ClusterRedirects) == 0 { Redirects::Forward } else { Redirects::Redirect }
    }

    pub fn pipeline_order(&self) -> PipelineOrder {
        [PipelineOrder::Default, PipelineOrder::Strict, PipelineOrder::Relaxed]
            [self.get(Setting::PipelineOrder) as usize]
    }

    pub fn script_cache_bytes(&self) -> usize {
        self.get_u32(Setting::ScriptCacheSize) as usize
    }

    fn get_u32(&self, setting: Setting) -> u32 {
        u32::try_from(self.get(setting)).expect("the bounds of these settings are within those of u32")
    }

    /// The values that differ from their defaults.
    pub(crate) fn changed(&self) -> &BTreeMap<Setting, u64> {
        &self.changed
    }

    /// Sets a value that has passed [`Setting::check`].
    pub(crate) fn set(&mut self, setting: Setting, value: u64) {
        assert!(setting.check(value).is_ok(), "{setting:?} = {value} is out of bounds");
        if value == setting.spec().default {
            self.changed.remove(&setting);
        } else {
            self.changed.insert(setting, value);
        }
    }
}

/// Which commands of a connection may be in flight at different shards together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PipelineOrder {
    /// XADDs with each other, XACKs with each other, and reads with each other.
    Default,
    /// None.
    Strict,
    /// XTRIM with KEEPREF, and EXPIRE with a positive relative time, count as XADDs.
    Relaxed,
}

/// What a node does with a request for a shard it does not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Redirects {
    /// The node forwards the request to the leader.
    Forward,
    /// The node replies with MOVED.
    Redirect,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid_and_values_round_trip() {
        for setting in Setting::ALL {
            let spec = setting.spec();
            assert_eq!(setting.check(spec.default), Ok(()));
            assert_eq!(Setting::from_number(setting.number()), Some(setting));
            assert_eq!(Setting::from_name(&spec.name.to_ascii_uppercase()), Ok(setting));
            for value in [spec.min, spec.default, spec.max] {
                assert_eq!(setting.parse(&setting.render(value)), Ok(value), "{}", spec.name);
            }
        }
        assert_eq!(ClusterSettings::default().stream_node_max_entries(), BLOCK_ENTRIES_DEFAULT);
        assert_eq!(ClusterSettings::default().stream_node_max_bytes(), BLOCK_BYTES_DEFAULT);
        assert_eq!(ClusterSettings::default().stream_idmp_duration_s(), IDEMPOTENT_S_DEFAULT);
        assert_eq!(ClusterSettings::default().stream_idmp_maxsize(), IDEMPOTENT_PAIRS_DEFAULT);
        assert_eq!(ClusterSettings::default().redirects(), Redirects::Forward);
    }

    #[test]
    fn values_are_read_as_redis_reads_them() {
        use Setting::{
            ClusterRedirects as Redirect, StreamIdmpDuration as Duration, StreamIdmpMaxsize as Maxsize,
            StreamNodeMaxBytes as Bytes, StreamNodeMaxEntries as Entries,
        };
        let check = |setting: Setting, text: &str, expected: Result<u64, SettingError>| {
            assert_eq!(setting.parse(text), expected, "{setting:?} {text:?}");
        };
        check(Entries, "0", Ok(0));
        check(Entries, "4294967295", Ok(u64::from(u32::MAX)));
        check(Entries, "4294967296", Err(SettingError::OutOfBounds(Entries)));
        check(Entries, "99999999999999999999", Err(SettingError::OutOfBounds(Entries)));
        for bad in ["", "-1", "1k", " 1", "1.0", "x"] {
            check(Entries, bad, Err(SettingError::NotAValue(Entries)));
        }
        check(Bytes, "4kb", Ok(4096));
        check(Bytes, "4K", Ok(4000));
        check(Bytes, "1Mb", Ok(1 << 20));
        check(Bytes, "4gb", Err(SettingError::OutOfBounds(Bytes)));
        check(Bytes, "99999999999gb", Err(SettingError::OutOfBounds(Bytes)));
        check(Bytes, "1.5 KiB", Ok(1536));
        for bad in ["", "kb", "1xb", "-1", "1kbé"] {
            check(Bytes, bad, Err(SettingError::NotAValue(Bytes)));
        }
        check(Redirect, "YES", Ok(1));
        check(Redirect, "no", Ok(0));
        check(Redirect, "true", Ok(1));
        check(Redirect, "False", Ok(0));
        check(Redirect, "1", Err(SettingError::NotAValue(Redirect)));
        for (setting, max) in [(Duration, 86_400), (Maxsize, 10_000)] {
            check(setting, "0", Err(SettingError::OutOfBounds(setting)));
            check(setting, "1", Ok(1));
            check(setting, &max.to_string(), Ok(max));
            check(setting, &(max + 1).to_string(), Err(SettingError::OutOfBounds(setting)));
            check(setting, "1s", Err(SettingError::NotAValue(setting)));
        }
    }

    #[test]
    fn unknown_names_are_refused() {
        assert_eq!(Setting::from_name("nope"), Err(SettingError::UnknownName("nope".to_owned())));
    }

    #[test]
    fn default_values_are_not_stored() {
        let mut settings = ClusterSettings::default();
        settings.set(Setting::StreamNodeMaxEntries, 10);
        assert_eq!(settings.stream_node_max_entries(), 10);
        settings.set(Setting::StreamNodeMaxEntries, u64::from(BLOCK_ENTRIES_DEFAULT));
        assert_eq!(settings, ClusterSettings::default());
    }
}
