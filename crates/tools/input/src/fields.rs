//! The fields of entries, written as `name=value` or as JSON objects.

mod csv;

use std::fmt;
use std::io::{BufRead, Cursor};

use serde::Deserializer;
use serde::de::{MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::text_file;

pub use self::csv::read_csv;

/// Names and values in their order. A name may occur twice.
pub type Fields = Vec<(Vec<u8>, Vec<u8>)>;

/// Each word is `name=value`, or the only word is a JSON object.
///
/// # Errors
/// The message names the word.
pub fn parse_words(words: &[impl AsRef<[u8]>]) -> Result<Fields, String> {
    if let [only] = words
        && let Ok(json) = str::from_utf8(only.as_ref())
        && json.trim_start().starts_with('{')
    {
        return parse_object(json);
    }
    let pair = |word: &[u8]| {
        let invalid =
            || format!("`{}` is not a field: write NAME=VALUE", String::from_utf8_lossy(word).escape_debug());
        let at = word.iter().position(|byte| *byte == b'=').ok_or_else(invalid)?;
        Ok((word[..at].to_vec(), word[at + 1..].to_vec()))
    };
    words.iter().map(|word| pair(word.as_ref())).collect()
}

/// A string becomes its text. Any other value stays JSON as it was written, so numbers keep their digits.
fn parse_object(json: &str) -> Result<Fields, String> {
    let mut parser = serde_json::Deserializer::from_str(json);
    let fields = parser.deserialize_map(Members).and_then(|fields| parser.end().map(|()| fields));
    match fields.map_err(|error| error.to_string())? {
        fields if fields.is_empty() => Err("the object is empty, but an entry needs a field".to_owned()),
        fields => Ok(fields),
    }
}

struct Members;

impl<'de> Visitor<'de> for Members {
    type Value = Fields;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#"a JSON object such as {"item": 1}"#)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Fields, A::Error> {
        let mut fields = Vec::new();
        while let Some((name, value)) = members.next_entry::<String, &RawValue>()? {
            let text = match value.get() {
                string if string.starts_with('"') => {
                    serde_json::from_str(string).map_err(serde::de::Error::custom)?
                }
                other => other.to_owned(),
            };
            fields.push((name.into_bytes(), text.into_bytes()));
        }
        Ok(fields)
    }
}

/// Passes on each object of JSON Lines as soon as it is complete, until `each` returns false. Objects may also span lines, or be
/// the elements of an array. The encodings are those of [`text_file`].
///
/// # Errors
/// The message has the number of the entry.
pub fn read_objects(input: impl BufRead, mut each: impl FnMut(Fields) -> bool) -> Result<(), String> {
    let input = decoded(input)?;
    let mut number = 0;
    for value in serde_json::Deserializer::from_reader(input).into_iter::<Box<RawValue>>() {
        let value = value.map_err(|error| {
            format!("{error}: write one JSON object on each line, in UTF-8, or give --csv or --lines")
        })?;
        let objects: Vec<&RawValue> = serde_json::from_str(value.get()).unwrap_or_else(|_| vec![&*value]);
        for object in objects {
            number += 1;
            let fields = parse_object(object.get()).map_err(|error| {
                // The position is within the object.
                format!("entry {number}: {}", error.split(" at line ").next().unwrap_or_default())
            })?;
            if !each(fields) {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// The input without a byte order mark, and in UTF-8 if it was UTF-16.
fn decoded<'a>(mut input: impl BufRead + 'a) -> Result<Box<dyn BufRead + 'a>, String> {
    let unreadable = |error: std::io::Error| error.to_string();
    Ok(match input.fill_buf().map_err(unreadable)? {
        [0xef, 0xbb, 0xbf, ..] => {
            input.consume(3);
            Box::new(input)
        }
        [0xff | 0xfe, ..] => {
            let mut bytes = Vec::new();
            input.read_to_end(&mut bytes).map_err(unreadable)?;
            let text = text_file::decode(&bytes).ok_or("it is not UTF-8 text: save it with that encoding")?;
            Box::new(Cursor::new(text.trim_start_matches(text_file::BYTE_ORDER_MARK).to_owned()))
        }
        [0x1f, 0x8b, ..] | [0x28, 0xb5, 0x2f, 0xfd, ..] => {
            return Err("it is compressed: pipe it through zcat or zstdcat".to_owned());
        }
        [b'P', b'K', 3, 4, ..] => {
            return Err("it is a spreadsheet or an archive: save it as CSV, or unpack it".to_owned());
        }
        [_, 0, _, 0, ..] | [0, _, 0, _, ..] => {
            return Err("it is not UTF-8 text: save it with that encoding".to_owned());
        }
        _ => Box::new(input),
    })
}

/// Passes on each line that is not empty as the value of one field, until `each` returns false.
///
/// # Errors
/// The input cannot be read.
pub fn read_lines(
    input: impl BufRead,
    field: &[u8],
    mut each: impl FnMut(Fields) -> bool,
) -> Result<(), String> {
    let mut input = decoded(input)?;
    let start = input.fill_buf().map_err(|error| error.to_string())?;
    let end = if start.trim_ascii_end().contains(&b'\r') && !start.contains(&b'\n') { b'\r' } else { b'\n' };
    for line in input.split(end) {
        let mut line = line.map_err(|error| error.to_string())?;
        line.pop_if(|last| *last == b'\r');
        if !line.is_empty() && !each(vec![(field.to_vec(), line)]) {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn show(fields: &Fields) -> String {
        let pair = |(name, value): &(Vec<u8>, Vec<u8>)| {
            String::from_utf8_lossy(&[name, &b":"[..], value].concat()).into_owned()
        };
        fields.iter().map(pair).collect::<Vec<_>>().join(" ")
    }

    fn read(bytes: &[u8]) -> Result<Vec<String>, String> {
        let mut all = Vec::new();
        read_objects(bytes, |fields| {
            all.push(show(&fields));
            true
        })?;
        Ok(all)
    }

    #[test]
    fn values_keep_their_text() {
        assert_eq!(show(&parse_words(&["a=b=c", "e="]).expect("fields")), "a:b=c e:");
        let json = r#"{"n": 9007199254740993, "n": 1.10, "s": "caf\u00e9", "o": {"a":[null]}}"#;
        assert_eq!(
            show(&parse_words(&[json]).expect("JSON")),
            r#"n:9007199254740993 n:1.10 s:café o:{"a":[null]}"#
        );
        assert!(parse_words(&["item", "1"]).is_err_and(|error| error.contains("NAME=VALUE")));
    }

    #[test]
    fn objects_are_read_however_they_were_saved() {
        for text in [
            "{\"a\":1}\r\n\r\n{\"a\":\"é\"}",
            "[{\"a\":1},\n {\"a\":\"é\"}]\n",
            "{\n\"a\": 1\n}\r{\"a\":\"é\"}\r",
        ] {
            let marked = format!("\u{feff}{text}");
            let utf_16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            for bytes in [text.as_bytes(), marked.as_bytes(), &utf_16] {
                assert_eq!(read(bytes), Ok(vec!["a:1".to_owned(), "a:é".to_owned()]), "{bytes:?}");
            }
        }
    }

    #[test]
    fn an_error_says_where() {
        for (text, hint) in [
            (&b"{\"a\":1}\n{\"a\":}"[..], "line 2"),
            (b"{\"a\":1}\n7", "entry 2: invalid type"),
            (b"{}", "entry 1: the object is empty"),
            (b"{\"a\":\"\xe9\"}", "UTF-8"),
        ] {
            assert!(read(text).is_err_and(|error| error.contains(hint)), "{:?}", read(text));
        }
    }
}
