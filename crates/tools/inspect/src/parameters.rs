//! Query strings and forms. Values are bytes, because the names of streams are.

use std::ops::RangeInclusive;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};
use rivermark_commands::policy::JobState;
use rivermark_types::limits::DATABASES;

use crate::text::{Id, Text};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b':');

/// Errors describe the values that the parameter accepts. Methods that can fail treat an empty value as a missing one,
/// since that is what a form sends for an empty input.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parameters(Vec<(String, Text)>);

/// A path with a query string.
pub fn link(path: &str, parameters: &Parameters) -> String {
    let pair = |(name, value): &(String, Text)| {
        format!("{}={}", percent_encode(name.as_bytes(), ESCAPED), percent_encode(&value.0, ESCAPED))
    };
    let pairs: Vec<String> = parameters.0.iter().map(pair).collect();
    if pairs.is_empty() { path.to_owned() } else { format!("{path}?{}", pairs.join("&")) }
}

pub(crate) fn choose<T: Copy>(
    what: &str,
    word: &str,
    all: &[T],
    name: fn(T) -> &'static str,
) -> Result<T, String> {
    all.iter().copied().find(|one| name(*one).eq_ignore_ascii_case(word)).ok_or_else(|| {
        let names: Vec<&str> = all.iter().copied().map(name).collect();
        format!("unknown {what} `{word}`: use {}", names.join(", "))
    })
}

impl Parameters {
    pub fn parse(encoded: &[u8]) -> Self {
        let spaced: Vec<u8> = encoded.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
        let pair = |pair: &[u8]| {
            let mut parts = pair.splitn(2, |byte| *byte == b'=');
            let name = percent_decode(parts.next().unwrap_or_default()).decode_utf8_lossy().into_owned();
            (name, Text(percent_decode(parts.next().unwrap_or_default()).collect()))
        };
        Self(spaced.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty()).map(pair).collect())
    }

    /// Adds a value, and keeps earlier ones of that name.
    pub fn with(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.0.push((name.to_owned(), Text::of(value)));
        self
    }

    pub fn with_all(self, name: &str, values: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        values.into_iter().fold(self, |all, value| all.with(name, value))
    }

    pub fn and(mut self, more: Self) -> Self {
        self.0.extend(more.0);
        self
    }

    pub fn without(&self, names: &[&str]) -> Self {
        Self(self.0.iter().filter(|(name, _)| !names.contains(&name.as_str())).cloned().collect())
    }

    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Text> {
        self.0.iter().filter(move |(given, _)| given == name).map(|(_, value)| value)
    }

    /// The last value of that name, even if it is empty.
    pub fn text(&self, name: &str) -> Option<Text> {
        self.all(name).last().cloned()
    }

    pub fn word(&self, name: &str) -> Option<String> {
        self.text(name).map(|text| text.to_string().trim().to_owned()).filter(|word| !word.is_empty())
    }

    pub fn number(&self, name: &str, range: RangeInclusive<usize>) -> Result<Option<usize>, String> {
        let read = |word: String| {
            word.parse().ok().filter(|number| range.contains(number)).ok_or_else(|| {
                format!(
                    "`{name}` takes a whole number from {} to {}, not `{word}`",
                    range.start(),
                    range.end()
                )
            })
        };
        self.word(name).map(read).transpose()
    }

    pub fn db(&self) -> Result<Option<u8>, String> {
        Ok(self.number("db", 0..=usize::from(DATABASES - 1))?.map(|db| db as u8))
    }

    /// A flag without a value is set.
    pub fn flag(&self, name: &str) -> Result<bool, String> {
        match self.text(name).map(|text| text.to_string().to_lowercase()).as_deref() {
            None | Some("false" | "no" | "0") => Ok(false),
            Some("" | "true" | "yes" | "1") => Ok(true),
            Some(other) => Err(format!("`{name}` takes true or false, not `{other}`")),
        }
    }

    /// See [`Id::span`].
    pub fn span(&self, name: &str) -> Result<Option<(Id, Id)>, String> {
        self.word(name).map(|word| Id::span(&word)).transpose()
    }

    pub fn job_state(&self) -> Result<Option<JobState>, String> {
        self.word("state").map(|word| choose("state", &word, &JobState::ALL, JobState::name)).transpose()
    }

    pub fn ids(&self) -> Result<Vec<Id>, String> {
        self.all("id").map(|id| Ok(Id::span(&id.to_string())?.0)).collect()
    }

    /// Refuses unknown names, so that a misspelt filter is not mistaken for one that matches everything.
    pub fn only(&self, known: &[&str]) -> Result<(), String> {
        match self.0.iter().find(|(name, _)| !known.contains(&name.as_str())) {
            Some((name, _)) => Err(format!("unknown parameter `{name}`: use {}", known.join(", "))),
            None => Ok(()),
        }
    }
}
