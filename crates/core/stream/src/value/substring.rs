//! The commands on the bytes and bits of a string. Bit 0 is the highest of the first byte.

use std::ops::Range;

use bytes::Bytes;
use rivermark_commands::query::StringRead;
use rivermark_commands::value::{
    BitAction, BitField, BitOperator, BitSearch, IndexRange, Overflow, ValueOutcome,
};
use rivermark_commands::{Outcome, dispatch, operations};
use xxhash_rust::xxh3::xxh3_64;

/// For most reads, a missing key is an empty string.
pub(crate) fn read(text: Option<Bytes>, read: &StringRead) -> Outcome {
    match (text, read) {
        (None, StringRead::Digest) => Outcome::Nil,
        (None, StringRead::BitPosition(search)) => Outcome::Integer(if search.bit { -1 } else { 0 }),
        (text, read) => operations!(StringRead => dispatch!(read, &text.unwrap_or_default())),
    }
}

pub(crate) fn digest(text: &[u8]) -> String {
    format!("{:016x}", xxh3_64(text))
}

fn get_digest(text: &Bytes) -> Outcome {
    Outcome::Bytes(digest(text).into())
}

fn find_bit(text: &Bytes, &BitSearch { bit: wanted, start, stop, is_in_bits }: &BitSearch) -> Outcome {
    let unit = if is_in_bits { 1 } else { 8 };
    let length = 8 * text.len() / unit;
    let range = IndexRange { start, stop: stop.unwrap_or(-1).max(-(length as i64)) }.within(length);
    let Range { start, end } = range.start * unit..range.end * unit;
    let skipped = if wanted { 0 } else { 0xff };
    let bytes = (start / 8..end.div_ceil(8)).filter(|byte| text[*byte] != skipped);
    let mut offsets = bytes.flat_map(|byte| (8 * byte).max(start)..(8 * byte + 8).min(end));
    let padding = (!wanted && stop.is_none() && start < end).then_some(end);
    Outcome::Integer(
        offsets.find(|offset| bit(text, *offset) == wanted).or(padding).map_or(-1, |it| it as i64),
    )
}

/// BITOP. Shorter sources count as padded with zeros.
pub(crate) fn combine_bits(operator: BitOperator, sources: &[&[u8]]) -> Vec<u8> {
    let mut result = vec![0; sources.iter().map(|source| source.len()).max().unwrap_or(0)];
    for (index, out) in result.iter_mut().enumerate() {
        let mut bytes = sources.iter().map(|source| source.get(index).copied().unwrap_or(0));
        let first = bytes.next().unwrap_or(0);
        let any = |one, other| one | other;
        *out = match operator {
            BitOperator::And => bytes.fold(first, |one, other| one & other),
            BitOperator::Or => bytes.fold(first, any),
            BitOperator::Xor => bytes.fold(first, |one, other| one ^ other),
            BitOperator::Not => !first,
            BitOperator::OnlyFirst => first & !bytes.fold(0, any),
            BitOperator::OnlyOthers => !first & bytes.fold(0, any),
            BitOperator::FirstAndOther => first & bytes.fold(0, any),
            BitOperator::One => {
                let (once, twice) =
                    bytes.fold((first, 0), |(once, twice), byte| (once | byte, twice | once & byte));
                once & !twice
            }
        };
    }
    result
}

fn length(text: &[u8]) -> Outcome {
    Outcome::Integer(text.len() as i64)
}

fn get_range(text: &Bytes, &range: &IndexRange) -> Outcome {
    let part = text.slice(within(range, text.len()));
    // A short reply must not keep a long string in memory.
    Outcome::Bytes(if part.len() < text.len() / 2 { Bytes::copy_from_slice(&part) } else { part })
}

fn get_bit(text: &[u8], &offset: &u32) -> Outcome {
    Outcome::Integer(bit(text, offset as usize).into())
}

fn count_bits(text: &[u8], &range: &IndexRange, &is_in_bits: &bool) -> Outcome {
    if !is_in_bits {
        return Outcome::Integer(ones(&text[within(range, text.len())]));
    }
    let Range { start, end } = within(range, 8 * text.len());
    let in_own_byte_before =
        |offset: usize| (offset / 8 * 8..offset).filter(|it| bit(text, *it)).count() as i64;
    Outcome::Integer(ones(&text[start / 8..end / 8]) - in_own_byte_before(start) + in_own_byte_before(end))
}

fn get_bit_fields(text: &[u8], fields: &[BitField]) -> Outcome {
    ValueOutcome::Mixed(fields.iter().map(|field| ValueOutcome::Integer(value_of(text, field))).collect())
        .into()
}

pub(crate) fn apply_field(text: &mut [u8], field: &BitField) -> ValueOutcome {
    let old = value_of(text, field);
    let new = match field.action {
        BitAction::Get => return ValueOutcome::Integer(old),
        // Redis takes a negative number for a large one here.
        BitAction::Set(value, overflow) if !field.is_signed => {
            fitted(value.cast_unsigned().into(), field, overflow)
        }
        BitAction::Set(value, overflow) => fitted(value.into(), field, overflow),
        BitAction::Increment(by, overflow) => fitted(i128::from(old) + i128::from(by), field, overflow),
    };
    let Some(new) = new else { return ValueOutcome::Nil };
    for (place, offset) in field.offsets().rev().enumerate() {
        set_bit(text, offset, new >> place & 1 == 1);
    }
    ValueOutcome::Integer(if matches!(field.action, BitAction::Set(..)) { old } else { new })
}

/// Returns the previous bit.
pub(crate) fn set_bit(text: &mut [u8], offset: usize, is_set: bool) -> bool {
    let previous = bit(text, offset);
    if previous != is_set {
        text[offset / 8] ^= 0x80 >> (offset % 8);
    }
    previous
}

fn bit(text: &[u8], offset: usize) -> bool {
    text.get(offset / 8).is_some_and(|byte| byte & 0x80 >> (offset % 8) != 0)
}

fn ones(bytes: &[u8]) -> i64 {
    bytes.iter().map(|byte| i64::from(byte.count_ones())).sum()
}

fn value_of(text: &[u8], field: &BitField) -> i64 {
    let sign = if field.is_signed && bit(text, field.offset as usize) { -1 } else { 0 };
    field.offsets().fold(sign, |value, offset| value << 1 | i64::from(bit(text, offset)))
}

fn fitted(value: i128, field: &BitField, overflow: Overflow) -> Option<i64> {
    let count = 1_i128 << field.width;
    let min = if field.is_signed { -count / 2 } else { 0 };
    let nearest = value.clamp(min, min + count - 1);
    match overflow {
        Overflow::Wrap => Some(((value - min).rem_euclid(count) + min) as i64),
        Overflow::Fail if nearest != value => None,
        Overflow::Saturate | Overflow::Fail => Some(nearest as i64),
    }
}

/// Unlike for a list, Redis takes an end before the string for its first byte.
fn within(IndexRange { start, stop }: IndexRange, length: usize) -> Range<usize> {
    if stop < start && start < 0 {
        return 0..0;
    }
    IndexRange { start, stop: stop.max(-(length as i64)) }.within(length)
}
