//! Follows a path through JSON text, in one pass. No tree is built, so numbers keep their digits and repeated names all count.

use std::borrow::Cow;
use std::fmt;

use serde::de::{DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::Step;

/// The source text of the first value at the path that `accepts`. Invalid JSON has no values.
pub fn find<'a>(json: &'a [u8], path: &[Step], accepts: &dyn Fn(&str) -> bool) -> Option<&'a str> {
    let mut parser =
        serde_json::Deserializer::from_str(str::from_utf8(json).ok()?.trim_start_matches('\u{feff}'));
    let found = Search { path, accepts }.deserialize(&mut parser).ok()?;
    parser.end().ok()?;
    found
}

/// The text of a string, and the source of any other value. `None` for a string with an invalid escape.
pub fn text_of(source: &str) -> Option<Cow<'_, str>> {
    if source.starts_with('"') {
        serde_json::from_str(source).ok().map(|Text(text)| text)
    } else {
        Some(source.into())
    }
}

/// A string that is copied only if it has escapes.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

#[derive(Clone, Copy)]
struct Search<'a> {
    path: &'a [Step],
    accepts: &'a dyn Fn(&str) -> bool,
}

impl Search<'_> {
    fn below(self) -> Self {
        Self { path: &self.path[1..], ..self }
    }
}

impl<'de> DeserializeSeed<'de> for Search<'_> {
    type Value = Option<&'de str>;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Self::Value, D::Error> {
        if !self.path.is_empty() {
            return parser.deserialize_any(self);
        }
        let source = <&RawValue>::deserialize(parser)?.get();
        Ok((self.accepts)(source).then_some(source))
    }
}

/// Objects and arrays are visited to their ends, because the parser fails if anything is left. No path leads into other values.
impl<'de> Visitor<'de> for Search<'_> {
    type Value = Option<&'de str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some(Text(name)) = members.next_key()? {
            let is_on_path = match &self.path[0] {
                Step::Name(wanted) => *wanted == name,
                Step::Index(_) => false,
                Step::Any => true,
            };
            if is_on_path && found.is_none() {
                found = members.next_value_seed(self.below())?;
            } else {
                members.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        for index in 0.. {
            let is_on_path = self.path[0] == Step::Any || self.path[0] == Step::Index(index);
            if is_on_path && found.is_none() {
                let Some(below) = elements.next_element_seed(self.below())? else { break };
                found = below;
            } else if elements.next_element::<IgnoredAny>()?.is_none() {
                break;
            }
        }
        Ok(found)
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_str<E>(self, _: &str) -> Result<Self::Value, E> {
        Ok(None)
    }
}
