//! The three ways in which Redis packs the elements of a small collection into one string.

use crate::error::Error;
use crate::listpack::{self, Element};
use crate::reader::little_endian;

/// The total size, the offset of the last element, and the number of elements.
const ZIPLIST_HEADER_BYTES: usize = 10;
const ZIPLIST_END: u8 = 0xff;
/// Announces that the length of the previous element takes four more bytes.
const LONG_PREVIOUS_LENGTH: u8 = 0xfe;
/// A header has this count if the elements are too many for it.
const COUNT_UNKNOWN: usize = u16::MAX as usize;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Packing {
    /// Since Redis 7.
    Listpack,
    Ziplist,
    /// Sorted integers of one width.
    Intset,
}

impl Packing {
    /// Callers must stop at the first error.
    pub fn elements(self, packed: &[u8]) -> Result<impl Iterator<Item = Result<Element<'_>, Error>>, Error> {
        let field = |at: usize, bytes: usize| {
            let field =
                packed.get(at..at + bytes).ok_or(Error::Malformed("the header of packed elements"))?;
            Ok(field.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte)))
        };
        // In an intset, it is the width of an element, and otherwise the total size.
        let size = field(0, 4)?;
        let (mut rest, count) = match self {
            Self::Listpack if size == packed.len() => (listpack::contents(packed)?, field(4, 2)?),
            Self::Ziplist if size == packed.len() => match packed.split_at_checked(ZIPLIST_HEADER_BYTES) {
                Some((_, [contents @ .., ZIPLIST_END])) => (contents, field(8, 2)?),
                _ => return Err(Error::Malformed("a ziplist's terminator")),
            },
            Self::Intset if [2, 4, 8].contains(&size) => (packed.get(8..).unwrap_or_default(), field(4, 4)?),
            _ => return Err(Error::Malformed("the size of packed elements")),
        };
        let mut left = Some(count).filter(|count| self == Self::Intset || *count != COUNT_UNKNOWN);
        Ok(std::iter::from_fn(move || {
            if left.is_some_and(|left| (left == 0) != rest.is_empty()) {
                return Some(Err(Error::Malformed("the number of packed elements")));
            }
            if rest.is_empty() {
                return None;
            }
            left = left.map(|left| left - 1);
            let element = match self {
                Self::Listpack => listpack::split_element(&mut rest),
                Self::Ziplist => split_ziplist_element(&mut rest),
                Self::Intset => split_number(&mut rest, size),
            };
            Some(element.ok_or(Error::Malformed("a packed element")))
        }))
    }
}

fn split_ziplist_element<'a>(rest: &mut &'a [u8]) -> Option<Element<'a>> {
    if *rest.split_off_first()? == LONG_PREVIOUS_LENGTH {
        rest.split_off(..4)?;
    }
    let first = *rest.split_off_first()?;
    let length = match first {
        0..0x40 => usize::from(first),
        0x40..0x80 => usize::from(u16::from_be_bytes([first & 0x3f, *rest.split_off_first()?])),
        0x80 => u32::from_be_bytes(rest.split_off(..4)?.try_into().ok()?) as usize,
        0xc0 => return split_number(rest, 2),
        0xd0 => return split_number(rest, 4),
        0xe0 => return split_number(rest, 8),
        0xf0 => return split_number(rest, 3),
        0xf1..=0xfd => return Some(Element::Number((first - 0xf1).into())),
        0xfe => return split_number(rest, 1),
        _ => return None,
    };
    rest.split_off(..length).map(Element::Text)
}

fn split_number(rest: &mut &[u8], bytes: usize) -> Option<Element<'static>> {
    rest.split_off(..bytes).map(|bytes| Element::Number(little_endian(bytes)))
}
