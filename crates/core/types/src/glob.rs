//! Patterns of KEYS, SCAN MATCH and CONFIG GET, interpreted as in Redis's `stringmatchlen`.

use memchr::memmem;

/// The bytes that do not stand for themselves.
pub const GLOB_SPECIAL_BYTES: &[u8] = b"*?[\\";
/// A part of a pattern up to this length is tried at every position of the text.
const SHORT_PART_BYTES_MAX: usize = 16;
/// So is any part in a text up to this length, because the masks of a bit-parallel search would cost as much.
const SHORT_TEXT_BYTES_MAX: usize = 256;
const WORD_BITS: usize = u64::BITS as usize;

/// Whether `pattern` matches the whole of `text`. `*` stands for any run of bytes, `?` for any byte, and
/// `[abc]`, `[a-z]` and `[^a-z]` for one byte of a set; `\` makes the next byte literal. A set that is not
/// closed ends with the pattern.
///
/// Each part between two stars takes its first match, so nothing is retried. [`glob_steps`] bounds the work.
pub fn glob_matches(pattern: &[u8], text: &[u8]) -> bool {
    let (first, mut after_star) = Part::split(pattern);
    let Some(mut text) = first.strip_from(text) else { return false };
    while let Some((part, rest)) = after_star.map(Part::split) {
        let start = if rest.is_some() { part.find_in(text) } else { text.len().checked_sub(part.width) };
        let Some(left) = start.and_then(|start| part.strip_from(&text[start..])) else { return false };
        text = left;
        after_star = rest;
    }
    text.is_empty()
}

/// An upper bound of the work of [`glob_matches`], in comparisons of a byte.
pub fn glob_steps(pattern: &[u8], text: &[u8]) -> usize {
    let of_pattern = pattern.len().saturating_mul(1 + text.len().min(SHORT_TEXT_BYTES_MAX));
    of_pattern.saturating_add(text.len().saturating_mul(SHORT_PART_BYTES_MAX + pattern.len() / WORD_BITS))
}

/// Whether a pattern matches only one text.
pub fn is_literal(pattern: &[u8]) -> bool {
    elements(pattern).all(|element| !matches!(element, [b'*' | b'?' | b'[', ..]))
}

/// A part of a pattern without a star.
#[derive(Clone, Copy)]
struct Part<'a> {
    pattern: &'a [u8],
    /// The length of the texts that it matches.
    width: usize,
}

impl<'a> Part<'a> {
    /// The part before the first star, and what follows that star.
    fn split(pattern: &'a [u8]) -> (Self, Option<&'a [u8]>) {
        let own = elements(pattern).take_while(|element| *element != b"*");
        let (end, width) = own.fold((0, 0), |(end, width), element| (end + element.len(), width + 1));
        (Self { pattern: &pattern[..end], width }, pattern.get(end + 1..))
    }

    /// The rest of a text whose beginning it matches.
    fn strip_from(self, text: &[u8]) -> Option<&[u8]> {
        let (own, rest) = text.split_at_checked(self.width)?;
        own.iter().try_fold(0, |at, byte| Some(at + match_one(&self.pattern[at..], *byte)?)).map(|_| rest)
    }

    /// Where its first match begins.
    fn find_in(self, text: &[u8]) -> Option<usize> {
        let last = text.len().checked_sub(self.width)?;
        if self.pattern.len() <= SHORT_PART_BYTES_MAX || text.len() <= SHORT_TEXT_BYTES_MAX {
            (0..=last).find(|start| self.strip_from(&text[*start..]).is_some())
        } else if self.pattern.iter().any(|byte| GLOB_SPECIAL_BYTES.contains(byte)) {
            self.shift_and(text)
        } else {
            memmem::find(text, self.pattern)
        }
    }

    /// The shift-and algorithm: bit `n` of the state says whether the last `n + 1` bytes match the first elements.
    fn shift_and(self, text: &[u8]) -> Option<usize> {
        let mut state = vec![0u64; self.width.div_ceil(WORD_BITS)];
        let mut masks = vec![None; usize::from(u8::MAX) + 1];
        let last_word = (self.width - 1) / WORD_BITS;
        let last_bit = (self.width - 1) % WORD_BITS;
        for (end, byte) in text.iter().enumerate() {
            let mask = masks[usize::from(*byte)].get_or_insert_with(|| self.mask_of(*byte));
            let mut carry = 1;
            for (word, mask) in state.iter_mut().zip(mask.iter()) {
                let top_bit = *word >> (WORD_BITS - 1);
                *word = (*word << 1 | carry) & mask;
                carry = top_bit;
            }
            if state[last_word] >> last_bit & 1 == 1 {
                return Some(end + 1 - self.width);
            }
        }
        None
    }

    /// A bit for each element that matches the byte.
    fn mask_of(self, byte: u8) -> Vec<u64> {
        let mut mask = vec![0; self.width.div_ceil(WORD_BITS)];
        for (at, element) in elements(self.pattern).enumerate() {
            mask[at / WORD_BITS] |= u64::from(match_one(element, byte).is_some()) << (at % WORD_BITS);
        }
        mask
    }
}

/// The stars of a pattern, and what stands for one byte each.
fn elements(mut pattern: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = match pattern {
            [] => return None,
            [b'\\', _, ..] => 2,
            [b'[', ..] => match_set(pattern, 0).0,
            _ => 1,
        };
        pattern.split_off(..length)
    })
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
        check("a*a", "a", false);
        check("*[*]*", "a*b", true);
        check("*ab*ab", "ab", false);
        check("stream:*:[0-9]", "stream:x:7", true);
    }

    #[test]
    fn a_long_literal_is_found_in_linear_time() {
        let literal = [b"a".repeat(100_000), b"b".to_vec()].concat();
        let text = b"a".repeat(4_000_000);
        assert!(!glob_matches(&[b"*", &literal[..]].concat(), &text));
        assert!(glob_matches(&[b"*", &literal[..], b"?"].concat(), &[&text[..], b"bc"].concat()));
    }

    /// Trying each position would take minutes.
    #[test]
    fn many_wildcards_behind_a_star_stay_cheap() {
        let wildcards = b"?".repeat(4000);
        let text = b"a".repeat(400_000);
        for end in [&b"b"[..], b"b*"] {
            let pattern = [b"*", &wildcards[..], end].concat();
            assert!(!glob_matches(&pattern, &text));
            assert!(glob_matches(&pattern, &[&text[..], b"b"].concat()));
        }
    }

    #[test]
    fn the_bit_parallel_search_finds_the_first_match() {
        let text: Vec<u8> = (0..2000u32).map(|n| b"abc"[(n * n / 7 % 3) as usize]).collect();
        for (start, width) in [(0, 1), (5, 20), (100, 63), (300, 64), (700, 65), (1800, 200)] {
            let element = |(at, byte): (usize, &u8)| match at % 4 {
                0 => vec![b'[', *byte, b'x', b']'],
                1 => vec![b'?'],
                2 => vec![b'\\', *byte],
                _ => vec![*byte],
            };
            let pattern: Vec<u8> = text[start..start + width].iter().enumerate().flat_map(element).collect();
            let (part, _) = Part::split(&pattern);
            let first = (0..=start).find(|at| part.strip_from(&text[*at..]).is_some());
            assert!(first.is_some() && part.shift_and(&text) == first, "{start} {width}");
            assert_eq!(Part::split(&[&pattern[..], b"z"].concat()).0.shift_and(&text), None);
        }
    }

    #[test]
    fn many_stars_stay_cheap() {
        let pattern = b"a*".repeat(200);
        let text = [b"a".repeat(10_000), b"b".to_vec()].concat();
        assert!(glob_matches(&pattern, &text));
        assert!(!glob_matches(&[pattern, b"c".to_vec()].concat(), &text));
    }
}
