//! Users' bytes and entry ids, in forms that survive JSON.

use std::fmt;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use rivermark_types::limits::PLAUSIBLE_TIMES_MS;
use rivermark_types::{EntryId, TimeId};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A name or a value: any bytes. JSON has it as a string if it is UTF-8, and otherwise as `{"base64": "…"}`.
///
/// `Display` escapes invalid bytes, control characters and characters that reorder the text around them.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Text(pub Bytes);

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Json {
    Plain(String),
    Encoded { base64: String },
}

impl Text {
    pub fn of(bytes: impl AsRef<[u8]>) -> Self {
        Self(Bytes::copy_from_slice(bytes.as_ref()))
    }

    /// The text, if people can read it as it is. It may have several lines.
    pub fn readable(&self) -> Option<&str> {
        let text = str::from_utf8(&self.0).ok()?;
        text.chars().all(|c| !c.is_control() || matches!(c, '\n' | '\r' | '\t')).then_some(text)
    }

    /// Whether it is readable but for escape sequences, as a coloured log line is.
    pub fn is_text(&self) -> bool {
        self.0.split(|byte| *byte == 0x1b).all(|part| Self(self.0.slice_ref(part)).readable().is_some())
    }
}

impl AsRef<[u8]> for Text {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&rivermark_output::printable(&self.0))
    }
}

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match str::from_utf8(&self.0) {
            Ok(text) => serializer.serialize_str(text),
            Err(_) => Json::Encoded { base64: BASE64_STANDARD.encode(&self.0) }.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(match Json::deserialize(deserializer)? {
            Json::Plain(text) => text.into(),
            Json::Encoded { base64 } => BASE64_STANDARD.decode(base64).map_err(D::Error::custom)?.into(),
        }))
    }
}

/// An entry id. JSON has it as a string, because many parsers round large numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id(pub EntryId);

impl Id {
    /// When the entry was added, if its id is a time.
    pub fn time(self) -> Option<u64> {
        PLAUSIBLE_TIMES_MS.contains(&self.0.ms).then_some(self.0.ms)
    }

    /// The first and the last id that an argument of XRANGE stands for: an id, a time, `-` or `+`.
    ///
    /// # Errors
    /// The text is none of these.
    pub fn span(text: &str) -> Result<(Self, Self), String> {
        TimeId::parse_argument(text).map(|span| (Self(span.first()), Self(span.last())))
    }

    /// Checks what a person typed as a position in the stream that has this id. Any number makes sense if ids are counters.
    ///
    /// # Errors
    /// See [`TimeId::check_plausible`].
    pub fn check_position(self, typed: &str) -> Result<(), String> {
        self.time().map_or(Ok(()), |_| TimeId::check_plausible(typed))
    }

    /// Like [`Self::check_position`], for a position before which all entries are deleted or skipped.
    ///
    /// # Errors
    /// Also a number beyond the year 2286, unless the stream's own ids are of that size.
    pub fn check_cut(self, typed: &str) -> Result<(), String> {
        let number: u64 = typed.trim().parse().unwrap_or(0);
        let is_like_ids = self.0.ms >= PLAUSIBLE_TIMES_MS.end && number / 10 <= self.0.ms;
        if number < PLAUSIBLE_TIMES_MS.end || is_like_ids {
            return self.check_position(typed);
        }
        let meant =
            [number / 1000, number / 1_000_000].into_iter().find(|ms| PLAUSIBLE_TIMES_MS.contains(ms));
        let question =
            meant.map(|ms| format!(" Did you mean {ms}, which is {} UTC?", rivermark_output::human::utc(ms)));
        Err(format!(
            "a number is read as milliseconds, so {number} is beyond the year 2286.{} For the id, write {number}-0",
            question.unwrap_or_default()
        ))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        EntryId::parse(String::deserialize(deserializer)?.as_bytes(), 0).map(Self).map_err(D::Error::custom)
    }
}
