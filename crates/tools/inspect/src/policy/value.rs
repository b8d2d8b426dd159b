//! The values of options, as people type and read them. What is shown can be typed again, and means exactly the same.

use std::ops::RangeInclusive;

use rivermark_commands::path::Path;
use rivermark_commands::policy::{Filter, Notation};
use rivermark_input::duration;
use rivermark_output::human;
use rivermark_types::limits::{BACKOFF_STEPS_MAX, POLICY_COUNT_MAX, POLICY_MS_MAX, POLICY_NAME_BYTES_MAX};
use rivermark_types::size::{self, Units};
use serde::{Deserialize, Serialize};

use crate::text::Text;

const OFF: &str = "off";
/// These words read like "no name", and would silently become one.
const NO_NAMES: [&str; 11] = [OFF, "none", "no", "false", "null", "nil", "0", "disabled", "-", "''", "\"\""];

/// Numbers have the unit of the command's argument.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Value {
    Number(u64),
    Steps(Vec<u64>),
    Flag(bool),
    Name(Option<Text>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A number of `unit_ms`, up to `max`.
    Duration {
        unit_ms: u64,
        min: u64,
        max: u64,
    },
    Steps,
    Count,
    /// A count that cannot be switched off.
    Limit {
        default: u64,
    },
    Size,
    Flag {
        default: bool,
    },
    Name,
    Path,
    Filter(Notation),
}

impl Value {
    /// As an argument of a command.
    pub(super) fn argument(&self) -> Text {
        match self {
            Self::Number(number) => Text::of(number.to_string()),
            Self::Steps(steps) => Text::of(steps.iter().map(u64::to_string).collect::<Vec<_>>().join(",")),
            Self::Flag(flag) => Text::of(if *flag { "1" } else { "0" }),
            Self::Name(name) => name.clone().unwrap_or_default(),
        }
    }
}

impl Kind {
    /// The value with which an option does nothing.
    pub fn off(self) -> Value {
        match self {
            Self::Duration { .. } | Self::Count | Self::Size => Value::Number(0),
            Self::Steps => Value::Steps(vec![0]),
            Self::Flag { default } => Value::Flag(default),
            Self::Limit { default } => Value::Number(default),
            Self::Name | Self::Path | Self::Filter(_) => Value::Name(None),
        }
    }

    /// An empty text switches the option off. So does `off`, unless it is ambiguous.
    pub fn parse(self, typed: &Text) -> Result<Value, String> {
        let shown = typed.to_string();
        let word = shown.trim();
        match self {
            Self::Name | Self::Path | Self::Filter(_) if typed.0.len() > POLICY_NAME_BYTES_MAX => {
                Err(format!("the text is longer than {POLICY_NAME_BYTES_MAX} bytes"))
            }
            Self::Name | Self::Path
                if NO_NAMES.contains(&&*word.to_ascii_lowercase())
                    || (word.is_empty() && !shown.is_empty()) =>
            {
                Err(format!(
                    "`{shown}` is ambiguous: leave the value empty ('' in a shell) to switch the option off, or choose another name"
                ))
            }
            // For the other options of retention, `off` stops the deleting. For `retain-acked`, it would start it.
            Self::Flag { default: true } if word.eq_ignore_ascii_case(OFF) => {
                Err(format!("`{word}` is ambiguous: write yes to keep the entries, or no to delete them"))
            }
            Self::Name => Ok(Value::Name(Some(typed.clone()).filter(|name| !name.0.is_empty()))),
            Self::Flag { default } => match word.to_ascii_lowercase().as_str() {
                "" => Ok(Value::Flag(default)),
                "yes" | "true" | "on" | "1" => Ok(Value::Flag(true)),
                "no" | "false" | OFF | "0" => Ok(Value::Flag(false)),
                _ => Err(format!("`{word}` is neither yes nor no")),
            },
            Self::Limit { .. } if word.is_empty() => Ok(self.off()),
            Self::Limit { .. } => {
                let count = word.parse().ok().filter(|count| (1..=POLICY_COUNT_MAX).contains(count));
                count
                    .map(Value::Number)
                    .ok_or_else(|| format!("`{word}` is not a whole number from 1 to {POLICY_COUNT_MAX}"))
            }
            _ if matches!(word, "" | "0") || word.eq_ignore_ascii_case(OFF) => Ok(self.off()),
            Self::Duration { unit_ms, min, max } => {
                parse_duration(word, unit_ms, min..=max).map(Value::Number)
            }
            Self::Path => Path::parse(&typed.0).map(|_| Value::Name(Some(typed.clone()))),
            Self::Filter(notation) => Filter::parse(&typed.0, notation)
                .map(|_| Value::Name(Some(typed.clone())))
                .map_err(|error| error.to_string()),
            Self::Steps => parse_steps(word).map(Value::Steps),
            Self::Count => {
                let count = word.parse().ok().filter(|count| *count <= POLICY_COUNT_MAX);
                let invalid = || format!("`{word}` is not a whole number from 0 to {POLICY_COUNT_MAX}");
                count.map(Value::Number).ok_or_else(invalid)
            }
            Self::Size => size::parse(word, Units::Redis)
                .map(Value::Number)
                .map_err(|_| format!("`{word}` is not a size such as 500mb or 1gb")),
        }
    }

    /// What [`Self::parse`] reads as this value.
    pub fn typed(self, value: &Value) -> Text {
        Text::of(match (self, value) {
            (_, Value::Name(name)) => return name.clone().unwrap_or_default(),
            (_, Value::Flag(flag)) => if *flag { "yes" } else { "no" }.to_owned(),
            (_, Value::Steps(steps)) => {
                steps.iter().map(|ms| human::exact_duration(*ms)).collect::<Vec<_>>().join(",")
            }
            (_, Value::Number(0)) => String::new(),
            (Self::Duration { unit_ms, .. }, Value::Number(number)) => {
                human::exact_duration(number.saturating_mul(unit_ms))
            }
            (Self::Size, Value::Number(bytes)) => human::exact_size(*bytes),
            (_, Value::Number(number)) => number.to_string(),
        })
    }
}

/// How long a pause lasts, in milliseconds. Zero ends it.
pub fn parse_pause(typed: &str) -> Result<u64, String> {
    parse_duration(typed.trim(), 1, 0..=POLICY_MS_MAX)
}

fn parse_steps(word: &str) -> Result<Vec<u64>, String> {
    let steps = word.split(',').map(|step| parse_duration(step.trim(), 1, 0..=POLICY_MS_MAX));
    let steps: Vec<u64> = steps.collect::<Result<_, _>>()?;
    if steps.len() > BACKOFF_STEPS_MAX {
        return Err(format!("{} steps are too many: use at most {BACKOFF_STEPS_MAX}", steps.len()));
    }
    Ok(steps)
}

/// A number needs a unit, because the commands would take it as milliseconds, and the other flags as seconds.
fn parse_duration(word: &str, unit_ms: u64, range: RangeInclusive<u64>) -> Result<u64, String> {
    let nanos = duration::parse_unambiguous(word)?.as_nanos();
    if nanos > 0 && !word.ends_with(char::is_alphabetic) {
        return Err(format!("`{word}` needs a unit, as in {word}s or {word}m"));
    }
    let unit_nanos = u128::from(unit_ms) * 1_000_000;
    let shown = |units| human::exact_duration(units * unit_ms);
    let units = u64::try_from(nanos / unit_nanos).ok().filter(|units| nanos == 0 || range.contains(units));
    match units {
        None => Err(format!("`{word}` is not between {} and {}", shown(*range.start()), shown(*range.end()))),
        Some(_) if nanos % unit_nanos != 0 => Err(format!("`{word}` is not a multiple of {}", shown(1))),
        Some(units) => Ok(units),
    }
}
