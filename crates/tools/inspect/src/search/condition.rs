//! The grammar of conditions, such as `status = paid and payload.items[*].price > 100`.
//!
//! ```text
//! conditions = condition { "and" condition }
//! condition  = path [ operator value ]
//! path       = ( name | "$" | "*" ) { "." ( name | "*" ) | "[" ( index | "*" | quoted ) "]" }
//! ```

use std::cmp::Ordering;

use super::decimal::Decimal;
use super::json::Step;

const CONDITIONS_MAX: usize = 8;
/// Each step parses the value that it enters once more.
const STEPS_MAX: usize = 16;

/// Longer spellings come before their prefixes.
const OPERATORS: [(&str, &[Ordering]); 7] = [
    ("==", &[Ordering::Equal]),
    ("=", &[Ordering::Equal]),
    ("!=", &[Ordering::Less, Ordering::Greater]),
    ("<=", &[Ordering::Less, Ordering::Equal]),
    ("<", &[Ordering::Less]),
    (">=", &[Ordering::Greater, Ordering::Equal]),
    (">", &[Ordering::Greater]),
];
const OPERATOR_CHARACTERS: [char; 5] = ['=', '!', '<', '>', '~'];

pub(super) struct Condition {
    /// Begins at the entry, so its first step selects fields.
    pub path: Vec<Step>,
    pub predicate: Predicate,
}

pub(super) enum Predicate {
    Exists,
    Contains(String),
    /// The value must relate to the operand in one of these ways.
    Compares(&'static [Ordering], Operand),
}

pub(super) enum Operand {
    Number(Decimal),
    Text(String),
}

/// What the parser expected, and the text that it found instead.
pub(super) struct SyntaxError {
    pub expected: String,
    pub rest: String,
}

pub(super) fn parse(text: &str) -> Result<Vec<Condition>, SyntaxError> {
    let mut parser = Parser { rest: text };
    let mut conditions = vec![parser.condition()?];
    while !parser.skip_space().is_empty() {
        let word = parser.rest.split(char::is_whitespace).next().unwrap_or_default();
        if !word.eq_ignore_ascii_case("and") && word != "&&" {
            return Err(parser.error(match conditions[conditions.len() - 1].predicate {
                Predicate::Exists => "an operator (=, !=, <, <=, >, >= or ~) or `and`",
                _ => "`and`, or quotes around a value with spaces,",
            }));
        }
        if conditions.len() == CONDITIONS_MAX {
            return Err(parser.error(&format!("at most {CONDITIONS_MAX} conditions")));
        }
        parser.take(word);
        conditions.push(parser.condition()?);
    }
    Ok(conditions)
}

struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn condition(&mut self) -> Result<Condition, SyntaxError> {
        self.skip_space();
        let path = self.path()?;
        self.skip_space();
        let predicate = if self.take("~") {
            Predicate::Contains(self.value()?.0)
        } else if let Some((_, orderings)) = OPERATORS.into_iter().find(|(spelling, _)| self.take(spelling)) {
            let (text, number) = self.value()?;
            Predicate::Compares(orderings, number.map_or(Operand::Text(text), Operand::Number))
        } else {
            Predicate::Exists
        };
        Ok(Condition { path, predicate })
    }

    fn path(&mut self) -> Result<Vec<Step>, SyntaxError> {
        let is_root = self.rest.strip_prefix('$').is_some_and(|rest| !rest.starts_with(is_name_character));
        let mut path = vec![if is_root && self.take("$") { Step::Any } else { self.member("a field name")? }];
        while self.rest.starts_with(['.', '[']) {
            if path.len() == STEPS_MAX {
                return Err(self.error(&format!("a path of at most {STEPS_MAX} steps")));
            }
            path.push(if self.take(".") { self.member("a name or `*`")? } else { self.subscript()? });
        }
        Ok(path)
    }

    fn member(&mut self, expected: &str) -> Result<Step, SyntaxError> {
        if self.take("*") {
            return Ok(Step::Any);
        }
        let name = self.quoted()?.or_else(|| self.take_while(is_name_character).map(str::to_owned));
        name.map(Step::Name).ok_or_else(|| self.error(expected))
    }

    fn subscript(&mut self) -> Result<Step, SyntaxError> {
        self.take("[");
        let invalid = self.error("an index from 0, `*` or a name in quotes");
        let step = if self.take("*") {
            Step::Any
        } else if let Some(name) = self.quoted()? {
            Step::Name(name)
        } else {
            let digits = self.take_while(|c| c.is_ascii_digit());
            Step::Index(digits.and_then(|digits| digits.parse().ok()).ok_or(invalid)?)
        };
        if self.take("]") { Ok(step) } else { Err(self.error("`]`")) }
    }

    /// The text, and its number unless it has quotes.
    fn value(&mut self) -> Result<(String, Option<Decimal>), SyntaxError> {
        self.skip_space();
        if let Some(text) = self.quoted()? {
            return Ok((text, None));
        }
        // A misspelt operator, such as `=>`, must not become part of the value.
        let is_operator = self.rest.starts_with(OPERATOR_CHARACTERS);
        let word = if is_operator { None } else { self.take_while(|c| !c.is_whitespace()) };
        let word = word.ok_or_else(|| self.error("a value"))?;
        Ok((word.to_owned(), Decimal::parse(word.as_bytes())))
    }

    /// A JSON string, or text between single quotes, which has no escapes.
    fn quoted(&mut self) -> Result<Option<String>, SyntaxError> {
        let parsed = if let Some(inside) = self.rest.strip_prefix('\'') {
            inside.split_once('\'').map(|(text, rest)| (text.to_owned(), rest))
        } else if self.rest.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
            strings.next().and_then(Result::ok).map(|text| (text, &self.rest[strings.byte_offset()..]))
        } else {
            return Ok(None);
        };
        let (text, rest) = parsed.ok_or_else(|| self.error("a closing quote, and only JSON's escapes,"))?;
        self.rest = rest;
        Ok(Some(text))
    }

    fn take(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).inspect(|rest| self.rest = rest).is_some()
    }

    fn take_while(&mut self, accepts: fn(char) -> bool) -> Option<&'a str> {
        let taken;
        (taken, self.rest) = self.rest.split_at(self.rest.find(|c| !accepts(c)).unwrap_or(self.rest.len()));
        (!taken.is_empty()).then_some(taken)
    }

    fn skip_space(&mut self) -> &'a str {
        self.rest = self.rest.trim_start();
        self.rest
    }

    fn error(&self, expected: &str) -> SyntaxError {
        SyntaxError { expected: expected.to_owned(), rest: self.rest.to_owned() }
    }
}

fn is_name_character(c: char) -> bool {
    !c.is_whitespace()
        && !OPERATOR_CHARACTERS.contains(&c)
        && !matches!(c, '.' | '[' | ']' | '"' | '\'' | '*')
}
