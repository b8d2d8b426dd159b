//! Explains a word that a command for policies cannot take.

use bytes::Bytes;

use crate::ReplyError;
use crate::commands::args::{Arguments, clipped};

pub(crate) const OF_GROUP: &str = "ACKWAIT BACKOFF MAXDELIVER DEADLETTER MAXPENDING PREFETCH CLOSEWAIT ORDERFIELD ORDERPATH MAXQUEUED FILTER FILTERPATH";
pub(crate) const OF_STREAM: &str = "RETAIN-AGE RETAIN-BYTES RETAIN-ACKED DELAY-FIELD GAP-ERROR FULL-ERROR";
pub(crate) const PAUSE: &str = "PAUSE";

/// Whether the next word begins like an option of a policy.
pub(crate) fn resembles_option(arguments: &Arguments<'_>) -> bool {
    let start = arguments.peek().and_then(|word| word.get(..3)).unwrap_or_default();
    words(&[OF_GROUP, OF_STREAM, PAUSE]).any(|option| option.as_bytes()[..3].eq_ignore_ascii_case(start))
}

/// The error for the next word, in a command with these options.
pub(crate) fn error(arguments: &Arguments<'_>, own: &[&'static str]) -> ReplyError {
    let word = clipped(&arguments.request().bytes(arguments.position()).unwrap_or_default());
    let letters = |word: &[u8]| {
        word.iter().filter(|byte| byte.is_ascii_alphabetic()).map(u8::to_ascii_uppercase).collect::<Vec<_>>()
    };
    let find =
        |lists: &[&'static str]| words(lists).find(|option| letters(option.as_bytes()) == letters(&word));
    let reason = match find(own) {
        Some(option) if word.eq_ignore_ascii_case(option.as_bytes()) => "the option needs a value".to_owned(),
        Some(option) => format!("write {option}"),
        None if find(&[OF_GROUP, PAUSE]).is_some() => {
            "this is an option of a group, so set it with XGROUP SETPOLICY".to_owned()
        }
        None if find(&[OF_STREAM]).is_some() => {
            "this is an option of a stream, so set it with XCFGSET".to_owned()
        }
        None => format!("unknown option, use one of {}", own.join(" ")),
    };
    ReplyError::OptionInvalid(Bytes::from(word.escape_ascii().to_string()), reason.into())
}

fn words(lists: &[&'static str]) -> impl Iterator<Item = &'static str> {
    lists.iter().flat_map(|list| list.split(' '))
}
