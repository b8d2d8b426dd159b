//! Decides whether an entry matches a search, and where.

use std::cmp::Ordering;
use std::fmt;
use std::ops::Range;

use memchr::memmem;
use serde::{Deserialize, Serialize};

use super::condition::{self, Condition, Operand, Predicate, SyntaxError};
use super::decimal::Decimal;
use super::json::{self, Step};
use crate::text::Text;

const FILTER_BYTES_MAX: usize = 1024;

/// What to search for, as the user wrote it. An entry must satisfy all of it.
///
/// Unknown fields are refused, so that a node never ignores a filter of a later release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Filter {
    /// Text that any value contains, ignoring the case of ASCII letters.
    pub contains: Option<Text>,
    /// Conditions on fields, and on the JSON in them.
    pub conditions: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FilterError {
    TooLong,
    Syntax { expected: String, rest: String },
}

impl fmt::Display for FilterError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Syntax { expected, rest } = self else {
            return write!(f, "a filter has at most {FILTER_BYTES_MAX} bytes: search for a part of it");
        };
        let place = if rest.is_empty() { "the end".to_owned() } else { format!("`{}`", Text::of(rest)) };
        write!(f, "invalid condition: expected {expected} at {place}. An example is `payload.order.id = 42`")
    }
}

impl std::error::Error for FilterError {}

impl Filter {
    pub fn is_empty(&self) -> bool {
        self.contains.is_none() && self.conditions.is_none()
    }

    /// # Errors
    /// No node would accept this filter.
    pub fn validate(&self) -> Result<(), FilterError> {
        self.compile().map(drop)
    }

    pub(super) fn compile(&self) -> Result<Matcher, FilterError> {
        let lengths =
            [self.contains.as_ref().map(|text| text.0.len()), self.conditions.as_ref().map(String::len)];
        if lengths.into_iter().flatten().any(|length| length > FILTER_BYTES_MAX) {
            return Err(FilterError::TooLong);
        }
        let conditions = self.conditions.as_deref().map(condition::parse).transpose();
        let conditions =
            conditions.map_err(|SyntaxError { expected, rest }| FilterError::Syntax { expected, rest });
        Ok(Matcher { contains: self.contains.clone(), conditions: conditions?.unwrap_or_default() })
    }
}

pub(super) struct Matcher {
    contains: Option<Text>,
    conditions: Vec<Condition>,
}

/// The position of a field in its entry, and the bytes of its value that satisfy a part of the filter.
pub(super) type Location = (usize, Range<usize>);

/// Takes the name and the value of a field.
type FindInField<'a> = &'a dyn Fn(&[u8], &[u8]) -> Option<Range<usize>>;

impl Matcher {
    /// One location for each part of the filter, or `None` if the entry does not match.
    pub fn locate<'a, Fields>(&self, fields: impl Fn() -> Fields) -> Option<Vec<Location>>
    where
        Fields: Iterator<Item = (&'a [u8], &'a [u8])>,
    {
        let in_any_field = |find: FindInField<'_>| {
            fields().enumerate().find_map(|(position, (name, value))| Some((position, find(name, value)?)))
        };
        let text = self.contains.iter().map(|text| in_any_field(&|_, value| find_text(value, &text.0)));
        let conditions = self.conditions.iter();
        text.chain(conditions.map(|condition| in_any_field(&|name, value| condition.find(name, value))))
            .collect()
    }
}

/// Ignores the case of ASCII letters.
pub(crate) fn find_text(value: &[u8], text: &[u8]) -> Option<Range<usize>> {
    let start = if text.iter().any(u8::is_ascii_alphabetic) {
        memmem::find(&value.to_ascii_lowercase(), &text.to_ascii_lowercase())
    } else {
        memmem::find(value, text)
    }?;
    Some(start..start + text.len())
}

impl Condition {
    fn find(&self, name: &[u8], value: &[u8]) -> Option<Range<usize>> {
        let path = self.path_within(name)?;
        if path.is_empty() {
            return match &self.predicate {
                Predicate::Contains(text) => find_text(value, text.as_bytes()),
                other => other.accepts(value).then_some(0..value.len()),
            };
        }
        let accepts = |source: &str| match source.starts_with('"') {
            true => {
                serde_json::from_str(source).is_ok_and(|text: String| self.predicate.accepts(text.as_bytes()))
            }
            false => self.predicate.accepts(source.as_bytes()),
        };
        let found = json::find(str::from_utf8(value).ok()?, path, &accepts)?;
        let start = found.as_ptr().addr() - value.as_ptr().addr();
        Some(start..start + found.len())
    }

    /// The rest of the path, if it begins with this field. A name such as `http.status` spans several steps.
    fn path_within(&self, mut name: &[u8]) -> Option<&[Step]> {
        if let [Step::Any, rest @ ..] = &self.path[..] {
            return Some(rest);
        }
        for (position, step) in self.path.iter().enumerate() {
            let Step::Name(part) = step else { break };
            name = name.strip_prefix(part.as_bytes())?;
            if name.is_empty() {
                return Some(&self.path[position + 1..]);
            }
            name = name.strip_prefix(b".")?;
        }
        None
    }
}

impl Predicate {
    fn accepts(&self, value: &[u8]) -> bool {
        match self {
            Self::Exists => true,
            Self::Contains(text) => find_text(value, text.as_bytes()).is_some(),
            Self::Compares(orderings, Operand::Text(text)) => orderings.contains(&value.cmp(text.as_bytes())),
            Self::Compares(orderings, Operand::Number(number)) => match Decimal::parse(value) {
                Some(value) => orderings.contains(&value.compare(number)),
                // Text differs from every number, but is neither less nor greater.
                None => *orderings == [Ordering::Less, Ordering::Greater],
            },
        }
    }
}
