//! Paths into the JSON in the fields of an entry, such as `payload.items[0].price`.
//!
//! Replicas follow the paths of policies, so a change to what a path finds needs a new cluster version.

pub mod json;
mod parser;

pub use self::parser::{OPERATOR_CHARACTERS, Parser, SyntaxError};

/// Begins at the entry, so its first step selects fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Path(Vec<Step>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Name(String),
    Index(usize),
    /// Every member or element.
    Any,
}

impl Path {
    /// Spaces around the path are ignored.
    ///
    /// # Errors
    /// The message says what was expected.
    pub fn parse(text: &[u8]) -> Result<Self, String> {
        let invalid =
            |expected: &str| format!("expected {expected} in the path. An example is payload.order.id");
        let mut parser = Parser { rest: str::from_utf8(text).map_err(|_| invalid("UTF-8"))?.trim() };
        let path = parser.path().map_err(|error| invalid(&error.expected))?;
        if parser.rest.is_empty() {
            Ok(path)
        } else {
            Err(invalid("quotes around a name with spaces or punctuation"))
        }
    }

    /// The rest of the path, if it begins with this field. A name such as `http.status` spans several steps.
    pub fn within(&self, mut field: &[u8]) -> Option<&[Step]> {
        if let [Step::Any, rest @ ..] = &self.0[..] {
            return Some(rest);
        }
        for (position, step) in self.0.iter().enumerate() {
            let Step::Name(part) = step else { break };
            field = field.strip_prefix(part.as_bytes())?;
            if field.is_empty() {
                return Some(&self.0[position + 1..]);
            }
            field = field.strip_prefix(b".")?;
        }
        None
    }
}
