//! Everything that the subcommands print goes through here, because `println!` panics on a closed pipe. Start reading
//! at [`say!`].
//!
//! A closed pipe only drops the output. It must neither interrupt a change to a cluster nor turn a failed check into a
//! success. Commands that only print check [`is_closed`] and exit.

pub mod gaps;
pub mod human;
pub mod result;
pub mod shell;

use std::error::Error;
use std::fmt::{Arguments, Write as _};
use std::io::{self, ErrorKind, Write};
use std::sync::OnceLock;

/// The first error on stdout. Nothing is written after it, so the output never has a hole.
static FAILURE: OnceLock<io::Error> = OnceLock::new();
static SECRETS: OnceLock<Vec<String>> = OnceLock::new();

/// What a message shows instead of a secret.
pub const HIDDEN: &str = "(hidden, as it may contain a password)";

/// Prints a line on stdout, like `println!`.
#[macro_export]
macro_rules! say {
    ($($arguments:tt)+) => { $crate::write((format!($($arguments)+) + "\n").as_bytes()) };
}

/// Prints a line on stderr, like `eprintln!`.
#[macro_export]
macro_rules! say_err {
    ($($arguments:tt)+) => { $crate::write_stderr(format_args!("{}\n", format_args!($($arguments)+))) };
}

/// Writes bytes to stdout and flushes them. While stdout is kept for a [`result`], they go to stderr.
pub fn write(bytes: &[u8]) {
    if result::is_wanted() {
        return write_stderr(format_args!("{}", String::from_utf8_lossy(bytes)));
    }
    if is_closed() {
        return;
    }
    let mut stdout = io::stdout().lock();
    if let Err(error) = stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        FAILURE.get_or_init(|| error);
    }
}

/// Replaces these texts by [`HIDDEN`] wherever they occur on stderr. Only the first call has an effect.
pub fn hide(secrets: Vec<String>) {
    SECRETS.get_or_init(|| secrets);
}

/// Writes text to stderr, without a line end.
pub fn write_stderr(text: Arguments<'_>) {
    // There is no other place to report this failure.
    let _ = io::stderr().write_all(without_secrets(text.to_string()).as_bytes());
}

fn without_secrets(mut text: String) -> String {
    for secret in SECRETS.get().into_iter().flatten() {
        text = text.replace(secret, HIDDEN);
    }
    text
}

/// Whether stdout accepts no more output.
pub fn is_closed() -> bool {
    FAILURE.get().is_some()
}

/// The error that lost output, for example a full disk. A closed pipe does not count.
pub fn failure() -> Option<&'static io::Error> {
    FAILURE.get().filter(|error| error.kind() != ErrorKind::BrokenPipe)
}

/// Formats a user-supplied name or value on one line, and escapes everything that a terminal would interpret instead of
/// showing.
pub fn printable(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character.is_ascii_control() {
                let _ = write!(text, "{}", (character as u8).escape_ascii());
            } else if character.is_control() || rearranges_text(character) {
                text.extend(character.escape_unicode());
            } else {
                text.push(character);
            }
        }
        let _ = write!(text, "{}", chunk.invalid().escape_ascii());
    }
    text
}

/// Unicode's line separators, and its marks that change the direction of the text after them.
fn rearranges_text(character: char) -> bool {
    matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// An error and its causes on one line. Many errors end with the text of their cause, which is then not repeated.
pub fn with_causes(error: &dyn Error) -> String {
    let causes = std::iter::successors(error.source(), |&cause| cause.source()).map(ToString::to_string);
    causes.fold(
        error.to_string(),
        |text, cause| if text.ends_with(&cause) { text } else { format!("{text}: {cause}") },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    enum Failure {
        #[error("cannot write a: {0}")]
        Repeats(#[source] io::Error),
        #[error("cannot start")]
        Wraps(#[source] Box<Failure>),
    }

    #[test]
    fn each_cause_is_printed_once() {
        let error = Failure::Wraps(Box::new(Failure::Repeats(io::Error::other("disk full"))));
        assert_eq!(with_causes(&error), "cannot start: cannot write a: disk full");
    }

    #[test]
    fn text_stays_and_commands_for_the_terminal_are_escaped() {
        for (given, shown) in [
            ("größe 注文 \"a\\b\"".as_bytes(), "größe 注文 \"a\\b\""),
            (b"\x1b[2J\x07\r\n\t\0\x7f", r"\x1b[2J\x07\r\n\t\x00\x7f"),
            ("\u{9b}a\u{202e}".as_bytes(), r"\u{9b}a\u{202e}"),
            (b"a\xff\xc3", r"a\xff\xc3"),
        ] {
            assert_eq!(printable(given), shown);
        }
    }
}
