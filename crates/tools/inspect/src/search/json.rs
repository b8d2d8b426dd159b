//! Follows a path through JSON text. No tree is built, so numbers keep their digits and repeated names all count.

use std::fmt;

use serde::Deserializer;
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Name(String),
    Index(usize),
    /// Every member or element.
    Any,
}

/// The source text of the first value at the path that `accepts`. Invalid JSON has no values.
pub(super) fn find<'a>(json: &'a str, path: &[Step], accepts: &dyn Fn(&str) -> bool) -> Option<&'a str> {
    let Some((step, rest)) = path.split_first() else { return accepts(json).then_some(json) };
    let mut parser = serde_json::Deserializer::from_str(json);
    let found = parser.deserialize_any(Children { step, rest, accepts }).ok()??;
    parser.end().ok().map(|()| found)
}

/// Visits an object or an array to its end, because the parser fails if any of it is left.
struct Children<'a> {
    step: &'a Step,
    rest: &'a [Step],
    accepts: &'a dyn Fn(&str) -> bool,
}

impl<'de> Visitor<'de> for Children<'_> {
    type Value = Option<&'de str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some((name, value)) = members.next_entry::<String, &RawValue>()? {
            if found.is_none() && (*self.step == Step::Any || *self.step == Step::Name(name)) {
                found = find(value.get(), self.rest, self.accepts);
            }
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self::Value, A::Error> {
        let (mut found, mut index) = (None, 0);
        while let Some(value) = elements.next_element::<&RawValue>()? {
            if found.is_none() && (*self.step == Step::Any || *self.step == Step::Index(index)) {
                found = find(value.get(), self.rest, self.accepts);
            }
            index += 1;
        }
        Ok(found)
    }
}
