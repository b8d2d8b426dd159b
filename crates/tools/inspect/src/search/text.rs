//! Finds text in a value, whatever its case, and also where JSON has escaped it.

use std::ops::Range;

use memchr::{memchr, memmem};

/// JSON in a JSON string is escaped twice.
const ESCAPE_LEVELS_MAX: usize = 2;

/// Appends what the first character of a value stands for, and returns that character's length in the value.
type Rewrite = fn(&[u8], &mut Vec<u8>) -> usize;

pub(crate) fn find_text(value: &[u8], text: &[u8]) -> Option<Range<usize>> {
    find_folded(value, &rewritten(text, fold), ESCAPE_LEVELS_MAX).or_else(|| {
        // Bytes that are no text may match a part of a character.
        let start = str::from_utf8(text).is_err().then(|| memmem::find(value, text))??;
        Some(start..start + text.len())
    })
}

fn find_folded(value: &[u8], text: &[u8], levels: usize) -> Option<Range<usize>> {
    let folded = if value.is_ascii() { value.to_ascii_lowercase() } else { rewritten(value, fold) };
    if let Some(start) = memmem::find(&folded, text) {
        return Some(source_range(value, fold, start..start + text.len()));
    }
    memchr(b'\\', value).filter(|_| levels > 0)?;
    Some(source_range(value, unescape, find_folded(&rewritten(value, unescape), text, levels - 1)?))
}

fn rewritten(mut value: &[u8], rewrite: Rewrite) -> Vec<u8> {
    let mut out = Vec::with_capacity(value.len());
    while !value.is_empty() {
        value = &value[rewrite(value, &mut out)..];
    }
    out
}

/// The bytes of the value that were rewritten to `found`.
fn source_range(value: &[u8], rewrite: Rewrite, found: Range<usize>) -> Range<usize> {
    let mut source = 0..0;
    let mut out = Vec::new();
    while out.len() < found.end {
        if out.len() <= found.start {
            source.start = source.end;
        }
        source.end += rewrite(&value[source.end..], &mut out);
    }
    source
}

/// The way through upper case makes ß equal ss, and ς equal σ. Turkish İ and ı become i.
fn fold(value: &[u8], out: &mut Vec<u8>) -> usize {
    let start = &value[..value.len().min(if value[0].is_ascii() { 0 } else { 4 })];
    let Some(first) = start.utf8_chunks().next().and_then(|chunk| chunk.valid().chars().next()) else {
        out.push(value[0].to_ascii_lowercase());
        return 1;
    };
    let lower = if first == 'İ' { 'i' } else { first }.to_lowercase();
    for folded in lower.flat_map(char::to_uppercase).flat_map(char::to_lowercase) {
        out.extend_from_slice(folded.encode_utf8(&mut [0; 4]).as_bytes());
    }
    first.len_utf8()
}

fn unescape(value: &[u8], out: &mut Vec<u8>) -> usize {
    // `\n`, `\u00e9`, or a surrogate pair.
    let lengths: &[usize] = match value {
        [b'\\', b'u', ..] => &[6, 12],
        [b'\\', ..] => &[2],
        _ => &[],
    };
    for &length in lengths.iter().filter(|length| **length <= value.len()) {
        if let Ok(escaped) = serde_json::from_slice::<char>(&[b"\"", &value[..length], b"\""].concat()) {
            out.extend_from_slice(escaped.encode_utf8(&mut [0; 4]).as_bytes());
            return length;
        }
    }
    out.push(value[0]);
    1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_found_in_any_case_and_through_escapes() {
        for (value, text, found) in [
            ("ein CAFÉ!", "café", Some("CAFÉ")),
            ("в Москве", "МОСКВ", Some("Москв")),
            ("ΟΔΟΣ 1", "οδος", Some("ΟΔΟΣ")),
            ("Die Straße ", "STRASSE", Some("Straße")),
            ("İSTANBUL", "istanbul", Some("İSTANBUL")),
            (r#"{"a":"CAF\u00c9s"}"#, "café", Some(r"CAF\u00c9")),
            (r#""a\/b \"c\"""#, "a/b \"c\"", Some(r#"a\/b \"c\""#)),
            (r"x\ud83d\ude00y", "😀", Some(r"\ud83d\ude00")),
            (r#""{\"a\":\"caf\\u00e9\"}""#, "café", Some(r"caf\\u00e9")),
            (r"caf\u00e9", r"\u00e9", Some(r"\u00e9")),
            (r"cafe \u00 \ud83d \", "café", None),
        ] {
            assert_eq!(
                find_text(value.as_bytes(), text.as_bytes()).map(|range| &value[range]),
                found,
                "{value}"
            );
        }
        assert_eq!(find_text("É".as_bytes(), b"\x89"), Some(1..2));
    }
}
