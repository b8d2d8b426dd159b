//! Listpacks, in which Redis packs the entries of a stream node, and small collections.
//!
//! A listpack is a six-byte header, the elements and a terminator. Each element is followed by its length, for reading
//! backwards.

use crate::error::Error;
use crate::reader::little_endian;

const HEADER_BYTES: usize = 6;
const END: u8 = 0xff;

/// An element of a listpack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Element<'a> {
    /// A string.
    Text(&'a [u8]),
    /// A string that is a decimal integer, stored as that integer.
    Number(i64),
}

impl Element<'_> {
    /// Calls `to` with the element's bytes. An integer is formatted into a temporary buffer.
    pub fn with_bytes<T>(&self, to: impl FnOnce(&[u8]) -> T) -> T {
        match self {
            Self::Text(text) => to(text),
            Self::Number(number) => to(itoa::Buffer::new().format(*number).as_bytes()),
        }
    }
}

/// A sequence of elements that has been validated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Elements<'a> {
    bytes: &'a [u8],
    count: usize,
}

impl<'a> Elements<'a> {
    /// Takes `count` elements from the front of `rest`.
    pub fn take(rest: &mut &'a [u8], count: usize) -> Result<Self, Error> {
        let bytes = *rest;
        for _ in 0..count {
            take_element(rest)?;
        }
        Ok(Self { bytes: &bytes[..bytes.len() - rest.len()], count })
    }

    pub fn len(&self) -> usize {
        self.count
    }
}

impl<'a> Iterator for Elements<'a> {
    type Item = Element<'a>;

    fn next(&mut self) -> Option<Element<'a>> {
        take_element(&mut self.bytes).ok()
    }
}

/// The bytes between the header and the terminator.
pub(crate) fn contents(listpack: &[u8]) -> Result<&[u8], Error> {
    match listpack.split_at_checked(HEADER_BYTES) {
        Some((_, [contents @ .., END])) => Ok(contents),
        _ => Err(Error::Malformed("a listpack's terminator")),
    }
}

pub(crate) fn take_number(rest: &mut &[u8]) -> Result<i64, Error> {
    match take_element(rest)? {
        Element::Number(number) => Ok(number),
        Element::Text(_) => Err(Error::Malformed("a listpack element that must be an integer")),
    }
}

fn take_element<'a>(rest: &mut &'a [u8]) -> Result<Element<'a>, Error> {
    split_element(rest).ok_or(Error::Malformed("a listpack element"))
}

pub(crate) fn split_element<'a>(rest: &mut &'a [u8]) -> Option<Element<'a>> {
    let before = rest.len();
    let first = *rest.split_off_first()?;
    let element = match first {
        0..0x80 => Element::Number(first.into()),
        0x80..0xc0 => Element::Text(rest.split_off(..usize::from(first & 0x3f))?),
        0xc0..0xe0 => {
            let low = *rest.split_off_first()?;
            let bits = u16::from_be_bytes([first & 0x1f, low]);
            // Thirteen bits, the first of them the sign.
            Element::Number((i64::from(bits) ^ 0x1000) - 0x1000)
        }
        0xe0..0xf0 => {
            let low = *rest.split_off_first()?;
            Element::Text(rest.split_off(..usize::from(u16::from_be_bytes([first & 0x0f, low])))?)
        }
        0xf0 => {
            let (length, after) = rest.split_first_chunk()?;
            *rest = after;
            Element::Text(rest.split_off(..u32::from_le_bytes(*length) as usize)?)
        }
        0xf1..=0xf3 => Element::Number(little_endian(rest.split_off(..usize::from(first - 0xef))?)),
        0xf4 => Element::Number(little_endian(rest.split_off(..8)?)),
        _ => return None,
    };
    let length_bytes = length_bytes(before - rest.len(), *rest.first()?);
    rest.split_off(..length_bytes)?;
    Some(element)
}

/// The size of an element's trailing length, which has seven bits per byte, most significant first. For a length that
/// just fits, most versions of Redis write a leading zero byte; 8.8 to 8.10 do not.
fn length_bytes(element_bytes: usize, first: u8) -> usize {
    let needed = match element_bytes {
        0..0x80 => 1,
        0x80..0x4000 => 2,
        0x4000..0x20_0000 => 3,
        0x20_0000..0x1000_0000 => 4,
        _ => 5,
    };
    needed + usize::from(first == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_that_just_fit_are_written_in_two_ways() {
        let text = [b'x'; 0x3fff - 5];
        let element = [&b"\xf0\xfa\x3f\0\0"[..], &text].concat();
        for length in [&b"\x7f\xff"[..], b"\x00\xff\xff"] {
            let listpack = [&element, length, b"\x05\x01"].concat();
            let mut rest = &listpack[..];
            assert_eq!(take_element(&mut rest), Ok(Element::Text(&text)));
            assert_eq!(take_number(&mut rest), Ok(5));
            assert!(rest.is_empty());
        }
    }

    #[test]
    fn integers_are_signed() {
        for (bytes, number) in [
            (&b"\x7f\x01"[..], 127),
            (b"\xdf\xff\x02", -1),
            (b"\xcf\xff\x02", 4095),
            (b"\xd0\x00\x02", -4096),
            (b"\xf1\x00\x80\x03", -32_768),
            (b"\xf2\xff\xff\x7f\x04", 8_388_607),
            (b"\xf3\xff\xff\xff\xff\x05", -1),
            (b"\xf4\x00\x00\x00\x00\x00\x00\x00\x80\x09", i64::MIN),
        ] {
            assert_eq!(take_number(&mut &bytes[..]), Ok(number), "{bytes:?}");
        }
    }
}
