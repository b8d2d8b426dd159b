//! The grammar of paths. The conditions of a search build on it.
//!
//! ```text
//! path = ( name | "$" | "*" ) { "." ( name | "*" ) | "[" ( index | "*" | quoted ) "]" }
//! ```

use super::{Path, Step};

/// Bounds the recursion that follows a path.
const STEPS_MAX: usize = 16;
pub const OPERATOR_CHARACTERS: [char; 5] = ['=', '!', '<', '>', '~'];

/// What the parser expected, and the text that it found instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    pub expected: String,
    pub rest: String,
}

pub struct Parser<'a> {
    pub rest: &'a str,
}

impl<'a> Parser<'a> {
    pub fn path(&mut self) -> Result<Path, SyntaxError> {
        let is_root = self.rest.strip_prefix('$').is_some_and(|rest| !rest.starts_with(is_name_character));
        let mut path = vec![if is_root && self.take("$") { Step::Any } else { self.member("a field name")? }];
        while self.rest.starts_with(['.', '[']) {
            if path.len() == STEPS_MAX {
                return Err(self.error(&format!("a path of at most {STEPS_MAX} steps")));
            }
            path.push(if self.take(".") { self.member("a name or `*`")? } else { self.subscript()? });
        }
        Ok(Path(path))
    }

    fn member(&mut self, expected: &str) -> Result<Step, SyntaxError> {
        if self.take("*") {
            return Ok(Step::Any);
        }
        let name = match self.quoted()? {
            None => self.word(is_name_character)?,
            quoted => quoted,
        };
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

    /// A name or a value without quotes. It is refused if it seems to group or to join conditions in another syntax.
    pub fn word(&mut self, accepts: fn(char) -> bool) -> Result<Option<String>, SyntaxError> {
        let end = self.rest.find(|c| !accepts(c)).unwrap_or(self.rest.len());
        let word = self.rest[..end].split("&&").next().unwrap_or_default();
        let joins =
            word.split_once([',', ';', '&', '|']).is_some_and(|(_, rest)| rest.contains(OPERATOR_CHARACTERS));
        let is_unbalanced = word.matches('(').count() != word.matches(')').count();
        if joins
            || is_unbalanced
            || word.contains("||")
            || word.ends_with([',', ';'])
            || word.starts_with(['(', '‘', '“', '„', '`'])
        {
            return Err(
                self.error("`and` between conditions, or straight quotes around text with punctuation,")
            );
        }
        self.take(word);
        Ok((!word.is_empty()).then(|| word.to_owned()))
    }

    /// A JSON string, or text between single quotes, which has no escapes.
    pub fn quoted(&mut self) -> Result<Option<String>, SyntaxError> {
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

    pub fn take(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(prefix) else { return false };
        self.rest = rest;
        true
    }

    fn take_while(&mut self, accepts: fn(char) -> bool) -> Option<&'a str> {
        let taken;
        (taken, self.rest) = self.rest.split_at(self.rest.find(|c| !accepts(c)).unwrap_or(self.rest.len()));
        (!taken.is_empty()).then_some(taken)
    }

    pub fn skip_space(&mut self) -> &'a str {
        self.rest = self.rest.trim_start();
        self.rest
    }

    pub fn error(&self, expected: &str) -> SyntaxError {
        SyntaxError { expected: expected.to_owned(), rest: self.rest.to_owned() }
    }
}

fn is_name_character(c: char) -> bool {
    !c.is_whitespace()
        && !OPERATOR_CHARACTERS.contains(&c)
        && !matches!(c, '.' | '[' | ']' | '"' | '\'' | '*')
}
