//! The keys and users that a scrape names: those that the operator has made public, and those that its reader may see.

use bytes::Bytes;
use rivermark_cluster::DEFAULT_USER;
use rivermark_config::Config;
use rivermark_inspect::status::Name;
use rivermark_output::printable;
use rivermark_types::glob::glob_matches;

use crate::http::reader::Reader;

pub struct ShownNames<'a> {
    key_patterns: Vec<&'a String>,
    user_patterns: &'a [String],
    reader: &'a Reader,
}

impl<'a> ShownNames<'a> {
    pub fn new(config: &'a Config, reader: &'a Reader) -> Self {
        let mut key_patterns = Vec::from_iter(&config.metrics_streams.0);
        if reader.may_see(&Name::AnyKey) {
            key_patterns.extend(&config.metrics_streams_private.0);
        }
        Self { key_patterns, user_patterns: &config.metrics_users.0, reader }
    }

    pub fn has_any_key(&self) -> bool {
        !self.key_patterns.is_empty()
    }

    /// Whether a stream or a queue gets series of its own.
    pub fn has_key(&self, key: &[u8]) -> bool {
        self.key_patterns.iter().any(|pattern| glob_matches(pattern.as_bytes(), key))
    }

    /// Empty for a hidden user, so the caller must combine the samples that get the same label.
    pub fn user_label(&self, user: &Bytes) -> String {
        let is_public = user == DEFAULT_USER
            || self.user_patterns.iter().any(|pattern| glob_matches(pattern.as_bytes(), user));
        if is_public || self.reader.may_see(&Name::User(user.clone())) { label(user) } else { String::new() }
    }
}

/// A label must be UTF-8, and two names must never share one. So a name that only looks escaped is escaped too.
pub fn label(name: &[u8]) -> String {
    let text = printable(name);
    if text.as_bytes() == name && !text.contains("\\x") {
        return text;
    }
    let escape = |byte: &u8| match byte {
        b' '..=b'~' if *byte != b'\\' => char::from(*byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    name.iter().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_names_get_different_labels() {
        assert_eq!(label(r"App\Größe 1".as_bytes()), r"App\Größe 1");
        assert_eq!(label(b"a\xff\n"), r"a\xff\x0a");
        assert_eq!(label(br"a\xff\x0a"), r"a\x5cxff\x5cx0a");
    }
}
