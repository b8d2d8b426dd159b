//! An entry id written as a time: `2026-02-09`, `2026-02-09T10:00:00Z-3`.
//!
//! A time leaves open whatever it does not state, just as Redis's `ms` leaves open the sequence number. Which
//! id it stands for then depends on where it is used. With a sequence number it stands for one id, whose
//! milliseconds are the first of the time.
//!
//! The dashes within a date cause no ambiguity: the date is read first and always has three numbers, of four,
//! two and two digits. A dash after that starts the sequence number. After a clock, a sign starts the zone,
//! so there a sequence number needs a zone before it (`10:00Z-5`, never `10:00-5`).

use chrono::{DateTime, NaiveDate};

use crate::entry_id::{EntryId, parse_u64};
use crate::iso_time::IsoTime;

/// In milliseconds, smaller numbers are times before September 2001. No stream with ids from a clock is that old.
const PLAUSIBLE_MS_MIN: u64 = 1_000_000_000_000;

/// The ids that a time, with or without a sequence number, stands for: all from the first to the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeId {
    first: EntryId,
    last: EntryId,
    names_one_ms: bool,
}

impl TimeId {
    /// Reads `<time>` or `<time>-<u64>`. Returns `None` for anything else, and for times before 1970, which
    /// no id can have.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let mut rest = text;
        let time = IsoTime::take(&mut rest)?;
        let first_ms = u64::try_from(time.first_ms()).ok()?;
        let last_ms = u64::try_from(time.last_ms()).ok()?;
        match rest.split_first() {
            None => Some(Self {
                first: EntryId::new(first_ms, 0),
                last: EntryId::new(last_ms, u64::MAX),
                names_one_ms: first_ms == last_ms,
            }),
            // `Mon Feb 9 11:00:00 2026-0100` ends with an offset that lacks its blank.
            Some((b'-', [b'0', _, ..])) if text[0].is_ascii_alphabetic() => None,
            Some((b'-', seq)) => {
                let id = EntryId::new(first_ms, parse_u64(seq).ok()?);
                Some(Self { first: id, last: id, names_one_ms: true })
            }
            Some(_) => None,
        }
    }

    /// Parses the value of a flag or a form field: a time, an id, `-` or `+`.
    ///
    /// # Errors
    /// The text is none of these. The message says what to write instead.
    pub fn parse_argument(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let bytes = text.as_bytes();
        let ids = match bytes {
            b"-" => Some((EntryId::MIN, EntryId::MIN)),
            b"+" => Some((EntryId::MAX, EntryId::MAX)),
            _ => EntryId::parse(bytes, 0).ok().zip(EntryId::parse(bytes, u64::MAX).ok()),
        };
        let plain = ids.map(|(first, last)| Self { first, last, names_one_ms: true });
        plain.or_else(|| Self::parse(bytes)).ok_or_else(|| {
            let is_zone = |word: &&str| IsoTime::parse(text.replace(*word, "UTC").as_bytes()).is_some();
            let mut words =
                text.split(' ').filter(|word| word.starts_with(char::is_alphabetic) && *word != "UTC");
            match words.find(is_zone) {
                Some(zone) => {
                    format!("the zone `{zone}` is ambiguous: write its UTC offset instead, such as +01:00")
                }
                None => format!(
                    "`{text}` is neither an id such as 1770631200000-0 nor a time such as 2026-02-09T10:00"
                ),
            }
        })
    }

    /// Checks that a bare number makes sense as a time. Seconds or a date without dashes would select everything.
    ///
    /// # Errors
    /// The number is implausibly small. The message suggests the time that was probably meant.
    pub fn check_plausible(text: &str) -> Result<(), String> {
        let Some(number) = text.trim().parse().ok().filter(|number| (1..PLAUSIBLE_MS_MIN).contains(number))
        else {
            return Ok(());
        };
        let day = DateTime::from_timestamp_millis(number.cast_signed()).unwrap_or_default().date_naive();
        let question = match intended_time(number) {
            Some(time) => format!("Did you mean {time}?"),
            None => "Did you mean a time, such as 2026-02-09T10:00?".to_owned(),
        };
        Err(format!(
            "a number is read as milliseconds, so {number} would mean {day}. {question} For the id, write {number}-0"
        ))
    }

    pub fn first(self) -> EntryId {
        self.first
    }

    pub fn last(self) -> EntryId {
        self.last
    }

    /// The id, for use where a single entry is meant. `None` if the time spans more than a millisecond. A
    /// missing sequence number is zero, as in a plain id.
    pub fn exact(self) -> Option<EntryId> {
        self.names_one_ms.then_some(self.first)
    }
}

/// The time that a number names if it is `YYYY`, `YYYYMMDD`, `YYYYMMDDhhmm` or seconds since 1970.
fn intended_time(number: u64) -> Option<String> {
    let date = |digits: u64| {
        let digits = u32::try_from(digits).ok().filter(|digits| (1970..2200).contains(&(digits / 10_000)))?;
        NaiveDate::from_ymd_opt((digits / 10_000).cast_signed(), digits / 100 % 100, digits % 100)
    };
    match number {
        1970..2200 => Some(format!("{number}-01-01")),
        1_000_000_000..10_000_000_000 => {
            Some(format!("{:?}", DateTime::from_timestamp(number.cast_signed(), 0)?))
        }
        10_000_000_000.. => {
            let time =
                date(number / 10_000)?.and_hms_opt((number / 100 % 100) as u32, (number % 100) as u32, 0)?;
            Some(format!("{time:?}"))
        }
        _ => date(number).map(|date| date.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const DAY: u64 = 1_770_595_200_000;

    #[test]
    fn reads_times_with_and_without_sequence_numbers() {
        let check = |text: &str, first: (u64, u64), last: (u64, u64), is_exact: bool| {
            let id = TimeId::parse(text.as_bytes()).unwrap_or_else(|| panic!("{text:?} is an id"));
            assert_eq!(id.first(), EntryId::new(first.0, first.1), "{text:?}");
            assert_eq!(id.last(), EntryId::new(last.0, last.1), "{text:?}");
            assert_eq!(id.exact(), is_exact.then_some(id.first()), "{text:?}");
        };
        check("2026-02-09", (DAY, 0), (DAY + 86_399_999, u64::MAX), false);
        check("2026-02-09-1", (DAY, 1), (DAY, 1), true);
        check("2026-02-09-0500", (DAY, 500), (DAY, 500), true);
        check("2026-02-09T00:00Z", (DAY, 0), (DAY + 59_999, u64::MAX), false);
        check("2026-02-09T00:00Z-7", (DAY, 7), (DAY, 7), true);
        check("2026-02-09T02:00+02:00-7", (DAY, 7), (DAY, 7), true);
        check("2026-02-09T00:00:00.001Z", (DAY + 1, 0), (DAY + 1, u64::MAX), true);
        check("2026-02-09T00:00:00.001999Z", (DAY + 1, 0), (DAY + 1, u64::MAX), true);
        check("2026-02-08T19:00-0500", (DAY, 0), (DAY + 59_999, u64::MAX), false);
        check("2026-02-09 02:00:00 +0200-7", (DAY, 7), (DAY, 7), true);
        check("2026-02-09 00:00:00 UTC", (DAY, 0), (DAY + 999, u64::MAX), false);
        check("1970-01-01-18446744073709551615", (0, u64::MAX), (0, u64::MAX), true);
    }

    #[test]
    fn rejects_invalid_ids() {
        for text in [
            "",
            "-",
            "+",
            "2026-02-09-",
            "2026-02-09--1",
            "2026-02-09-1-1",
            "2026-02-09-x",
            "Mon Feb 9 11:00:00 2026-0100",
            "2026-02-09-*",
            "2026-02-09-18446744073709551616",
            "2026-02-09T10:00-5",
            "2026-02-09T10:00Z-",
            "1969-12-31",
            "1970-01-01T00:00+00:01",
            "(2026-02-09",
            "2026-02-09 -1",
        ] {
            assert_eq!(TimeId::parse(text.as_bytes()), None, "{text:?}");
        }
    }

    #[test]
    fn an_invalid_argument_gets_a_specific_error() {
        let refusal = |text| TimeId::parse_argument(text).expect_err(text);
        assert!(refusal("Mon Feb  9 10:00:00 CST 2026").starts_with("the zone `CST`"));
        assert!(refusal("2026-02-09 10:00 Europe/Rome").starts_with("the zone `Europe/Rome`"));
        assert!(refusal("1969-02-09 10:00 UTC").contains("neither an id"));
        assert!(refusal("yesterday").contains("neither an id"));
    }

    #[test]
    fn an_implausible_number_gets_a_suggestion() {
        for (text, meant) in [
            ("1770631200", "would mean 1970-01-21. Did you mean 2026-02-09T10:00:00Z?"),
            ("20260210", "Did you mean 2026-02-10?"),
            ("202602101030", "Did you mean 2026-02-10T10:30:00?"),
            ("2026", "Did you mean 2026-01-01?"),
            ("3600", "such as 2026-02-09T10:00? For the id, write 3600-0"),
        ] {
            let question = TimeId::check_plausible(text).expect_err(text);
            assert!(question.contains(meant), "{question}");
        }
        for text in ["0", "1770631200000", "1770631200-0", "1970-01-02", "-"] {
            assert_eq!(TimeId::check_plausible(text), Ok(()), "{text}");
        }
    }

    proptest! {
        #[test]
        fn no_text_is_a_plain_id_and_a_time(text in "[0-9]{1,5}(-[0-9]{1,3}){0,3}") {
            let plain = EntryId::parse(text.as_bytes(), 0).is_ok();
            prop_assert!(!plain || TimeId::parse(text.as_bytes()).is_none());
        }

        #[test]
        fn a_sequence_number_makes_one_id(day in 1u32..28, seq: u64) {
            let text = format!("2026-03-{day:02}");
            let with = TimeId::parse(format!("{text}-{seq}").as_bytes()).expect("an id");
            let without = TimeId::parse(text.as_bytes()).expect("an id");
            prop_assert_eq!(with.exact(), Some(EntryId::new(without.first().ms, seq)));
        }
    }
}
