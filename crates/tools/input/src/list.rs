//! Lists in one line of text: `a b`, `a, b`, `"a", "b"`, or `[a,b]` as a shell leaves `["a","b"]`.

/// Splits at commas and white space. Items may be glob patterns, so those within `[…]` or after a backslash do not split.
pub fn split(text: &str) -> Vec<&str> {
    let text = text.trim();
    let inner = text.strip_prefix('[').and_then(|text| text.strip_suffix(']'));
    let text = inner.filter(|inner| inner.contains(',') && !inner.contains(['[', ']'])).unwrap_or(text);
    let mut is_escaped = false;
    let mut is_in_class = false;
    let is_separator = |c: char| {
        if std::mem::take(&mut is_escaped) {
            return false;
        }
        match c {
            '\\' => is_escaped = true,
            '[' => is_in_class = true,
            ']' => is_in_class = false,
            _ => {}
        }
        !is_in_class && (c == ',' || c.is_whitespace())
    };
    text.split(is_separator)
        .map(|item| item.trim_matches(['"', '\'']))
        .filter(|item| !item.is_empty())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_and_white_space_separate_items() {
        for text in ["a b:*", "a,b:*", " a , b:*,", "a\r\nb:*", r#""a", 'b:*'"#, "[a,b:*]", "[a, b:*]"] {
            assert_eq!(split(text), ["a", "b:*"], "{text}");
        }
        assert_eq!(split(" "), [""; 0]);
    }

    #[test]
    fn patterns_stay_whole() {
        assert_eq!(split(r"a[,;]b, c\,d e\ f"), ["a[,;]b", r"c\,d", r"e\ f"]);
        assert_eq!(split("[a-c]"), ["[a-c]"]);
        assert_eq!(split("[ab]x,y[cd]"), ["[ab]x", "y[cd]"]);
    }
}
