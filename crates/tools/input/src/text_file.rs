//! Text files as editors save them: UTF-8 with or without a byte order mark, or UTF-16 with one, as Windows PowerShell
//! redirects output. Lines may end with LF, CRLF or CR.

use std::io;
use std::path::Path;

pub const BYTE_ORDER_MARK: char = '\u{feff}';

/// Returns the text without a byte order mark.
///
/// # Errors
/// The file cannot be read, or has another encoding.
pub fn read(path: &Path) -> io::Result<String> {
    Ok(read_with_mark(path)?.trim_start_matches(BYTE_ORDER_MARK).to_owned())
}

/// Like [`read`], but a byte order mark stays as the first character.
///
/// # Errors
/// The errors of [`read`].
pub fn read_with_mark(path: &Path) -> io::Result<String> {
    let invalid =
        || io::Error::new(io::ErrorKind::InvalidData, "it is not UTF-8 text: save it with that encoding");
    decode(&std::fs::read(path)?).ok_or_else(invalid)
}

/// Returns the first line of a file, such as a password. Spaces are not trimmed.
///
/// # Errors
/// The errors of [`read`].
pub fn read_first_line(path: &Path) -> io::Result<String> {
    Ok(read(path)?.lines().next().unwrap_or_default().to_owned())
}

pub(crate) fn decode(bytes: &[u8]) -> Option<String> {
    let utf_16 = |unit: fn([u8; 2]) -> u16| {
        let (pairs, []) = bytes.as_chunks::<2>() else { return None };
        char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<String, _>>().ok()
    };
    let text = match bytes {
        [0xff, 0xfe, ..] => utf_16(u16::from_le_bytes)?,
        [0xfe, 0xff, ..] => utf_16(u16::from_be_bytes)?,
        _ => str::from_utf8(bytes).ok()?.to_owned(),
    };
    Some(if text.contains('\n') { text } else { text.replace('\r', "\n") })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_line_of(bytes: &[u8]) -> io::Result<String> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(file.path(), bytes)?;
        read_first_line(file.path())
    }

    #[test]
    fn marks_encodings_and_line_ends_do_not_change_a_password() {
        for end in ["", "\n", "\r\n", "\r", "\r\nmore\r\n"] {
            let marked = format!("\u{feff} pä ss {end}");
            let utf_16 =
                |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
            let utf_8 = marked.as_bytes();
            for bytes in [utf_8, &utf_8[3..], &utf_16(u16::to_le_bytes), &utf_16(u16::to_be_bytes)] {
                assert_eq!(first_line_of(bytes).expect("text"), " pä ss ", "{bytes:?}");
            }
        }
    }

    #[test]
    fn other_encodings_are_rejected_with_a_hint() {
        for bytes in [&b"p\xe4ss"[..], b"\xff\xfep"] {
            assert!(first_line_of(bytes).expect_err("not text").to_string().contains("save it with"));
        }
    }
}
