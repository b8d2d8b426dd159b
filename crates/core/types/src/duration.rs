//! Durations: `90`, `1.5s`, `250 ms`, `1h30m`, `2 days`.

use std::time::Duration;

/// A number alone stands for seconds.
///
/// # Errors
/// The message says what a duration looks like.
pub fn parse(text: &str) -> Result<Duration, String> {
    let invalid = || format!("`{text}` is not a duration such as 30s, 10m, 1h30m or 2d");
    let whole = text.trim().to_ascii_lowercase();
    let mut rest = whole.as_str();
    let mut total = Duration::ZERO;
    loop {
        let (number, after) = split_after(rest, |c| c.is_ascii_digit() || c == '.');
        let (unit, after) = split_after(after.trim_start(), char::is_alphabetic);
        let unit_nanos: u64 = match unit {
            "" if number == whole => 1_000_000_000,
            "us" | "µs" => 1000,
            "ms" => 1_000_000,
            "s" | "sec" | "secs" | "second" | "seconds" => 1_000_000_000,
            "m" | "min" | "mins" | "minute" | "minutes" => 60_000_000_000,
            "h" | "hr" | "hrs" | "hour" | "hours" => 3_600_000_000_000,
            "d" | "day" | "days" => 86_400_000_000_000,
            "w" | "week" | "weeks" => 604_800_000_000_000,
            _ => return Err(invalid()),
        };
        total = multiple(number, unit_nanos).and_then(|part| total.checked_add(part)).ok_or_else(invalid)?;
        rest = after.trim_start();
        if rest.is_empty() {
            return Ok(total);
        }
    }
}

/// For policies, where a mistake deletes data. The stream machine uses it too, so what it accepts may change only with the cluster's
/// version.
///
/// # Errors
/// The errors of [`parse`], and `M` as the largest unit, which other brokers read as months.
pub fn parse_unambiguous(text: &str) -> Result<Duration, String> {
    let (number, after) = split_after(text.trim(), |c| c.is_ascii_digit() || c == '.');
    match (split_after(after.trim_start(), char::is_alphabetic).0, number.parse::<f64>()) {
        ("M", Ok(months)) => Err(format!(
            "`{text}` is ambiguous: write {number}m for minutes, or {}d for months",
            months * 30.0
        )),
        _ => parse(text),
    }
}

/// For flags that count whole seconds. Rounds up.
///
/// # Errors
/// The errors of [`parse`].
pub fn parse_seconds(text: &str) -> Result<u64, String> {
    parse(text).map(|duration| duration.as_secs().saturating_add(u64::from(duration.subsec_nanos() > 0)))
}

/// Calculates without floats, so that `0.3s` is a whole number of milliseconds.
fn multiple(number: &str, unit_nanos: u64) -> Option<Duration> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = [whole, fraction].concat().parse().ok()?;
    let nanos =
        digits.checked_mul(unit_nanos.into())? / 10u128.checked_pow(fraction.len().try_into().ok()?)?;
    Some(Duration::new((nanos / 1_000_000_000).try_into().ok()?, (nanos % 1_000_000_000) as u32))
}

fn split_after(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_takes_no_months_for_minutes() {
        let refusal = "`6M` is ambiguous: write 6m for minutes, or 180d for months";
        assert_eq!(parse_unambiguous("6M"), Err(refusal.to_owned()));
        assert!([" 1.5 M", "1M15d"].iter().all(|text| parse_unambiguous(text).is_err()));
        for text in ["90m", "90 MIN", "1H30M"] {
            assert_eq!(parse_unambiguous(text), Ok(Duration::from_secs(5400)), "{text}");
        }
    }

    #[test]
    fn one_duration_has_many_spellings() {
        for text in
            ["90", " 90s\r", "1.5m", "1.5 MIN", "90000ms", "1m30s", "1 minute 30 seconds", "0h1m30s", ".025h"]
        {
            assert_eq!(parse(text), Ok(Duration::from_secs(90)), "{text}");
        }
        assert_eq!(parse("0.3s"), Ok(Duration::from_millis(300)));
        assert_eq!(["0", "1ms", "1w"].map(parse_seconds), [Ok(0), Ok(1), Ok(604_800)]);
    }

    #[test]
    fn ambiguous_durations_are_rejected() {
        for text in [
            "",
            "s",
            ".",
            "-1",
            "1h30",
            "1 2",
            "1.2.3s",
            "1,5s",
            "inf",
            "1 month",
            "é",
            "99999999999999999999999d",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
