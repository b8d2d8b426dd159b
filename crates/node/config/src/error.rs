//! The errors of an invalid configuration.

use std::path::PathBuf;

use super::Place;

/// No message shows a secret.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("configuration file {} does not exist", .0.display())]
    Missing(PathBuf),
    /// The file exists but cannot be read.
    #[error("{}: {reason}", file.display())]
    Unreadable {
        file: PathBuf,
        /// The reason, and what would help.
        reason: String,
    },
    #[error("{place}: {reason}; a line reads `key = value`, texts in quotes, as in deploy/rivermark.toml")]
    Syntax {
        /// Where the parser stopped.
        place: Place,
        reason: String,
    },
    /// The file has an unknown key.
    #[error("{place}: there is no key `{key}`{}", meant.as_ref().map_or_else(String::new, |meant| format!("; did you mean `{meant}`?")))]
    Unknown {
        place: Place,
        key: String,
        /// A known key that is similar.
        meant: Option<&'static str>,
    },
    #[error("{place}: the key `{key}` is given a second time: keep one of the two")]
    Repeated {
        /// Where the key is given again.
        place: Place,
        key: String,
    },
    /// The file has a section.
    #[error("{place}: there is no section [{name}]: keys stand in the file without sections")]
    Section { place: Place, name: String },
    /// A value is invalid, or values contradict each other.
    #[error("{}{reason}", named(place.as_ref(), key))]
    Invalid {
        /// Where the key was given. `None` if it has its default.
        place: Option<Place>,
        /// The key to change.
        key: &'static str,
        /// What is wrong, and what would be right.
        reason: String,
    },
}

/// Names the place and the key. A flag is both.
fn named(place: Option<&Place>, key: &str) -> String {
    match place {
        Some(flag @ Place::Flag(_)) => format!("{flag}: "),
        Some(place) => format!("{place}: {key}: "),
        None => format!("{key}: "),
    }
}
