//! A position in a stream as people type it: an id, a time, or a duration before now.

use std::time::{SystemTime, UNIX_EPOCH};

use rivermark_input::duration;

use crate::text::Id;

#[derive(Clone, Debug)]
pub struct Position {
    pub first: Id,
    pub last: Id,
    /// As a node understands it.
    pub text: String,
}

impl Position {
    /// # Errors
    /// The message says what a position looks like.
    pub fn parse(typed: &str) -> Result<Self, String> {
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        Self::at(typed, now_ms)
    }

    fn at(typed: &str, now_ms: u128) -> Result<Self, String> {
        let text = match &*typed.trim().to_lowercase() {
            "start" => "-".to_owned(),
            "end" | "$" => "+".to_owned(),
            "now" => now_ms.to_string(),
            _ if Id::span(typed).is_ok() => typed.to_owned(),
            _ => {
                let relative = typed
                    .trim()
                    .trim_start_matches("now")
                    .trim_start_matches('-')
                    .trim_end_matches("ago")
                    .trim();
                let invalid = || Id::span(typed).err().unwrap_or_default() + ", nor a duration such as 1h";
                duration::parse(relative)
                    .ok()
                    .filter(|_| relative.ends_with(char::is_alphabetic))
                    .ok_or_else(invalid)?;
                // With a sequence number, a very long duration is not mistaken for a time in seconds.
                format!("{}-0", now_ms.saturating_sub(duration::parse_unambiguous(relative)?.as_millis()))
            }
        };
        Id::span(&text).map(|(first, last)| Self { first, last, text })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_counts_back_from_now_but_a_number_is_an_id() {
        let text = |typed| Position::at(typed, 7_200_000).map(|position| position.text);
        for typed in ["1h", "60 min ago", "-1h", "now-1h", "3600000-0"] {
            assert_eq!(text(typed), Ok("3600000-0".to_owned()), "{typed}");
        }
        assert_eq!([text("30"), text("End"), text("9w")], ["30", "+", "0-0"].map(|text| Ok(text.to_owned())));
        for (typed, hint) in [("yesterday", "such as 1h"), ("1.5", "such as 1h"), ("1M", "ambiguous")] {
            assert!(text(typed).is_err_and(|error| error.contains(hint)), "{typed}");
        }
    }
}
