//! The encoding of basic values, and two macros that define the encoding of structs and enums.

use bytes::Bytes;
use rivermark_types::{
    ConsumerName, DatabaseIndex, EntryId, GroupName, KeyPosition, Score, SessionId, ShardId, Slot, StreamKey,
    UnixMillis,
};

use super::reader::{DecodeError, Reader};
use crate::fields::{Entries, Fields};
use crate::varint::put_varint;

/// The most items to preallocate for a list. Its encoded length is untrusted and may be wrong.
const LIST_RESERVE_MAX: usize = 256;

/// A value with an encoding. `decode` reverses `encode`.
pub trait Wire: Sized {
    fn encode(&self, out: &mut Vec<u8>);
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError>;
}

/// Encodes a struct as its fields, in the order listed. Within this crate, `connection: marked` writes a client's
/// connection behind a mark, and nothing if there is none. `field: extended` does so for any value but its default. The next field must
/// begin with a tag of 0 or 1.
#[macro_export]
macro_rules! wire_struct {
    (@encode $value:expr, $out:ident) => { $crate::codec::WireValue::encode(&$value, $out) };
    (@encode $value:expr, $out:ident, marked) => { $crate::codec::encode_connection($value, $out) };
    (@encode $value:expr, $out:ident, extended) => { $crate::codec::encode_extended(&$value, $out) };
    (@decode $reader:ident, extended) => { $crate::codec::decode_extended($reader)? };
    (@decode $reader:ident) => { $crate::codec::WireValue::decode($reader)? };
    (@decode $reader:ident, marked) => { $crate::codec::decode_connection($reader)? };
    ($($type:ty { $($field:ident $(: $marker:ident)?),+ $(,)? })+) => {$(
        impl $crate::codec::WireValue for $type {
            fn encode(&self, out: &mut Vec<u8>) {
                $($crate::wire_struct!(@encode self.$field, out $(, $marker)?);)+
            }

            fn decode(
                reader: &mut $crate::codec::Reader<'_>,
            ) -> Result<Self, $crate::codec::DecodeError> {
                Ok(Self { $($field: $crate::wire_struct!(@decode reader $(, $marker)?)),+ })
            }
        }
    )+};
}

/// Encodes an enum as the tag listed and the fields of the variant. Tags listed after `formerly` are read but
/// never written.
#[macro_export]
macro_rules! wire_enum {
    ($($type:ident { $(
        $tag:literal => $variant:ident $( ( $($field:ident),+ ) )? $( { $($named:ident),+ } )?
    ),+ $(,)? $( ; formerly $( $old:literal => $read:path ),+ $(,)? )? })+) => {$(
        impl $crate::codec::WireValue for $type {
            fn encode(&self, out: &mut Vec<u8>) {
                match self {$(
                    Self::$variant $( ( $($field),+ ) )? $( { $($named),+ } )? => {
                        out.push($tag);
                        $( $( $crate::codec::WireValue::encode($field, out); )+ )?
                        $( $( $crate::codec::WireValue::encode($named, out); )+ )?
                    }
                )+}
            }

            fn decode(
                reader: &mut $crate::codec::Reader<'_>,
            ) -> Result<Self, $crate::codec::DecodeError> {
                match reader.byte()? {
                    $( $tag => {
                        $( $( let $field = $crate::codec::WireValue::decode(reader)?; )+ )?
                        $( $( let $named = $crate::codec::WireValue::decode(reader)?; )+ )?
                        Ok(Self::$variant $( ( $($field),+ ) )? $( { $($named),+ } )?)
                    } )+
                    $( $( $old => $read(reader), )+ )?
                    tag => Err($crate::codec::DecodeError::UnknownTag { kind: stringify!($type), tag }),
                }
            }
        }
    )+};
}

pub use wire_struct;

pub use wire_enum;

/// A marker in the place where values of the first release have a tag of 0 or 1. It announces fields that that release
/// did not have. An older build rejects it as an unknown tag.
pub(crate) const EXTENDED: u8 = 2;

/// Consumes [`EXTENDED`] if it comes next, and returns whether it did.
pub(crate) fn take_mark(reader: &mut Reader<'_>) -> Result<bool, DecodeError> {
    let marked = reader.peek() == Some(EXTENDED);
    if marked {
        reader.byte()?;
    }
    Ok(marked)
}

/// Writes the number of a client's connection behind [`EXTENDED`], and nothing if there is none.
pub(crate) fn encode_connection(connection: Option<u64>, out: &mut Vec<u8>) {
    if let Some(connection) = connection {
        out.push(EXTENDED);
        out.extend_from_slice(&connection.to_le_bytes());
    }
}

pub(crate) fn decode_connection(reader: &mut Reader<'_>) -> Result<Option<u64>, DecodeError> {
    take_mark(reader)?.then(|| reader.array().map(u64::from_le_bytes)).transpose()
}

pub fn encode_extended<T: Wire + Default + PartialEq>(value: &T, out: &mut Vec<u8>) {
    if *value != T::default() {
        out.push(EXTENDED);
        value.encode(out);
    }
}

pub fn decode_extended<T: Wire + Default>(reader: &mut Reader<'_>) -> Result<T, DecodeError> {
    if take_mark(reader)? { T::decode(reader) } else { Ok(T::default()) }
}

impl Wire for u64 {
    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, *self);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        reader.varint()
    }
}

impl Wire for u32 {
    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, u64::from(*self));
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Self::try_from(reader.varint()?).map_err(|_| DecodeError::Invalid("32-bit number"))
    }
}

impl Wire for u8 {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(*self);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        reader.byte()
    }
}

impl Wire for bool {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match reader.byte()? {
            tag @ 2.. => Err(DecodeError::UnknownTag { kind: "bool", tag }),
            tag => Ok(tag == 1),
        }
    }
}

/// Zigzag encoding keeps small negative numbers short.
impl Wire for i64 {
    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, ((self << 1) ^ (self >> 63)).cast_unsigned());
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let raw = reader.varint()?;
        Ok((raw >> 1).cast_signed() ^ -(raw & 1).cast_signed())
    }
}

impl Wire for Bytes {
    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.len() as u64);
        out.extend_from_slice(self);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        reader.bytes()
    }
}

impl<T: Wire> Wire for Option<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            None => out.push(0),
            Some(value) => {
                out.push(1);
                value.encode(out);
            }
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match reader.byte()? {
            0 => Ok(None),
            1 => Ok(Some(T::decode(reader)?)),
            tag => Err(DecodeError::UnknownTag { kind: "Option", tag }),
        }
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.len() as u64);
        for item in self {
            item.encode(out);
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let count = usize::try_from(reader.varint()?).map_err(|_| DecodeError::UnexpectedEnd)?;
        // Every item takes at least one byte.
        if count > reader.remaining() {
            return Err(DecodeError::UnexpectedEnd);
        }
        reader.nested(|reader| {
            let mut items = Vec::with_capacity(count.min(LIST_RESERVE_MAX));
            for _ in 0..count {
                items.push(T::decode(reader)?);
            }
            Ok(items)
        })
    }
}

impl<T: Wire> Wire for Box<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        T::encode(self, out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        T::decode(reader).map(Box::new)
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
        self.1.encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok((A::decode(reader)?, B::decode(reader)?))
    }
}

impl Wire for EntryId {
    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.ms);
        put_varint(out, self.seq);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self::new(reader.varint()?, reader.varint()?))
    }
}

impl Wire for DatabaseIndex {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.get());
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Self::new(reader.byte()?).ok_or(DecodeError::Invalid("database"))
    }
}

impl Wire for StreamKey {
    fn encode(&self, out: &mut Vec<u8>) {
        self.database().encode(out);
        self.name().encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self::new(DatabaseIndex::decode(reader)?, reader.bytes()?))
    }
}

impl Wire for GroupName {
    fn encode(&self, out: &mut Vec<u8>) {
        self.as_bytes().encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        reader.bytes().map(Self::new)
    }
}

impl Wire for ConsumerName {
    fn encode(&self, out: &mut Vec<u8>) {
        self.as_bytes().encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        reader.bytes().map(Self::new)
    }
}

impl Wire for Slot {
    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, u64::from(self.get()));
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let raw = u16::try_from(reader.varint()?).map_err(|_| DecodeError::Invalid("slot"))?;
        Self::new(raw).ok_or(DecodeError::Invalid("slot"))
    }
}

impl Wire for KeyPosition {
    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.get());
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        reader.varint().map(Self::new)
    }
}

/// Encoded as the bits of its number.
impl Wire for Score {
    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.get().to_bits());
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Self::new(f64::from_bits(reader.varint()?)).ok_or(DecodeError::Invalid("score"))
    }
}

impl Wire for UnixMillis {
    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.get());
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        reader.varint().map(Self::new)
    }
}

impl Wire for SessionId {
    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.get());
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        reader.varint().map(Self::new)
    }
}

impl Wire for ShardId {
    fn encode(&self, out: &mut Vec<u8>) {
        self.get().encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        u32::decode(reader).map(Self::new)
    }
}

/// An entry has at least one pair, so an empty list is rejected.
impl Wire for Fields {
    fn encode(&self, out: &mut Vec<u8>) {
        self.pairs().encode(out);
        self.packed().encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let pairs = u32::decode(reader)?;
        let packed = reader.bytes()?;
        if pairs == 0 {
            return Err(DecodeError::Invalid("list of fields"));
        }
        Self::from_packed(packed, pairs).ok_or(DecodeError::Invalid("list of fields"))
    }
}

impl Wire for Entries {
    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.len() as u64);
        self.packed().encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let count = u32::decode(reader)?;
        Self::from_packed(reader.bytes()?, count).ok_or(DecodeError::Invalid("list of entries"))
    }
}
