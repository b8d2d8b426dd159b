//! LZF, with which Redis compresses strings: literal runs and back references.
//!
//! A control byte `n` below 32 is followed by `n + 1` literal bytes. Any other has a length in its upper three bits,
//! which continues in the next byte if it is 7. Its other bits and the byte after that are the distance.

/// The maximum length of a three-byte back reference.
const REFERENCE_MAX: usize = 7 + 255 + 2;
/// The maximum compression ratio.
const RATIO_MAX: usize = REFERENCE_MAX / 3;

/// Returns `None` unless the input decompresses to exactly `length` bytes.
pub(crate) fn decompress(mut compressed: &[u8], length: usize) -> Option<Vec<u8>> {
    if length / RATIO_MAX > compressed.len() {
        return None;
    }
    let mut text = Vec::with_capacity(length);
    while let Some(control) = take_byte(&mut compressed) {
        if control < 32 {
            let run = compressed.split_off(..usize::from(control) + 1)?;
            text.extend_from_slice(run);
        } else {
            let more = if control >> 5 == 7 { take_byte(&mut compressed)? } else { 0 };
            let count = usize::from(control >> 5) + usize::from(more) + 2;
            let back = usize::from(control & 31) << 8 | usize::from(take_byte(&mut compressed)?);
            repeat(&mut text, back + 1, count)?;
        }
        if text.len() > length {
            return None;
        }
    }
    (text.len() == length).then_some(text)
}

fn take_byte(bytes: &mut &[u8]) -> Option<u8> {
    bytes.split_off_first().copied()
}

/// Appends `count` bytes, starting `back` bytes before the end. The range may overlap the bytes being appended.
fn repeat(text: &mut Vec<u8>, back: usize, mut count: usize) -> Option<()> {
    let start = text.len().checked_sub(back)?;
    while count > 0 {
        let part = count.min(text.len() - start);
        text.extend_from_within(start..start + part);
        count -= part;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn back_references_may_overlap_their_output() {
        assert_eq!(decompress(b"\x01ab\x60\x01", 7).as_deref(), Some(&b"abababa"[..]));
        assert_eq!(decompress(b"\x00a\xe0\x02\x00", 12).as_deref(), Some(&b"aaaaaaaaaaaa"[..]));
    }

    #[test]
    fn invalid_input_is_rejected() {
        for (compressed, length) in [
            (&b"\x01a"[..], 2),
            (b"\x00a", 2),
            (b"\x01ab", 1),
            (b"\x20\x00", 3),
            (b"\x00a\x20\x01", 4),
            (b"\x00a\xe0", 10),
            (b"\x00a", usize::MAX),
        ] {
            assert_eq!(decompress(compressed, length), None, "{compressed:?}");
        }
    }
}
