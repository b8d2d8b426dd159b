//! Times as people write them and programs print them. `docs/reference/commands.md` lists the forms.
//!
//! ```text
//! time  = date [ ("T" | "t" | " ") clock [ zone ] ]
//! date  = YYYY "-" MM "-" DD
//! clock = hh ":" mm [ ":" ss [ ("." | ",") 1*9 DIGIT ] ]
//! zone  = "Z" | "z" | ("+" | "-") hh [ [":"] mm ]
//! ```
//!
//! The strict grammar is the profile of ISO 8601 that RFC 3339 describes, with a few more forms. In the full
//! grammar, every strict time keeps its meaning.
//!
//! A time without a zone is in UTC. Leap seconds and hour 24 are rejected, as they have no milliseconds of
//! their own in the time since 1970.

use std::ops::RangeInclusive;

use chrono::{Datelike, Month, NaiveDate, NaiveTime, Timelike, Weekday};

use crate::score::Score;

const DAY_MS: u32 = 86_400_000;
const MINUTE_MS: u32 = 60_000;
const SECOND_MS: u32 = 1000;
const NANOS_PER_MS: u32 = 1_000_000;

/// The span that a written time stands for: a day, a minute, a second or a fraction of one. Years are 0 to
/// 9999 of the Gregorian calendar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IsoTime {
    /// The first millisecond of the span, since 1970.
    first_ms: i64,
    /// Nanoseconds beyond `first_ms`; below a million.
    nanos: u32,
    /// The length of the span in milliseconds. It is 0 if the time is written more precisely than that, and
    /// is therefore an instant.
    span_ms: u32,
}

/// A position in a text. Every reading step returns `None` if the text is not a time.
#[derive(Clone, Copy)]
struct Cursor<'a>(&'a [u8]);

impl IsoTime {
    /// Reads a text that consists of a time and nothing else but white space around it.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let mut text = text.trim_ascii();
        let time = Self::take(&mut text)?;
        text.is_empty().then_some(time)
    }

    /// Takes a time off the front, as much of the text as belongs to it. A sign after a clock starts a zone;
    /// after a date or an offset, a sign is not part of the time.
    pub fn take(text: &mut &[u8]) -> Option<Self> {
        let mut cursor = Cursor(text);
        let time = cursor.printed_time()?;
        *text = cursor.0;
        Some(time)
    }

    /// Reads only the strict grammar. It must never change: shards of earlier cluster versions replicate results that
    /// depend on it.
    pub(crate) fn parse_strict(text: &[u8]) -> Option<Self> {
        let mut cursor = Cursor(text);
        let date = cursor.date(b'-')?;
        let time = match cursor.byte() {
            None => Self::new(date, Clock::WHOLE_DAY, 0),
            Some(b'T' | b't' | b' ') => {
                let hour = cursor.digits(2)?;
                Self::new(date, cursor.clock_after(hour)?, cursor.zone()?)
            }
            Some(_) => return None,
        };
        cursor.0.is_empty().then_some(time)
    }

    fn new(date: NaiveDate, clock: Clock, zone_s: i64) -> Self {
        let seconds = date.and_time(clock.time).and_utc().timestamp() - zone_s;
        let first_ms = seconds * 1000 + i64::from(clock.nanos / NANOS_PER_MS);
        Self { first_ms, nanos: clock.nanos % NANOS_PER_MS, span_ms: clock.span_ms }
    }

    /// The first millisecond of the span, since 1970.
    pub fn first_ms(self) -> i64 {
        self.first_ms
    }

    /// The last millisecond of the span, since 1970.
    pub fn last_ms(self) -> i64 {
        self.first_ms + i64::from(self.span_ms.max(1)) - 1
    }

    /// The first moment of the span.
    pub fn first_score(self) -> Score {
        let ms = self.first_ms as f64 + f64::from(self.nanos) / f64::from(NANOS_PER_MS);
        Score::new(ms).expect("a time is a number")
    }

    /// The last score within the span.
    pub fn last_score(self) -> Score {
        if self.span_ms == 0 {
            return self.first_score();
        }
        let end = Score::new((self.last_ms() + 1) as f64).expect("a time is a number");
        end.predecessor().expect("a time is finite")
    }
}

/// A time of day.
struct Clock {
    /// In whole seconds.
    time: NaiveTime,
    /// Nanoseconds within the second.
    nanos: u32,
    span_ms: u32,
}

impl Clock {
    const WHOLE_DAY: Self = Self { time: NaiveTime::MIN, nanos: 0, span_ms: DAY_MS };
}

impl Cursor<'_> {
    fn date(&mut self, separator: u8) -> Option<NaiveDate> {
        let year = self.digits(4)?;
        self.expect(separator)?;
        let month = self.digits(2)?;
        self.expect(separator)?;
        let day = self.digits(2)?;
        NaiveDate::from_ymd_opt(i32::try_from(year).ok()?, month, day)
    }

    /// Reads the rest of a clock whose hour has been read.
    fn clock_after(&mut self, hour: u32) -> Option<Clock> {
        self.expect(b':')?;
        let minute = self.digits(2)?;
        let mut second = 0;
        let mut nanos = 0;
        let mut span_ms = MINUTE_MS;
        if self.skip(b':') {
            second = self.digits(2)?;
            span_ms = SECOND_MS;
            if self.skip(b'.') || self.skip(b',') {
                (nanos, span_ms) = self.fraction()?;
            }
        }
        let time = NaiveTime::from_hms_opt(hour, minute, second)?;
        Some(Clock { time, nanos, span_ms })
    }

    /// Reads a fraction of a second. Returns its nanoseconds, and how many milliseconds its last digit stands
    /// for.
    fn fraction(&mut self) -> Option<(u32, u32)> {
        let length = self.0.iter().take_while(|byte| byte.is_ascii_digit()).count();
        if !(1..=9).contains(&length) {
            return None;
        }
        let nanos = self.digits(length)? * 10u32.pow(9 - length as u32);
        Some((nanos, SECOND_MS / 10u32.pow(length.min(4) as u32)))
    }

    /// Reads a zone. Returns its offset in seconds east of Greenwich.
    fn zone(&mut self) -> Option<i64> {
        let sign = match self.0.first() {
            Some(b'Z' | b'z') => {
                self.byte()?;
                return Some(0);
            }
            Some(b'+') => 1,
            Some(b'-') => -1,
            _ => return Some(0),
        };
        self.byte()?;
        let hours = self.digits(2)?;
        let minutes = if self.skip(b':') || self.0.first().is_some_and(u8::is_ascii_digit) {
            self.digits(2)?
        } else {
            0
        };
        (hours < 24 && minutes < 60).then(|| sign * i64::from(hours * 3600 + minutes * 60))
    }

    /// Reads exactly this many decimal digits, at most nine.
    fn digits(&mut self, count: usize) -> Option<u32> {
        let (digits, rest) = self.0.split_at_checked(count)?;
        let value = digits.iter().try_fold(0u32, |value, byte| {
            byte.is_ascii_digit().then(|| value * 10 + u32::from(byte - b'0'))
        })?;
        self.0 = rest;
        Some(value)
    }

    fn byte(&mut self) -> Option<u8> {
        let (byte, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(*byte)
    }

    fn expect(&mut self, wanted: u8) -> Option<()> {
        self.skip(wanted).then_some(())
    }

    fn skip(&mut self, wanted: u8) -> bool {
        let found = self.0.first() == Some(&wanted);
        if found {
            self.0 = &self.0[1..];
        }
        found
    }
}

/// The forms in which common programs print times: ISO 8601 with blanks and zone names, and dates with English month names.
///
/// Nothing is guessed. Numeric dates that do not begin with the year and two-digit years are rejected, and so are zone
/// abbreviations without an offset: CST is in Chicago, Havana and Shanghai.
impl<'a> Cursor<'a> {
    fn printed_time(&mut self) -> Option<IsoTime> {
        let weekday: Option<Weekday> = self.attempt(|cursor| {
            let weekday = cursor.word().parse().ok()?;
            cursor.separator().map(|()| weekday)
        });
        let (date, clock, zone_s) = self
            .attempt(Self::date_then_clock)
            .or_else(|| self.attempt(Self::clock_before_year))
            .or_else(|| self.attempt(Self::basic_format))?;
        weekday.is_none_or(|weekday| weekday == date.weekday()).then(|| IsoTime::new(date, clock, zone_s))
    }

    /// `2026-02-09 10:00:00 +0100`, `09 Feb 2026 10:00:00 GMT`, `Feb 9, 2026, 10:00 AM`, or the date alone.
    fn date_then_clock(&mut self) -> Option<(NaiveDate, Clock, i64)> {
        let date = self
            .attempt(|cursor| cursor.date(b'-'))
            .or_else(|| self.attempt(|cursor| cursor.date(b'/')))
            .or_else(|| self.attempt(Self::named_date))?;
        let clock = self.attempt(|cursor| {
            if !cursor.skip(b'T') && !cursor.skip(b't') {
                cursor.separator()?;
            }
            cursor.printed_clock()
        });
        match clock {
            Some(clock) => Some((date, clock, self.printed_zone()?.unwrap_or(0))),
            None => Some((date, Clock::WHOLE_DAY, 0)),
        }
    }

    /// C's `asctime`. `date` puts the zone before the year, and Git after it.
    fn clock_before_year(&mut self) -> Option<(NaiveDate, Clock, i64)> {
        let (month, day) = self.month_and_day()?;
        self.blanks()?;
        let clock = self.printed_clock()?;
        let early_zone = self.printed_zone()?;
        self.blanks()?;
        let date = self.year_of(month, day)?;
        let zone_s = early_zone.or_else(|| self.attempt(Self::separate_zone));
        Some((date, clock, zone_s.unwrap_or(0)))
    }

    /// `20260209T100000Z`. Without its clock, it would be a number.
    fn basic_format(&mut self) -> Option<(NaiveDate, Clock, i64)> {
        let date = NaiveDate::from_ymd_opt(self.digits(4)?.cast_signed(), self.digits(2)?, self.digits(2)?)?;
        self.expect(b'T')?;
        let time = NaiveTime::from_hms_opt(self.digits(2)?, self.digits(2)?, self.digits(2)?)?;
        let (nanos, span_ms) = if self.skip(b'.') { self.fraction()? } else { (0, SECOND_MS) };
        Some((date, Clock { time, nanos, span_ms }, self.zone()?))
    }

    fn named_date(&mut self) -> Option<NaiveDate> {
        let (month, day) = self.month_and_day()?;
        if !self.skip(b'-') {
            self.separator()?;
        }
        self.year_of(month, day)
    }

    /// `Feb 9`, `9 February` or `09-Feb`.
    fn month_and_day(&mut self) -> Option<(Month, u32)> {
        if let Some(day) = self.number(1..=2) {
            if !self.skip(b'-') {
                self.blanks()?;
            }
            return Some((self.word().parse().ok()?, day));
        }
        let month = self.word().parse().ok()?;
        self.blanks()?;
        Some((month, self.number(1..=2)?))
    }

    fn year_of(&mut self, month: Month, day: u32) -> Option<NaiveDate> {
        NaiveDate::from_ymd_opt(self.number(4..=4)?.cast_signed(), month.number_from_month(), day)
    }

    fn printed_clock(&mut self) -> Option<Clock> {
        let hour = self.number(1..=2)?;
        let clock = self.clock_after(hour)?;
        let hours_added = self.attempt(|cursor| {
            cursor.blanks();
            match cursor.word() {
                "AM" | "am" => Some(0),
                "PM" | "pm" => Some(12),
                _ => None,
            }
        });
        match hours_added {
            None => Some(clock),
            Some(_) if !(1..=12).contains(&hour) => None,
            Some(added) => Some(Clock { time: clock.time.with_hour(hour % 12 + added)?, ..clock }),
        }
    }

    /// Reads the zone after a clock, in seconds east of Greenwich. The inner `None` means that there is no zone.
    fn printed_zone(&mut self) -> Option<Option<i64>> {
        if !self.is_at_sign() {
            return Some(self.attempt(Self::separate_zone));
        }
        let zone_s = self.offset()?;
        self.skip_zone_suffixes();
        Some(Some(zone_s))
    }

    /// ` +0100`, `Z`, ` UTC`, ` GMT+0100`, or ` CET +01:00` as Rails prints it.
    fn separate_zone(&mut self) -> Option<i64> {
        let has_blank = self.blanks().is_some();
        let name = self.word();
        let is_utc = ["UTC", "GMT", "UT"].iter().any(|utc| utc.eq_ignore_ascii_case(name));
        let later_offset = |cursor: &mut Self| cursor.blanks().and_then(|()| cursor.offset());
        let zone_s = match name {
            "" if has_blank => self.offset()?,
            "Z" | "z" => 0,
            _ if is_utc && self.is_at_sign() => {
                self.attempt(Self::offset).or_else(|| self.one_digit_offset())?
            }
            _ if is_utc => self.attempt(later_offset).unwrap_or(0),
            _ if is_abbreviation(name) => later_offset(self)?,
            _ => return None,
        };
        self.skip_zone_suffixes();
        Some(zone_s)
    }

    /// An offset of the strict grammar. PostgreSQL and Python add seconds for local mean times.
    fn offset(&mut self) -> Option<i64> {
        let sign = if *self.0.first().filter(|_| self.is_at_sign())? == b'-' { -1 } else { 1 };
        let zone_s = self.zone()?;
        let seconds = self.attempt(|cursor| {
            cursor.expect(b':')?;
            cursor.digits(2).filter(|seconds| *seconds < 60)
        });
        Some(zone_s + sign * i64::from(seconds.unwrap_or(0)))
    }

    /// The end of `UTC+2` or `GMT+5:30`.
    fn one_digit_offset(&mut self) -> Option<i64> {
        let sign = if self.byte()? == b'-' { -1 } else { 1 };
        let hours = self.number(1..=1)?;
        let minutes = if self.skip(b':') { self.digits(2).filter(|minutes| *minutes < 60)? } else { 0 };
        Some(sign * i64::from(hours * 3600 + minutes * 60))
    }

    /// Skips suffixes that programs add to an offset: the zone's name, and Go's monotonic clock reading.
    fn skip_zone_suffixes(&mut self) {
        self.attempt(|cursor| {
            if cursor.skip(b'[') {
                return cursor.skip_past(b']');
            }
            cursor.blanks()?;
            if cursor.skip(b'(') {
                cursor.skip_past(b')')
            } else if cursor.is_at_sign() {
                // Go names a zone that has no abbreviation by its offset.
                cursor.offset().map(drop)
            } else {
                is_abbreviation(cursor.word()).then_some(())
            }
        });
        self.attempt(|cursor| {
            cursor.0 = cursor.0.strip_prefix(b" m=+").or_else(|| cursor.0.strip_prefix(b" m=-"))?;
            (!cursor.run_of(|byte| byte.is_ascii_digit() || *byte == b'.').is_empty()).then_some(())
        });
    }

    /// Advances only if `read` succeeds.
    fn attempt<T>(&mut self, read: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let mut ahead = *self;
        let value = read(&mut ahead)?;
        *self = ahead;
        Some(value)
    }

    fn is_at_sign(&self) -> bool {
        matches!(self.0.first(), Some(b'+' | b'-'))
    }

    /// Reads all digits that follow, if their count is in the range.
    fn number(&mut self, count: RangeInclusive<usize>) -> Option<u32> {
        let length = self.0.iter().take_while(|byte| byte.is_ascii_digit()).count();
        if count.contains(&length) { self.digits(length) } else { None }
    }

    fn word(&mut self) -> &'a str {
        str::from_utf8(self.run_of(u8::is_ascii_alphabetic)).unwrap_or_default()
    }

    /// Java and JavaScript put a no-break space before AM and PM.
    fn blanks(&mut self) -> Option<()> {
        let before = self.0.len();
        while let Some(rest) =
            [" ", "\u{a0}", "\u{202f}"].iter().find_map(|blank| self.0.strip_prefix(blank.as_bytes()))
        {
            self.0 = rest;
        }
        (self.0.len() < before).then_some(())
    }

    fn separator(&mut self) -> Option<()> {
        self.skip(b',');
        self.blanks()
    }

    fn skip_past(&mut self, closing: u8) -> Option<()> {
        self.run_of(|byte| *byte != closing);
        self.expect(closing)
    }

    fn run_of(&mut self, belongs: impl Fn(&u8) -> bool) -> &'a [u8] {
        let (run, rest) = self.0.split_at(self.0.iter().take_while(|byte| belongs(byte)).count());
        self.0 = rest;
        run
    }
}

/// The abbreviations of the tz database have three to six letters, and end in T with few exceptions such as MSK and WIB.
fn is_abbreviation(word: &str) -> bool {
    (3..=6).contains(&word.len()) && word.bytes().filter(u8::is_ascii_uppercase).count() >= 3
}

#[cfg(test)]
mod tests {
    use chrono::Datelike;
    use proptest::prelude::*;

    use super::*;

    /// 2026-02-09T00:00:00Z.
    const DAY: i64 = 1_770_595_200_000;
    const HOUR: i64 = 3_600_000;

    #[test]
    fn names_a_span_of_milliseconds() {
        let check = |text: &str, first_ms: i64, last_ms: i64| {
            let time = IsoTime::parse(text.as_bytes()).unwrap_or_else(|| panic!("{text:?} is a time"));
            assert_eq!((time.first_ms(), time.last_ms()), (first_ms, last_ms), "{text:?}");
        };
        check("2026-02-09", DAY, DAY + 24 * HOUR - 1);
        check("2026-02-09T10:00", DAY + 10 * HOUR, DAY + 10 * HOUR + 59_999);
        check("2026-02-09T10:00Z", DAY + 10 * HOUR, DAY + 10 * HOUR + 59_999);
        check("2026-02-09T10:00:00Z", DAY + 10 * HOUR, DAY + 10 * HOUR + 999);
        check("2026-02-09t10:00:00z", DAY + 10 * HOUR, DAY + 10 * HOUR + 999);
        check("2026-02-09 10:00:00", DAY + 10 * HOUR, DAY + 10 * HOUR + 999);
        check("2026-02-09T00:00:00.5Z", DAY + 500, DAY + 599);
        check("2026-02-09T00:00:00.50Z", DAY + 500, DAY + 509);
        check("2026-02-09T00:00:00.500Z", DAY + 500, DAY + 500);
        check("2026-02-09T00:00:00,500Z", DAY + 500, DAY + 500);
        check("2026-02-09T00:00:00.500999999Z", DAY + 500, DAY + 500);
        check("2026-02-09T10:00:00+02:00", DAY + 8 * HOUR, DAY + 8 * HOUR + 999);
        check("2026-02-09T10:00:00+0230", DAY + 7 * HOUR + HOUR / 2, DAY + 7 * HOUR + HOUR / 2 + 999);
        check("2026-02-09T10:00-05", DAY + 15 * HOUR, DAY + 15 * HOUR + 59_999);
        check("2026-02-09T00:00:00.000-23:59", DAY + 24 * HOUR - 60_000, DAY + 24 * HOUR - 60_000);
        check("1970-01-01", 0, 24 * HOUR - 1);
        check("1969-12-31T23:59:59.999Z", -1, -1);
        check("2024-02-29", 1_709_164_800_000, 1_709_164_800_000 + 24 * HOUR - 1);
        check("0000-01-01", -62_167_219_200_000, -62_167_219_200_000 + 24 * HOUR - 1);
        check("9999-12-31T23:59:59.999Z", 253_402_300_799_999, 253_402_300_799_999);
    }

    #[test]
    fn rejects_invalid_times() {
        for text in [
            "",
            "2026",
            "2026-02",
            "20260209",
            "2026-2-9",
            "26-02-09",
            "12026-02-09",
            "-2026-02-09",
            "2026-02-30",
            "2025-02-29",
            "1900-02-29",
            "2026-00-01",
            "2026-13-01",
            "2026-01-00",
            "2026-01-32",
            "2026-02-09T",
            "2026-02-09T10",
            "2026-02-09T1000",
            "2026-02-09T24:00",
            "2026-02-09T23:60",
            "2026-02-09T23:59:60Z",
            "2026-02-09T10:0",
            "2026-02-09T10:00:",
            "2026-02-09T10:00:0",
            "2026-02-09T10:00:00.",
            "2026-02-09T10:00:00.0000000000Z",
            "2026-02-09T10:00.5Z",
            "2026-02-09T10:00:00ZZ",
            "2026-02-09T10:00:00+",
            "2026-02-09T10:00:00+2",
            "2026-02-09T10:00:00+24:00",
            "2026-02-09T10:00:00+02:60",
            "2026-02-09T10:00:00+02:0",
            "2026-02-09T10:00:00+020",
            "2026-02-09Z",
            "2026-02-09+02:00",
            "2026-W07-1",
            "2026-040",
            "２０２６-02-09",
        ] {
            assert_eq!(IsoTime::parse(text.as_bytes()), None, "{text:?}");
        }
    }

    #[test]
    fn takes_no_more_than_the_time() {
        let check = |text: &str, rest: &str| {
            let mut left = text.as_bytes();
            assert!(IsoTime::take(&mut left).is_some(), "{text:?}");
            assert_eq!(left, rest.as_bytes(), "{text:?}");
        };
        check("2026-02-09-1", "-1");
        check("2026-02-09-*", "-*");
        check("2026-02-09T10:00Z-0500", "-0500");
        check("2026-02-09T10:00-0500-7", "-7");
        check("2026-02-09T10:00-05:00-7", "-7");
        check("2026-02-09T10:00+02-7", "-7");
    }

    #[test]
    fn scores_keep_sub_millisecond_precision() {
        let time = |text: &str| IsoTime::parse(text.as_bytes()).expect("a time");
        let score = |ms: f64| Score::new(ms).expect("a number");
        let half = time("2026-02-09T00:00:00.0005Z");
        assert_eq!(
            (half.first_score(), half.last_score()),
            (score(DAY as f64 + 0.5), score(DAY as f64 + 0.5))
        );
        let day = time("2026-02-09");
        assert_eq!(day.first_score(), score(DAY as f64));
        assert!(day.last_score() < time("2026-02-10").first_score());
        assert_eq!(day.last_score().successor(), Some(time("2026-02-10").first_score()));
        assert!(
            time("2026-02-09T23:59:59.999999999").first_score() <= day.last_score().successor().expect("one")
        );
    }

    proptest! {
        #[test]
        fn a_strict_time_keeps_its_meaning(text in "20[0-9]{2}-[01][0-9]-[0-2][0-9]([Tt ][0-2][0-9]:[0-5][0-9](:[0-5][0-9]([.,][0-9]{1,9})?)?([Zz]|[+-][0-2][0-9](:?[0-5][0-9])?)?)?") {
            prop_assert_eq!(IsoTime::parse(text.as_bytes()), IsoTime::parse_strict(text.as_bytes()));
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            let _ = IsoTime::parse(&bytes);
        }

        #[test]
        fn time_like_text_never_panics(text in "[0-9]{4}-[0-9]{2}-[0-9]{2}([Tt ][0-9:.,]{0,14}([Zz]|[+-][0-9:]{0,6})?)?(-[0-9*]{0,3})?") {
            let mut rest = text.as_bytes();
            if let Some(time) = IsoTime::take(&mut rest) {
                prop_assert!(time.first_ms() <= time.last_ms());
                prop_assert!(time.first_score() <= time.last_score());
                let taken = &text.as_bytes()[..text.len() - rest.len()];
                prop_assert_eq!(IsoTime::parse(taken), Some(time));
            }
        }

        #[test]
        fn agrees_with_the_library_on_every_instant(ms in -62_135_596_800_000i64..253_402_300_800_000) {
            let days = ms.div_euclid(86_400_000);
            let of_day = ms.rem_euclid(86_400_000);
            let date = NaiveDate::from_epoch_days(days as i32).expect("within the calendar");
            let text = format!(
                "{:04}-{:02}-{:02}T{:02}:{:02}:{:02}.{:03}Z",
                date.year(), date.month(), date.day(),
                of_day / 3_600_000, of_day / 60_000 % 60, of_day / 1000 % 60, of_day % 1000,
            );
            let time = IsoTime::parse(text.as_bytes()).expect("a time");
            prop_assert_eq!((time.first_ms(), time.last_ms()), (ms, ms));
        }
    }
}

#[cfg(test)]
mod printed_tests {
    use proptest::prelude::*;

    use super::*;

    fn parse(text: &str) -> Option<IsoTime> {
        IsoTime::parse(text.as_bytes())
    }

    #[track_caller]
    fn assert_same(strict: &str, printed: &[(&str, &str)]) {
        let expected = IsoTime::parse_strict(strict.as_bytes()).expect(strict);
        for (program, text) in printed {
            assert_eq!(parse(text), Some(expected), "{program}: {text}");
        }
    }

    #[test]
    fn parses_the_output_of_common_programs() {
        assert_same(
            "2026-02-09T10:00:00Z",
            &[
                ("Ruby, peek", "2026-02-09 10:00:00 UTC"),
                ("Ruby, git --date=iso", "2026-02-09 12:00:00 +0200"),
                ("Rails", "Mon, 09 Feb 2026 11:00:00 CET +01:00"),
                ("Rails", "2026-02-09 10:00:00 UTC +00:00"),
                ("Go", "2026-02-09 10:00:00 +0000 UTC"),
                ("Go", "2026-02-09 07:00:00 -0300 -03 m=-5.25"),
                ("Go", "2026-02-09 20:00:00 +1000 ChST"),
                ("Go's log", "2026/02/09 10:00:00"),
                ("Go's RubyDate", "Mon Feb 09 03:00:00 -0700 2026"),
                ("Git", "Mon Feb 9 11:00:00 2026 +0100"),
                ("PostgreSQL", "2026-02-09 11:00:00+01"),
                ("PostgreSQL", "2026-02-09 09:06:32-00:53:28"),
                ("PostgreSQL", "Mon Feb 09 10:00:00 2026 UTC"),
                ("Python", "2026-02-09 15:30:00+05:30"),
                ("Python's %Z", "2026-02-09 11:00:00 UTC+01:00"),
                ("ctime", "Mon Feb  9 10:00:00 2026\n"),
                ("date", "Mon Feb  9 10:00:00 UTC 2026"),
                ("date", "Mon Feb  9 10:00:00 AM UTC 2026"),
                ("date", "Mon 09 Feb 2026 10:00:00 AM UTC"),
                ("RFC 2822", "Mon, 9 Feb 2026 05:00:00 -0500 (EST)"),
                ("HTTP", "Mon, 09 Feb 2026 10:00:00 GMT"),
                ("cookies", "Monday, 09-Feb-2026 10:00:00 GMT"),
                ("JavaScript", "Mon Feb 09 2026 11:00:00 GMT+0100 (Central European Standard Time)"),
                ("Java", "2026-02-09T11:00:00+01:00[Europe/Rome]"),
                ("Java", "Feb 9, 2026, 3:30:00 PM GMT+5:30"),
                ("Java 20", "Feb 9, 2026, 3:30:00\u{202f}PM GMT+5:30"),
                (".NET", "2026-02-09 11:00:00 +01:00"),
                ("systemd", "Mon 2026-02-09 10:00:00 UTC"),
                ("iCalendar", "20260209T100000Z"),
                ("people", " 2026-02-09 5:00:00 utc-5 "),
            ],
        );
        assert_same(
            "2026-02-09T09:00:00.123Z",
            &[
                ("Go", "2026-02-09 10:00:00.123 +0100 CET m=+0.01"),
                ("Python's logging", "2026-02-09 09:00:00,123"),
                ("Redis's log", "09 Feb 2026 09:00:00.123"),
            ],
        );
        assert_same("2026-02-09", &[("people", "9 February 2026"), ("people", "Feb 9, 2026")]);
        assert_same("2026-02-09T00:30", &[("midnight", "2026-02-09 12:30am")]);
        assert_same("2026-02-09T12:30", &[("noon", "2026-02-09 12:30 PM")]);
    }

    #[test]
    fn rejects_ambiguous_times() {
        for text in [
            "2026-02-09 10:00:00 CET",
            "2026-02-09 10:00:00 EST",
            "2026-02-09 10:00:00 Europe/Rome",
            "2026-02-09T10:00:00[Europe/Rome]",
            "2026-02-09 10:00:00 CET+01:00",
            "2026-02-09 10:00:00 UTC+25",
            "2026-02-09 10:00:00 +0100 PM",
            "2026-02-09 10:00:00 +0100 or so",
            "2026-02-09 13:00 PM",
            "2026-02-09 0:30 AM",
            "Mon Feb  9 10:00:00 CST 2026",
            "Mon Feb 9 10:00:00 +0100 2026 +0200",
            "Tue, 09 Feb 2026 10:00:00 GMT",
            "Monday, 09-Feb-26 10:00:00 GMT",
            "Feb  9 10:00:00",
            "30 Feb 2026",
            "02/09/2026",
            "09.02.2026",
            "2026/02-09",
            "tomorrow",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn pieces_of_times_in_any_order_never_panic(
            text in "(Mon|Feb|9|2026|2026-02-09|20260209T|12:00|:00|\\.5|PM|UTC|CET|\\+01|-0300|m=\\+1|[ ,(\\[T-]){0,12}"
        ) {
            prop_assert!(parse(&text).is_none_or(|time| time.first_ms() <= time.last_ms()));
        }
    }
}
