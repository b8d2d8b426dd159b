//! The grammar of conditions, such as `status = paid and payload.items[*].price > 100`.
//!
//! ```text
//! conditions = condition { ( "and" | "&&" ) condition }
//! condition  = path [ operator value ]
//! path       = ( name | "$" | "*" ) { "." ( name | "*" ) | "[" ( index | "*" | quoted ) "]" }
//! ```

use std::cmp::Ordering;

use rivermark_types::IsoTime;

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
    /// With the Unix time that it may stand for.
    Number(Decimal, Option<i64>),
    Time(IsoTime),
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
        let word = if word.starts_with("&&") { "&&" } else { word };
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
            Predicate::Compares(orderings, self.operand(orderings)?)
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

    fn operand(&mut self, orderings: &[Ordering]) -> Result<Operand, SyntaxError> {
        self.skip_space();
        let is_quoted = self.rest.starts_with(['"', '\'']);
        let ambiguous =
            self.error("a number such as 1000.5, a time such as 2026-02-09T10:00, or text in quotes");
        let (text, number) = self.value()?;
        let is_ordered = *orderings != [Ordering::Equal] && *orderings != [Ordering::Less, Ordering::Greater];
        // As text, `1,000`, `-1h` or `01/02/2026` would be ordered character by character.
        let digits = text.strip_prefix(['+', '-', '.', '$']).unwrap_or(&text);
        let looks_numeric = digits.starts_with(|c: char| c.is_ascii_digit())
            && !text.bytes().all(|byte| byte.is_ascii_digit());
        Ok(match (number, IsoTime::parse(text.as_bytes())) {
            (Some(number), _) => Operand::Number(number, unix_ms(text.as_bytes())),
            (None, Some(time)) => Operand::Time(time),
            _ if is_ordered && !is_quoted && (looks_numeric || text.starts_with("now")) => {
                return Err(ambiguous);
            }
            _ => Operand::Text(text),
        })
    }

    /// A name or a value without quotes. It is refused if it seems to group or to join conditions in another syntax.
    fn word(&mut self, accepts: fn(char) -> bool) -> Result<Option<String>, SyntaxError> {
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

    /// The text, and its number unless it has quotes.
    fn value(&mut self) -> Result<(String, Option<Decimal>), SyntaxError> {
        self.skip_space();
        if let Some(text) = self.quoted()? {
            return Ok((text, None));
        }
        // A misspelt operator, such as `=>`, must not become part of the value.
        let is_operator = self.rest.starts_with(OPERATOR_CHARACTERS);
        let word = if is_operator { None } else { self.word(|c| !c.is_whitespace())? };
        let word = word.ok_or_else(|| self.error("a value"))?;
        let number = Decimal::parse(word.as_bytes());
        Ok((word, number))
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

/// A Unix time after 1973 in seconds, milliseconds, microseconds or nanoseconds. Its size tells the unit.
pub(super) fn unix_ms(value: &[u8]) -> Option<i64> {
    let text = str::from_utf8(value).ok()?;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let (whole, fraction): (i64, f64) = (whole.parse().ok()?, format!("0.{fraction}").parse().ok()?);
    match whole.checked_ilog10()? {
        8..11 if fraction < 1.0 => Some(whole * 1000 + (fraction * 1000.0).round() as i64),
        11..14 => Some(whole),
        14..17 => Some(whole / 1000),
        17.. => Some(whole / 1_000_000),
        _ => None,
    }
}
