//! The grammar of conditions, such as `status = paid and payload.items[*].price > 100`.
//!
//! ```text
//! conditions = condition { ( "and" | "&&" ) condition }
//! condition  = path [ operator value ]
//! ```

use std::cell::{Cell, OnceCell};
use std::cmp::Ordering;
use std::ops::Range;

use rivermark_commands::path::{OPERATOR_CHARACTERS, Parser, Path, Step, SyntaxError, json};
use rivermark_types::IsoTime;
use serde::de::IgnoredAny;

use crate::decode::{Decoded, SEARCHED_BYTES_MAX, decode};
use crate::search::decimal::Decimal;
use crate::search::excerpt::Excerpt;
use crate::search::text::find_text;
use crate::text::Text;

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

/// Decides whether an entry matches a search, and where.
impl Predicate {
    fn find(&self, path: &[Step], value: &[u8], attempt: &Attempt) -> Option<Range<usize>> {
        let accepts = |value: &[u8]| {
            let verdict = self.accepts(value);
            attempt.note(match verdict {
                // The miss counts only if the rest of the JSON turns out to be invalid.
                Some(true) => Miss::Undecoded,
                Some(false) => Miss::Differs,
                None => Miss::Incomparable,
            });
            verdict == Some(true)
        };
        if path.is_empty() {
            let Self::Contains(text) = self else { return accepts(value).then_some(0..value.len()) };
            attempt.note(Miss::Differs);
            return find_text(value, text.as_bytes());
        }
        let accepts_json = |source: &str| json::text_of(source).is_some_and(|text| accepts(text.as_bytes()));
        let json = str::from_utf8(value).ok()?.trim_start_matches('\u{feff}');
        let Some(found) = json::find(value, path, &accepts_json) else {
            // Python writes NaN, for example.
            let is_invalid =
                || json.starts_with(['{', '[']) && serde_json::from_str::<IgnoredAny>(json).is_err();
            attempt.note(if attempt.miss.get() == Miss::NoField && is_invalid() {
                Miss::Undecoded
            } else {
                Miss::NoField
            });
            return None;
        };
        let start = found.as_ptr().addr() - value.as_ptr().addr();
        Some(start..start + found.len())
    }

    /// `None` if the value cannot be ordered against the operand.
    fn accepts(&self, value: &[u8]) -> Option<bool> {
        let (orderings, operand) = match self {
            Self::Exists => return Some(true),
            Self::Contains(text) => return Some(find_text(value, text.as_bytes()).is_some()),
            Self::Compares(orderings, operand) => (*orderings, operand),
        };
        let is_not_equal = *orderings == [Ordering::Less, Ordering::Greater];
        let ordering = match operand {
            Operand::Text(text) => Some(value.cmp(text.as_bytes())),
            Operand::Number(number, time) => Decimal::parse(value)
                .map(|value| value.compare(number))
                .or_else(|| time.and_then(|time| Some(IsoTime::parse(value)?.first_ms().cmp(&time)))),
            Operand::Time(time) => {
                IsoTime::parse(value).map(IsoTime::first_ms).or_else(|| unix_ms(value)).map(|ms| {
                    // A day equals each of its moments, but `>` counts from its beginning, as in SQL.
                    let is_within = (time.first_ms()..=time.last_ms()).contains(&ms);
                    if is_within && *orderings != [Ordering::Greater] {
                        Ordering::Equal
                    } else {
                        ms.cmp(&time.first_ms())
                    }
                })
            }
        };
        match ordering {
            Some(ordering) => Some(orderings.contains(&ordering)),
            // Text differs from every number and time, but is neither less nor greater.
            None if is_not_equal || *orderings == [Ordering::Equal] => Some(is_not_equal),
            None => None,
        }
    }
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
    let whole: i64 = whole.parse().ok()?;
    let fraction: f64 = format!("0.{fraction}").parse().ok()?;
    match whole.checked_ilog10()? {
        8..11 if fraction < 1.0 => Some(whole * 1000 + (fraction * 1000.0).round() as i64),
        11..14 => Some(whole),
        14..17 => Some(whole / 1000),
        17.. => Some(whole / 1_000_000),
        _ => None,
    }
}

pub(crate) struct Matcher {
    pub(super) contains: Option<Text>,
    pub(super) conditions: Vec<Condition>,
}

/// Why an entry does not match. Of several reasons, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Miss {
    NoField,
    Differs,
    Incomparable,
    Undecoded,
}

/// Searches the readable form of a value.
type FindInValue<'a> = &'a dyn Fn(&[u8]) -> Option<Range<usize>>;

struct Field<'a> {
    position: usize,
    name: &'a [u8],
    stored: &'a [u8],
    decoded: OnceCell<Option<Decoded>>,
}

/// The state of matching one entry.
struct Attempt {
    miss: Cell<Miss>,
    /// How many more bytes may be decompressed.
    budget: Cell<usize>,
}

impl Matcher {
    /// One excerpt for each part of the filter.
    pub fn locate<'a>(
        &self,
        fields: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    ) -> Result<Vec<Excerpt>, Miss> {
        let field = |(position, (name, stored))| Field { position, name, stored, decoded: OnceCell::new() };
        let fields: Vec<Field<'_>> = fields.enumerate().map(field).collect();
        let attempt = Attempt { miss: Cell::new(Miss::Differs), budget: Cell::new(SEARCHED_BYTES_MAX) };
        let text = self.contains.iter().map(|text| {
            fields
                .iter()
                .find_map(|field| attempt.find(field, !is_text(&text.0), &|value| find_text(value, &text.0)))
        });
        let conditions = self.conditions.iter().map(|condition| {
            attempt.miss.set(Miss::NoField);
            fields.iter().find_map(|field| {
                let path = condition.path.within(field.name)?;
                attempt.find(field, false, &|value| condition.predicate.find(path, value, &attempt))
            })
        });
        text.chain(conditions).map(|found| found.ok_or(attempt.miss.get())).collect()
    }
}

impl Attempt {
    /// A search for bytes that are no text also applies to the stored form.
    fn find(&self, field: &Field<'_>, is_bytes: bool, find: FindInValue<'_>) -> Option<Excerpt> {
        let decoded = field.decoded.get_or_init(|| {
            let decoded = (self.budget.get() > 0).then(|| decode(field.stored, self.budget.get()))??;
            self.budget.set(self.budget.get().saturating_sub(decoded.bytes.len()));
            Some(decoded)
        });
        let (value, encoding) =
            decoded.as_ref().map_or((field.stored, None), |it| (&it.bytes, Some(it.encoding)));
        let search =
            |value, encoding| Some(Excerpt::of(field.position, field.name, value, find(value)?, encoding));
        let found = search(value, encoding)
            .or_else(|| (is_bytes && decoded.is_some()).then(|| search(field.stored, None))?);
        if found.is_none() && (decoded.as_ref().is_some_and(|it| !it.is_complete) || !is_text(value)) {
            self.note(Miss::Undecoded);
        }
        found
    }

    fn note(&self, miss: Miss) {
        self.miss.set(self.miss.get().max(miss));
    }
}

/// Protobuf is often valid UTF-8, but has control characters. Coloured log lines have ESC.
fn is_text(value: &[u8]) -> bool {
    str::from_utf8(value).is_ok() && !value.iter().any(|byte| *byte < b' ' && !b"\t\n\r\x1b".contains(byte))
}
