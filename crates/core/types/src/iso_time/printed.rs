//! The forms in which common programs print times: ISO 8601 with blanks and zone names, and dates with English month names.
//!
//! Nothing is guessed. Numeric dates that do not begin with the year and two-digit years are rejected, and so are zone
//! abbreviations without an offset: CST is in Chicago, Havana and Shanghai.

use std::ops::RangeInclusive;

use chrono::{Datelike, Month, NaiveDate, NaiveTime, Timelike, Weekday};

use super::{Clock, Cursor, IsoTime, SECOND_MS};

impl<'a> Cursor<'a> {
    pub(super) fn printed_time(&mut self) -> Option<IsoTime> {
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
        let (clock, early_zone) = (self.printed_clock()?, self.printed_zone()?);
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

/// Those of the tz database have three to six letters, and end in T with few exceptions such as MSK and WIB.
fn is_abbreviation(word: &str) -> bool {
    (3..=6).contains(&word.len()) && word.bytes().filter(u8::is_ascii_uppercase).count() >= 3
}

#[cfg(test)]
mod tests {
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
