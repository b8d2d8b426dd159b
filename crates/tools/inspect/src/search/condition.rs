//! The grammar of conditions, such as `status = paid and payload.items[*].price > 100`.
//!
//! ```text
//! conditions = condition { ( "and" | "&&" ) condition }
//! condition  = path [ operator value ]
//! ```

use std::cmp::Ordering;

use rivermark_commands::path::{OPERATOR_CHARACTERS, Parser, Path, SyntaxError};
use rivermark_types::IsoTime;

use super::decimal::Decimal;

const CONDITIONS_MAX: usize = 8;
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

pub(super) struct Condition {
    pub path: Path,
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

pub(super) fn parse(text: &str) -> Result<Vec<Condition>, SyntaxError> {
    let mut parser = Parser { rest: text };
    let mut conditions = vec![condition(&mut parser)?];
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
        conditions.push(condition(&mut parser)?);
    }
    Ok(conditions)
}

fn condition(parser: &mut Parser<'_>) -> Result<Condition, SyntaxError> {
    parser.skip_space();
    let path = parser.path()?;
    parser.skip_space();
    let predicate = if parser.take("~") {
        Predicate::Contains(value(parser)?.0)
    } else if let Some((_, orderings)) = OPERATORS.into_iter().find(|(spelling, _)| parser.take(spelling)) {
        Predicate::Compares(orderings, operand(parser, orderings)?)
    } else {
        Predicate::Exists
    };
    Ok(Condition { path, predicate })
}

fn operand(parser: &mut Parser<'_>, orderings: &[Ordering]) -> Result<Operand, SyntaxError> {
    parser.skip_space();
    let is_quoted = parser.rest.starts_with(['"', '\'']);
    let ambiguous =
        parser.error("a number such as 1000.5, a time such as 2026-02-09T10:00, or text in quotes");
    let (text, number) = value(parser)?;
    let is_ordered = *orderings != [Ordering::Equal] && *orderings != [Ordering::Less, Ordering::Greater];
    // As text, `1,000`, `-1h` or `01/02/2026` would be ordered character by character.
    let digits = text.strip_prefix(['+', '-', '.', '$']).unwrap_or(&text);
    let looks_numeric =
        digits.starts_with(|c: char| c.is_ascii_digit()) && !text.bytes().all(|byte| byte.is_ascii_digit());
    Ok(match (number, IsoTime::parse(text.as_bytes())) {
        (Some(number), _) => Operand::Number(number, unix_ms(text.as_bytes())),
        (None, Some(time)) => Operand::Time(time),
        _ if is_ordered && !is_quoted && (looks_numeric || text.starts_with("now")) => {
            return Err(ambiguous);
        }
        _ => Operand::Text(text),
    })
}

/// The text, and its number unless it has quotes.
fn value(parser: &mut Parser<'_>) -> Result<(String, Option<Decimal>), SyntaxError> {
    parser.skip_space();
    if let Some(text) = parser.quoted()? {
        return Ok((text, None));
    }
    // A misspelt operator, such as `=>`, must not become part of the value.
    let is_operator = parser.rest.starts_with(OPERATOR_CHARACTERS);
    let word = if is_operator { None } else { parser.word(|c| !c.is_whitespace())? };
    let word = word.ok_or_else(|| parser.error("a value"))?;
    let number = Decimal::parse(word.as_bytes());
    Ok((word, number))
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
