//! `client-output-buffer-limit`: how many bytes of replies a client may leave unread, and for how long. The notation is
//! that of Redis. The class `normal` is for replies, and `pubsub` for messages. `replica` is only stored and shown.

use std::fmt::{self, Write as _};
use std::str::FromStr;
use std::time::Duration;

use rivermark_types::limits::{OUTPUT_SOFT_BYTES_DEFAULT, OUTPUT_SOFT_S_DEFAULT, SUBSCRIBER_BYTES_DEFAULT};
use rivermark_types::size::{self, Units};

const CLASSES: [&[&str]; 3] = [&["normal"], &["slave", "replica"], &["pubsub"]];

/// The limit of one class. Zero means that there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutputLimit {
    /// A client with more than this is disconnected at once.
    pub hard_bytes: u64,
    /// A client that stays above this for `soft_s` seconds is disconnected.
    pub soft_bytes: u64,
    pub soft_s: u64,
}

impl OutputLimit {
    /// Whether the client must be disconnected. `above_soft` is how long it has been above the soft limit.
    pub fn is_exceeded(&self, bytes: u64, above_soft: Option<Duration>) -> bool {
        let too_long = above_soft.is_some_and(|time| time >= Duration::from_secs(self.soft_s));
        self.hard_bytes > 0 && bytes > self.hard_bytes || too_long
    }

    pub fn is_above_soft(&self, bytes: u64) -> bool {
        self.soft_bytes > 0 && bytes > self.soft_bytes
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputLimits([OutputLimit; CLASSES.len()]);

impl Default for OutputLimits {
    fn default() -> Self {
        let normal = OutputLimit {
            hard_bytes: 0,
            soft_bytes: OUTPUT_SOFT_BYTES_DEFAULT,
            soft_s: OUTPUT_SOFT_S_DEFAULT,
        };
        let pubsub = OutputLimit { hard_bytes: SUBSCRIBER_BYTES_DEFAULT, ..OutputLimit::default() };
        Self([normal, OutputLimit::default(), pubsub])
    }
}

impl OutputLimits {
    /// The limit of every connection's replies.
    pub fn normal(&self) -> OutputLimit {
        self.0[0]
    }

    /// The limit of the messages that wait for a subscriber.
    pub fn pubsub(&self) -> OutputLimit {
        self.0[2]
    }

    /// Returns these limits with the changes that the text names.
    ///
    /// # Errors
    /// The text is invalid. The error is the reply for the client.
    pub fn with(mut self, text: &str) -> Result<Self, String> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let (limits, []) = words.as_chunks::<4>() else {
            return Err("Wrong number of arguments in buffer limit configuration.".to_owned());
        };
        for [class, hard, soft, seconds] in limits {
            let named = |names: &&[&str]| names.iter().any(|name| name.eq_ignore_ascii_case(class));
            let at = CLASSES.iter().position(named);
            let at = at.ok_or("Invalid client class specified in buffer limit configuration.")?;
            let invalid = "Error in hard, soft or soft_seconds setting in buffer limit configuration.";
            self.0[at] = OutputLimit {
                hard_bytes: size::parse(hard, Units::Redis).map_err(|_| invalid)?,
                soft_bytes: size::parse(soft, Units::Redis).map_err(|_| invalid)?,
                soft_s: seconds.parse().map_err(|_| invalid)?,
            };
        }
        Ok(self)
    }
}

impl FromStr for OutputLimits {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::default().with(text)
    }
}

impl fmt::Display for OutputLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (names, limit)) in CLASSES.iter().zip(&self.0).enumerate() {
            if index > 0 {
                f.write_char(' ')?;
            }
            write!(f, "{} {} {} {}", names[0], limit.hard_bytes, limit.soft_bytes, limit.soft_s)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_parsed_and_shown_as_in_redis() {
        let limits: OutputLimits = "normal 1mb 512kb 5".parse().expect("valid");
        assert_eq!(limits.to_string(), "normal 1048576 524288 5 slave 0 0 0 pubsub 33554432 0 0");
        let limits = limits.with("replica 2k 1 1 pubsub 3 2 1").expect("valid");
        assert_eq!(limits.to_string(), "normal 1048576 524288 5 slave 2000 1 1 pubsub 3 2 1");
        assert_eq!(limits.to_string().parse(), Ok(limits));
        for bad in ["normal 1 1", "odd 1 1 1", "normal x 1 1", "normal 1 1 x", "normal -1 0 0"] {
            assert!(limits.with(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn both_limits_are_exact() {
        let limit = OutputLimit { hard_bytes: 100, soft_bytes: 10, soft_s: 2 };
        assert!(!limit.is_exceeded(100, None) && limit.is_exceeded(101, None));
        assert!(!limit.is_above_soft(10) && limit.is_above_soft(11));
        assert!(!limit.is_exceeded(11, Some(Duration::from_millis(1999))));
        assert!(limit.is_exceeded(11, Some(Duration::from_secs(2))));
        let none = OutputLimit::default();
        assert!(!none.is_exceeded(u64::MAX, None) && !none.is_above_soft(u64::MAX));
    }
}
