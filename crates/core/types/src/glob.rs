//! Patterns of KEYS, SCAN MATCH and CONFIG GET, interpreted as in Redis's `stringmatchlen`.

use memchr::memmem;

/// The bytes that do not stand for themselves.
pub const GLOB_SPECIAL_BYTES: &[u8] = b"*?[\\";
/// A shorter run of literal bytes is not worth a substring search.
const SEARCHED_BYTES_MIN: usize = 16;

/// Whether `pattern` matches the whole of `text`. `*` stands for any run of bytes, `?` for any byte, and
/// `[abc]`, `[a-z]` and `[^a-z]` for one byte of a set; `\` makes the next byte literal. A set that is not
/// closed ends with the pattern.
///
/// Only the last `*` is ever retried, so the time is bounded by the product of both lengths. It is linear if a long run of literal
/// bytes behind a `*` is missing from the text.
pub fn glob_matches(pattern: &[u8], text: &[u8]) -> bool {
    let (mut pattern_at, mut text_at) = (0, 0);
    // Where to continue if the last `*` has to stand for more bytes: the position after it in the pattern,
    // and the position in the text from which the rest was last tried.
    let mut retry: Option<(usize, usize)> = None;
    loop {
        if pattern.get(pattern_at) == Some(&b'*') {
            pattern_at += 1;
            if pattern_at == pattern.len() {
                return true;
            }
            let rest = &pattern[pattern_at..];
            let literal = &rest[..rest.iter().take_while(|byte| !GLOB_SPECIAL_BYTES.contains(byte)).count()];
            if literal.len() >= SEARCHED_BYTES_MIN {
                let Some(skipped) = memmem::find(&text[text_at..], literal) else { return false };
                text_at += skipped;
            }
            retry = Some((pattern_at, text_at));
            continue;
        }
        let step = text.get(text_at).and_then(|byte| match_one(&pattern[pattern_at..], *byte));
        if let Some(length) = step {
            pattern_at += length;
            text_at += 1;
        } else if pattern_at == pattern.len() && text_at == text.len() {
            return true;
        } else {
            match retry {
                Some((star, from)) if from < text.len() => {
                    retry = Some((star, from + 1));
                    pattern_at = star;
                    text_at = from + 1;
                }
                _ => return false,
            }
        }
    }
}

/// The length of the pattern's first element if that matches `byte`.
fn match_one(pattern: &[u8], byte: u8) -> Option<usize> {
    match pattern {
        [] => None,
        [b'?', ..] => Some(1),
        [b'\\', literal, ..] => (*literal == byte).then_some(2),
        [b'[', ..] => {
            let (length, matches) = match_set(pattern, byte);
            matches.then_some(length)
        }
        [literal, ..] => (*literal == byte).then_some(1),
    }
}

/// The length of the set at the front of the pattern, and whether `byte` belongs to it.
fn match_set(pattern: &[u8], byte: u8) -> (usize, bool) {
    let mut at = 1;
    let negated = pattern.get(at) == Some(&b'^');
    at += usize::from(negated);
    let mut found = false;
    loop {
        match pattern[at..] {
            [] => break,
            [b']', ..] => {
                at += 1;
                break;
            }
            [b'\\', literal, ..] => {
                found |= literal == byte;
                at += 2;
            }
            [from, b'-', to, ..] => {
                found |= (from.min(to)..=from.max(to)).contains(&byte);
                at += 3;
            }
            [literal, ..] => {
                found |= literal == byte;
                at += 1;
            }
        }
    }
    (at, found != negated)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_as_redis_does() {
        let check = |pattern: &str, text: &str, expected: bool| {
            assert_eq!(glob_matches(pattern.as_bytes(), text.as_bytes()), expected, "{pattern} {text}");
        };
        check("*", "", true);
        check("", "", true);
        check("", "a", false);
        check("**", "abc", true);
        check("h?llo", "hello", true);
        check("h?llo", "hllo", false);
        check("h*llo", "heeeello", true);
        check("h*llo", "hell", false);
        check("*a*b*c", "xxaxxbxxc", true);
        check("*a*b*c", "xxaxxcxxb", false);
        check("h[ae]llo", "hallo", true);
        check("h[ae]llo", "hillo", false);
        check("h[^e]llo", "hallo", true);
        check("h[^e]llo", "hello", false);
        check("h[a-c]llo", "hbllo", true);
        check("h[c-a]llo", "hbllo", true);
        check("h[a-c]llo", "hdllo", false);
        check(r"h\*llo", "h*llo", true);
        check(r"h\*llo", "hxllo", false);
        check(r"[\]]", "]", true);
        check("[abc", "b", true);
        check("a*", "a", true);
        check("*a", "aaab", false);
        check(r"a\", r"a\", true);
        check("[]a", "a", false);
        check("stream:*:[0-9]", "stream:x:7", true);
    }

    #[test]
    fn a_long_literal_is_found_in_linear_time() {
        let (literal, text) = ([b"a".repeat(100_000), b"b".to_vec()].concat(), b"a".repeat(4_000_000));
        assert!(!glob_matches(&[b"*", &literal[..]].concat(), &text));
        assert!(glob_matches(&[b"*", &literal[..], b"?"].concat(), &[&text[..], b"bc"].concat()));
    }

    #[test]
    fn many_stars_stay_cheap() {
        let pattern = b"a*".repeat(200);
        let text = [b"a".repeat(10_000), b"b".to_vec()].concat();
        assert!(glob_matches(&pattern, &text));
        assert!(!glob_matches(&[pattern, b"c".to_vec()].concat(), &text));
    }
}
