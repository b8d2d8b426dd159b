//! The version of Redis that a node presents to its clients.

/// Decides the reported version and the fields of replies. Commands and options are the same for all versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum RedisVersion {
    /// For clients that fail on fields which they do not know.
    V7_2,
    /// The newest version whose stream commands and options are all supported (MAXCOUNT and MAXSIZE came with 8.10).
    /// Clients enable features based on this number, so it must not be higher.
    #[default]
    V8_10,
}

impl RedisVersion {
    pub const ALL: [Self; 2] = [Self::V7_2, Self::V8_10];

    /// As a setting: major and minor.
    pub const fn name(self) -> &'static str {
        match self {
            Self::V7_2 => "7.2",
            Self::V8_10 => "8.10",
        }
    }

    /// As INFO and HELLO report it.
    pub const fn number(self) -> &'static str {
        match self {
            Self::V7_2 => "7.2.0",
            Self::V8_10 => "8.10.0",
        }
    }

    /// Whether replies have the fields that were added after 7.2.
    pub fn has_newer_fields(self) -> bool {
        self > Self::V7_2
    }
}
