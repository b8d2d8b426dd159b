//! The values of fields as text, hex or indented JSON.

use rivermark_inspect::{DecodedValue, Text};
use rivermark_output::human;
use serde::de::IgnoredAny;

const BRIEF_HEX_BYTES: usize = 24;
/// Deeper levels are not indented further, so that the output stays proportional to the input.
const DEPTH_MAX: usize = 16;

/// The beginning of a value that has `whole_bytes` in all.
pub fn brief(value: &Text, whole_bytes: u64) -> String {
    let start = &value.0[..value.0.len().min(BRIEF_HEX_BYTES)];
    let (text, shown) = match value.readable() {
        Some(text) => (text.to_owned(), text.len()),
        None if value.is_text() => (value.to_string(), value.0.len()),
        None => (format!("hex {}", hex(start).replace('\n', " ")), start.len()),
    };
    if shown as u64 == whole_bytes { text } else { format!("{text}… ({})", human::bytes(whole_bytes)) }
}

pub fn brief_decoded(decoded: &DecodedValue) -> String {
    let DecodedValue { encoding, value, is_clipped, .. } = decoded;
    format!("({encoding}) {}{}", brief(value, value.0.len() as u64), if *is_clipped { "…" } else { "" })
}

pub fn hex(bytes: &[u8]) -> String {
    let line = |line: &[u8]| line.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" ");
    bytes.chunks(16).map(line).collect::<Vec<_>>().join("\n")
}

pub fn text(value: &Text) -> String {
    json(value).unwrap_or_else(|| value.readable().map_or_else(|| value.to_string(), str::to_owned))
}

/// The value with indentation, if it is a JSON object or array.
pub fn json(value: &Text) -> Option<String> {
    let is_json =
        |text: &&str| text.starts_with(['{', '[']) && serde_json::from_str::<IgnoredAny>(text).is_ok();
    value.readable().filter(is_json).map(indent)
}

/// Changes only the space between the tokens of valid JSON. Parsing it would round numbers and merge repeated names.
fn indent(json: &str) -> String {
    let mut out = String::new();
    let mut depth = 0;
    let mut last = ' ';
    let mut rest = json.chars();
    while let Some(c) = rest.find(|c| !c.is_ascii_whitespace()) {
        let opened = matches!(last, '{' | '[');
        let closes = matches!(c, '}' | ']');
        depth = depth + usize::from(opened) - usize::from(closes);
        if last == ',' || opened != closes {
            out.push('\n');
            out.push_str(&"  ".repeat(depth.min(DEPTH_MAX)));
        }
        out.push(c);
        match c {
            ':' => out.push(' '),
            '"' => copy_string(&mut rest, &mut out),
            _ => {}
        }
        last = c;
    }
    out
}

fn copy_string(rest: &mut std::str::Chars<'_>, out: &mut String) {
    while let Some(c) = rest.next() {
        out.push(c);
        match c {
            '\\' => out.extend(rest.next()),
            '"' => return,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_keeps_its_numbers_its_order_and_repeated_names() {
        let json = r#"{"b":9223372036854775807123, "b":[1.10,{ }],"a":"{ \\\",: ]\\"}"#;
        let expected = r#"{
  "b": 9223372036854775807123,
  "b": [
    1.10,
    {}
  ],
  "a": "{ \\\",: ]\\"
}"#;
        assert_eq!(text(&Text::of(json)), expected);
        for end in 0..json.len() {
            assert_eq!(text(&Text::of(&json[..end])), json[..end]);
        }
    }

    #[test]
    fn deep_json_stays_small() {
        let deep = "[".repeat(30_000) + &"]".repeat(30_000);
        assert!(text(&Text::of(&deep)).len() < deep.len() * 40);
    }

    #[test]
    fn a_brief_value_says_what_it_leaves_out() {
        assert_eq!(brief(&Text::of("größe"), 7), "größe");
        assert_eq!(brief(&Text::of("abc"), 2000), "abc… (2.0 kB)");
        assert_eq!(brief(&Text::of(b"\x1b[2J"), 4), r"\x1b[2J");
        assert_eq!(brief(&Text::of(b"\xff\0"), 2), "hex ff 00");
    }
}
