//! The errors of an invalid configuration.

use std::path::PathBuf;

use super::Location;

/// No message shows a secret.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("configuration file {} does not exist", .0.display())]
    Missing(PathBuf),
    /// The file exists but cannot be read.
    #[error("{}: {reason}", file.display())]
    Unreadable {
        file: PathBuf,
        /// The cause, and how to fix it.
        reason: String,
    },
    #[error("{place}: {reason}; write `key = value` with strings in quotes, as in deploy/rivermark.toml")]
    Syntax {
        /// Where the parser stopped.
        place: Location,
        reason: String,
    },
    /// The file has an unknown key.
    #[error("{place}: unknown setting `{key}`{}", meant.as_ref().map_or_else(String::new, |meant| format!("; did you mean `{meant}`?")))]
    Unknown {
        place: Location,
        key: String,
        /// A known key that is similar.
        meant: Option<&'static str>,
    },
    /// The file has a setting of Redis, or one of the whole cluster.
    #[error("{place}: `{key}` is no setting of a node: {advice}")]
    Foreign { place: Location, key: String, advice: String },
    #[error("{} is a configuration file of Redis. Rivermark reads TOML, with `key = value` and strings in quotes, as in deploy/rivermark.toml. For its settings:{advice}", file.display())]
    RedisFile { file: PathBuf, advice: String },
    #[error("{place}: duplicate key `{key}`: remove one of the two")]
    Repeated {
        /// Where the key is given again.
        place: Location,
        key: String,
    },
    /// The file has a section.
    #[error("{place}: unexpected section [{name}]: put all keys at the top level of the file")]
    Section { place: Location, name: String },
    /// A value is invalid, or values contradict each other.
    #[error("{}{reason}", named(place.as_ref(), key))]
    Invalid {
        /// Where the key was given. `None` if it has its default.
        place: Option<Location>,
        /// The key to change.
        key: &'static str,
        /// The problem, and the expected value.
        reason: String,
    },
}

/// Names the place and the key. A flag is both.
fn named(place: Option<&Location>, key: &str) -> String {
    match place {
        Some(flag @ Location::Flag(_)) => format!("{flag}: "),
        Some(place) => format!("{place}: {key}: "),
        None => format!("{key}: "),
    }
}
