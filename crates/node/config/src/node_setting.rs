//! The description of a setting, and the macro that makes settings from the rows of `settings.rs`.
//!
//! Every source provides text: the file, variables, flags and CONFIG SET. So a value means the same in each of
//! them, with or without quotes.

use clap::builder::PossibleValue;

use super::{Config, SETTINGS};

/// The value type of a setting.
pub trait SettingType: Sized {
    const IS_LIVE: bool = false;
    const IS_SECRET: bool = false;
    const IS_LIST: bool = false;

    /// # Errors
    /// The text is invalid. The old value stays.
    fn read(&mut self, text: &str, setting: &NodeSetting) -> Result<(), InvalidValue>;

    /// Stores a new value while others may be reading this one. Types that are not live do nothing.
    fn adopt(&self, _new: &Self) {}

    /// The possible values, if there are only a few words.
    fn words() -> Vec<PossibleValue> {
        Vec::new()
    }
}

/// The unit of a bare number. A value in another unit of the same kind is converted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    None,
    Bytes,
    Mebibytes,
    Microseconds,
    Milliseconds,
    Seconds,
}

/// Why a string is not a valid value for a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidValue {
    /// The problem and the expected value, for the author of a file, a variable or a flag.
    pub reason: String,
    /// The reply to CONFIG SET. It uses Redis's wording, which clients may match on.
    pub reply: String,
}

impl InvalidValue {
    pub(super) fn new(reason: String, reply: &str) -> Self {
        Self { reason, reply: reply.to_owned() }
    }
}

impl From<String> for InvalidValue {
    fn from(reason: String) -> Self {
        Self { reply: reason.clone(), reason }
    }
}

/// Trims whitespace and quotes that a shell, an `env_file` or an editor left around a value.
pub fn plain(text: &str) -> &str {
    let text = text.trim();
    let quoted = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote);
    quoted('"').or_else(|| quoted('\'')).map_or(text, str::trim)
}

/// The description of a setting of this node. The value is a field of [`Config`].
#[derive(Clone, Copy, Debug)]
pub struct NodeSetting {
    /// The name in the file, in CONFIG and as a flag.
    pub name: &'static str,
    /// The heading in the sample file and in the docs.
    pub section: &'static str,
    /// The doc comment of the row.
    help: &'static [&'static str],
    /// The name of the flag's value in the help. `None` if there is no flag.
    pub flag: Option<&'static str>,
    /// The elements of a list that the sample file shows.
    pub examples: &'static [&'static str],
    pub min: Option<u64>,
    pub max: Option<u64>,
    /// The greatest value that CONFIG SET accepts, if a file may have a greater one.
    live_max: Option<u64>,
    pub unit: Unit,
    pub is_live: bool,
    pub is_secret: bool,
    pub is_list: bool,
    /// The possible values, if there are only a few words.
    pub words: fn() -> Vec<PossibleValue>,
    read: fn(&mut Config, &str, &Self) -> Result<(), InvalidValue>,
    adopt: fn(&Config, &Config),
}

impl NodeSetting {
    pub(super) const fn new<T: SettingType>(
        (section, name, help): (&'static str, &'static str, &'static [&'static str]),
        read: fn(&mut Config, &str, &Self) -> Result<(), InvalidValue>,
        adopt: fn(&Config, &Config),
    ) -> Self {
        Self {
            name,
            section,
            help,
            flag: None,
            examples: &[],
            min: None,
            max: None,
            live_max: None,
            unit: Unit::None,
            is_live: T::IS_LIVE,
            is_secret: T::IS_SECRET,
            is_list: T::IS_LIST,
            words: T::words,
            read,
            adopt,
        }
    }

    pub(super) const fn min(self, min: u64) -> Self {
        Self { min: Some(min), ..self }
    }

    pub(super) const fn max(self, max: u64) -> Self {
        Self { max: Some(max), ..self }
    }

    pub(super) const fn live_max(self, max: u64) -> Self {
        Self { live_max: Some(max), ..self }
    }

    pub(super) const fn unit(self, unit: Unit) -> Self {
        Self { unit, ..self }
    }

    pub(super) const fn flag(self, value_name: &'static str) -> Self {
        Self { flag: Some(value_name), ..self }
    }

    pub(super) const fn examples(self, examples: &'static [&'static str]) -> Self {
        Self { examples, ..self }
    }

    pub fn find(name: &str) -> Option<&'static Self> {
        SETTINGS.iter().find(|setting| setting.name == name)
    }

    pub fn variable(&self) -> String {
        format!("RIVERMARK_{}", self.name.replace('-', "_").to_ascii_uppercase())
    }

    /// One line without a full stop.
    pub fn summary(&self) -> &'static str {
        self.help[0].trim().trim_end_matches('.')
    }

    /// The rest of the description. May be empty.
    pub fn details(&self) -> String {
        let lines: Vec<&str> = self.help[1..].iter().map(|line| line.trim()).collect();
        lines.join(" ")
    }

    /// Whether CONFIG shows the setting. Passwords that CONFIG may set are shown too, as in Redis.
    pub fn is_in_config_command(&self) -> bool {
        self.is_live || !self.is_secret
    }

    /// Sets the value from the text of a file, a variable or a flag.
    ///
    /// # Errors
    /// The text is invalid.
    pub fn read(&self, config: &mut Config, text: &str) -> Result<(), InvalidValue> {
        // Leading and trailing spaces and quotes may be part of a password.
        let text = if self.is_secret { text } else { plain(text) };
        (self.read)(config, text, self)
    }

    /// Sets the value from the text of a CONFIG SET.
    ///
    /// # Errors
    /// The text is invalid, or CONFIG SET does not accept the value.
    pub fn read_live(&self, config: &mut Config, text: &str) -> Result<(), InvalidValue> {
        Self { max: self.live_max.or(self.max), ..*self }.read(config, text)
    }

    /// Copies a live setting's value from `new` to a running node.
    pub fn adopt(&self, running: &Config, new: &Config) {
        (self.adopt)(running, new);
    }
}

/// Generates [`Config`] with its defaults, and the list of settings, from the rows of `settings.rs`.
macro_rules! settings {
    ($([$section:literal] $(
        $(#[doc = $help:literal])+
        $name:literal $field:ident: $type:ty = $default:expr $(, $detail:ident($($argument:expr),*))*;
    )+)+) => {
        /// The configuration of a node, with a field for each setting.
        #[derive(Clone, Debug, PartialEq, Serialize)]
        pub struct Config {
            $($(
                $(#[doc = $help])+
                #[serde(rename = $name)]
                pub $field: $type,
            )+)+
            /// The file that was read, for CONFIG REWRITE.
            #[serde(skip)]
            pub file: Option<PathBuf>,
            /// What was last read from `requirepass-second-file`.
            #[serde(skip)]
            pub second_password: $crate::Live<$crate::Secret>,
        }

        impl Default for Config {
            fn default() -> Self {
                Self { $($($field: $default,)+)+ file: None, second_password: $crate::Live::new($crate::Secret::default()) }
            }
        }

        /// All settings in the order of the sample file.
        pub static SETTINGS: &[NodeSetting] = &[$($(
            NodeSetting::new::<$type>(
                ($section, $name, &[$($help),+]),
                |config, text, setting| config.$field.read(text, setting),
                |running, new| running.$field.adopt(&new.$field),
            )$(.$detail($($argument),*))*,
        )+)+];
    };
}
pub(super) use settings;
