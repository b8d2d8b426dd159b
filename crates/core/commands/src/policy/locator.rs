//! Finds the value of an entry by which a group orders or filters it.

use std::borrow::Cow;

use crate::path::{Path, Step, json};

/// How an option names a value. A field may have any name, so the text alone cannot say.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Notation {
    #[default]
    Field,
    Path,
}

crate::wire_enum! { Notation { 0 => Field, 1 => Path } }

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Locator<'a> {
    /// Only the field's first occurrence in an entry counts.
    Field(&'a [u8]),
    Path(Path),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Searched {
    Accepted,
    /// The path goes through all elements of an array that has none. The entry has no value, but it fits the path.
    EmptyArray,
    Nothing,
}

impl<'a> Locator<'a> {
    /// # Errors
    /// The path is invalid.
    pub fn new(text: &'a [u8], notation: Notation) -> Result<Self, String> {
        match notation {
            Notation::Field => Ok(Self::Field(text)),
            Notation::Path => Path::parse(text).map(Self::Path),
        }
    }

    /// The entry's key for ordering. JSON's `null` is none, or all entries without a key would wait for each other.
    pub fn key_of<'e>(
        &self,
        mut fields: impl Iterator<Item = (&'e [u8], &'e [u8])>,
    ) -> Option<Cow<'e, [u8]>> {
        match self {
            Self::Field(field) => fields.find(|(name, _)| name == field).map(|(_, value)| value.into()),
            Self::Path(path) => fields.find_map(|(name, value)| {
                let steps = path.within(name)?;
                if steps.is_empty() {
                    return Some(value.into());
                }
                Some(match json::text_of(json::find(value, steps, &|source| source != "null")?)? {
                    Cow::Borrowed(text) => text.as_bytes().into(),
                    Cow::Owned(text) => text.into_bytes().into(),
                })
            }),
        }
    }

    /// Searches an entry for a value that `accepts`.
    pub fn search<'e>(
        &self,
        fields: impl Iterator<Item = (&'e [u8], &'e [u8])>,
        accepts: &dyn Fn(&[u8]) -> bool,
    ) -> Searched {
        let Self::Path(path) = self else {
            let is_accepted = self.key_of(fields).is_some_and(|value| accepts(&value));
            return if is_accepted { Searched::Accepted } else { Searched::Nothing };
        };
        let accepts_json = |source: &str| json::text_of(source).is_some_and(|text| accepts(text.as_bytes()));
        let mut result = Searched::Nothing;
        for (name, value) in fields {
            let Some(steps) = path.within(name) else { continue };
            let is_accepted = if steps.is_empty() {
                accepts(value)
            } else {
                json::find(value, steps, &accepts_json).is_some()
            };
            if is_accepted {
                return Searched::Accepted;
            }
            if meets_empty_array(value, steps) {
                result = Searched::EmptyArray;
            }
        }
        result
    }
}

fn meets_empty_array(value: &[u8], steps: &[Step]) -> bool {
    let is_empty = |source: &str| source.strip_prefix('[').is_some_and(|rest| rest.trim_start() == "]");
    let wildcard = steps.iter().position(|step| *step == Step::Any);
    wildcard.is_some_and(|wildcard| json::find(value, &steps[..wildcard], &is_empty).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(path: &str, value: &str) -> Option<String> {
        let locator = Locator::new(path.as_bytes(), Notation::Path).expect(path);
        let key = locator.key_of([(&b"other"[..], &b"1"[..]), (b"body", value.as_bytes())].into_iter())?;
        Some(String::from_utf8_lossy(&key).into_owned())
    }

    #[test]
    fn a_key_does_not_depend_on_how_its_json_is_written() {
        for json in
            [r#"{"id":42}"#, "\u{feff} {\n \"x\": [1e999], \"id\" : \"42\" }\r\n", r#"{"\u0069d":"\u00342"}"#]
        {
            for path in ["body.id", " $.id ", "body['id']"] {
                assert_eq!(key(path, json).as_deref(), Some("42"), "{path} in {json}");
            }
        }
        assert_eq!(
            key("body[*].id", r#"[1, "x", {"id": null}, {"id": 9007199254740993}]"#).as_deref(),
            Some("9007199254740993")
        );
        assert_eq!(key("body", "null").as_deref(), Some("null"));
    }

    #[test]
    fn null_and_invalid_json_have_no_key() {
        for json in [r#"{"id":null}"#, r#"{"id":1"#, r#"{"id":1} x"#, "42", "", r#"{"a":{"id":1}}"#] {
            assert_eq!(key("body.id", json), None, "{json}");
        }
    }

    #[test]
    fn only_the_path_is_limited_in_depth() {
        let nested = format!(r#"{{"a":{}{},"id":1}}"#, "[".repeat(1 << 20), "]".repeat(1 << 20));
        assert_eq!(key("body.id", &nested).as_deref(), Some("1"));
        let path = |steps: usize| format!("body.a{}", "[0]".repeat(steps - 2));
        assert!(key(&path(16), &nested).is_some());
        assert!(Path::parse(path(17).as_bytes()).expect_err("too long").contains("16 steps"));
    }
}
