//! What a search looks for.

use std::fmt;

use rivermark_commands::path::SyntaxError;
use serde::{Deserialize, Serialize};

use crate::search::condition::{self, Matcher};
use crate::text::Text;

const FILTER_BYTES_MAX: usize = 1024;

/// What to search for, as the user wrote it. An entry must satisfy all of it.
///
/// Unknown fields are refused, so that a node never ignores a filter of a later release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Filter {
    /// Text that any value contains, ignoring case.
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

    pub(crate) fn compile(&self) -> Result<Matcher, FilterError> {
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
