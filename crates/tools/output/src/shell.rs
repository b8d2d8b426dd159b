//! Formats the words of a command so that a person can paste them into a shell or into redis-cli.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use crate::printable;

/// Quotes a path, a pattern or any other argument as one word. What a terminal would interpret is escaped, within `$'…'`.
pub fn quote(word: impl AsRef<OsStr>) -> String {
    let bytes = word.as_ref().as_bytes();
    let text = printable(bytes);
    match shlex::try_quote(&text) {
        Ok(quoted) if text.as_bytes() == bytes => quoted.into_owned(),
        _ => format!("$'{}'", bytes.escape_ascii()),
    }
}

/// Quotes an argument for the prompt of redis-cli, which has no shell.
pub fn quote_for_redis(word: &[u8]) -> String {
    format!("\"{}\"", word.escape_ascii())
}

/// As [`quote_for_redis`], but a plain word stays as it is.
pub fn redis_word(word: &[u8]) -> String {
    let is_plain =
        !word.is_empty() && word.iter().all(|byte| byte.is_ascii_graphic() && !br#"\'""#.contains(byte));
    if is_plain { word.escape_ascii().to_string() } else { quote_for_redis(word) }
}

/// Returns a pattern that matches a name, and that has only printable characters. It still needs [`quote`].
pub fn pattern_of(name: &[u8]) -> String {
    const UNPRINTABLE_BYTE: &str = "[^ -~]";
    let mut pattern = String::new();
    for chunk in name.utf8_chunks() {
        for character in chunk.valid().chars() {
            let text = character.to_string();
            let is_option = pattern.is_empty() && character == '-';
            if printable(text.as_bytes()) != text {
                pattern += &UNPRINTABLE_BYTE.repeat(text.len());
            } else if is_option || "*?[\\".contains(character) {
                pattern.extend(['\\', character]);
            } else {
                pattern.push(character);
            }
        }
        pattern += &UNPRINTABLE_BYTE.repeat(chunk.invalid().len());
    }
    pattern
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use rivermark_types::glob::glob_matches;

    use super::*;

    const NAMES: [&[u8]; 12] = [
        b"celery",
        b"a*",
        b"ab",
        b"abc",
        b"-x",
        b"[a]\\?",
        b"it's $(x) !a ~ {a,b}",
        b"celery\x06\x163",
        b"\xff\xfe\n",
        b"'\x1b[2J\\",
        "größe".as_bytes(),
        b"",
    ];

    fn through_shell(word: &str) -> Vec<u8> {
        assert_eq!(printable(word.as_bytes()), word);
        let script = format!("set -- {word}; test $# = 1 && printf %s \"$1\"");
        let output = Command::new("bash").args(["-c", &script]).output().expect("bash runs");
        assert!(output.status.success(), "{word}");
        output.stdout
    }

    #[test]
    fn a_shell_reads_each_word_as_it_was() {
        for name in NAMES {
            assert_eq!(through_shell(&quote(OsStr::from_bytes(name))), name);
        }
    }

    #[test]
    fn the_pattern_of_a_name_survives_the_shell_and_matches_no_other_name() {
        for name in NAMES {
            let pattern = through_shell(&quote(pattern_of(name)));
            assert!(!pattern.starts_with(b"-"));
            assert_eq!(
                Vec::from_iter(NAMES.into_iter().filter(|other| glob_matches(&pattern, other))),
                [name]
            );
        }
    }
}
