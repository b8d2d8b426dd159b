//! The encoding of the machine's values: a format version, then tagged fields.
//!
//! A field consists of its tag, the length of its content, and the content. A number's content is LEB128, and a
//! message's content consists of nested fields. Tags are never reused, so a later release can add fields. A reader that
//! finds an unknown field must stop if skipping it could make replicas diverge (`UnknownFields::Refuse`, for commands
//! and snapshots). It may continue if it only needs the information (`UnknownFields::Skip`, for topologies sent to
//! routers).
//!
//! `encoding.rs` declares each type with [`message!`], [`variants!`] or [`numbered!`]. A member of a message names a module that says
//! how many fields it has: [`one`], [`optional`], [`unless_default`], [`repeated`], or another with the same two functions.

use bytes::Bytes;
use rivermark_commands::varint::{put_varint, take_varint};

use crate::invariants::Violation;

/// The first byte of every encoding. It is raised only if older readers could not even find the fields.
const FORMAT_VERSION: u8 = 1;

/// Why bytes could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes end within a field, or a number does not fit its type.
    #[error("truncated or malformed field")]
    Malformed,
    /// A newer release wrote the bytes in a format that this one cannot read.
    #[error("format version {0} is not supported")]
    Version(u8),
    /// A newer release wrote a field, variant or setting that this one does not know.
    #[error("unknown {what} {number}")]
    Unknown {
        /// Says what the number identifies, such as "command".
        what: &'static str,
        number: u64,
    },
    /// A field is missing that every writer includes.
    #[error("missing {0}")]
    Missing(&'static str),
    /// A field's content does not have the right type.
    #[error("invalid {0}")]
    Invalid(&'static str),
    /// The encoding is well-formed but describes a state that no machine can reach.
    #[error("topology violates an invariant: {0}")]
    Inconsistent(#[from] Violation),
}

/// What to do with an unknown tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnknownFields {
    Refuse,
    Skip,
}

pub(crate) type Decoded<T> = Result<T, DecodeError>;

pub(crate) fn encode(write: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut out = vec![FORMAT_VERSION];
    write(&mut out);
    out.into()
}

/// The content of a field, or of a whole encoding, not yet interpreted.
#[derive(Clone, Copy)]
pub(crate) struct Input<'a> {
    pub bytes: &'a [u8],
    unknown: UnknownFields,
}

impl<'a> Input<'a> {
    pub fn new(encoded: &'a [u8], unknown: UnknownFields) -> Decoded<Self> {
        match encoded.split_first() {
            Some((&FORMAT_VERSION, bytes)) => Ok(Self { bytes, unknown }),
            Some((&version, _)) => Err(DecodeError::Version(version)),
            None => Err(DecodeError::Malformed),
        }
    }

    pub fn fields(self) -> Decoded<Fields<'a>> {
        let mut rest = self.bytes;
        let mut unread = Vec::new();
        while !rest.is_empty() {
            let tag = take_varint(&mut rest).ok_or(DecodeError::Malformed)?;
            let length = take_varint(&mut rest).and_then(|length| usize::try_from(length).ok());
            let (bytes, after) =
                length.and_then(|length| rest.split_at_checked(length)).ok_or(DecodeError::Malformed)?;
            unread.push((tag, Self { bytes, ..self }));
            rest = after;
        }
        Ok(Fields { unread, whole: self })
    }
}

/// The fields of one message.
pub(crate) struct Fields<'a> {
    pub unread: Vec<(u64, Input<'a>)>,
    pub whole: Input<'a>,
}

impl<'a> Fields<'a> {
    fn take(&mut self, tag: u64) -> Vec<Input<'a>> {
        self.unread.extract_if(.., |field| field.0 == tag).map(|(_, content)| content).collect()
    }

    /// Fails unless unknown fields are skipped.
    pub fn skip(&self, what: &'static str, number: u64) -> Decoded<()> {
        match self.whole.unknown {
            UnknownFields::Skip => Ok(()),
            UnknownFields::Refuse => Err(DecodeError::Unknown { what, number }),
        }
    }

    /// Must be called once all known fields have been read.
    pub fn finish(self, what: &'static str) -> Decoded<()> {
        self.unread.first().map_or(Ok(()), |(tag, _)| self.skip(what, *tag))
    }
}

pub(crate) fn write_field(out: &mut Vec<u8>, tag: u64, write: &dyn Fn(&mut Vec<u8>)) {
    let mut content = Vec::new();
    write(&mut content);
    put_varint(out, tag);
    put_varint(out, content.len() as u64);
    out.extend_from_slice(&content);
}

/// A value that can be the content of a field.
pub(crate) trait Content: Sized {
    fn write(&self, out: &mut Vec<u8>);
    fn read(input: Input<'_>) -> Decoded<Self>;
}

/// An enum whose variants have tags. As content, it is a single field with the tag of its variant.
pub(crate) trait Variants: Sized {
    const NAME: &'static str;
    fn tag(&self) -> u64;
    fn write_variant(&self, out: &mut Vec<u8>);
    fn read_variant(tag: u64, input: Input<'_>) -> Decoded<Self>;
}

impl<T: Variants> Content for T {
    fn write(&self, out: &mut Vec<u8>) {
        write_field(out, self.tag(), &|out| self.write_variant(out));
    }

    fn read(input: Input<'_>) -> Decoded<Self> {
        match input.fields()?.unread[..] {
            [] => Err(DecodeError::Missing(T::NAME)),
            [(tag, content)] => T::read_variant(tag, content),
            _ => Err(DecodeError::Invalid(T::NAME)),
        }
    }
}

impl Content for u64 {
    fn write(&self, out: &mut Vec<u8>) {
        put_varint(out, *self);
    }

    fn read(Input { mut bytes, .. }: Input<'_>) -> Decoded<Self> {
        let value = take_varint(&mut bytes).ok_or(DecodeError::Malformed)?;
        if bytes.is_empty() { Ok(value) } else { Err(DecodeError::Malformed) }
    }
}

impl Content for Vec<u8> {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }

    fn read(input: Input<'_>) -> Decoded<Self> {
        Ok(input.bytes.to_vec())
    }
}

/// A field that every writer includes.
pub(crate) mod one {
    use super::*;

    pub fn write(out: &mut Vec<u8>, tag: u64, value: &impl Content) {
        write_field(out, tag, &|out| value.write(out));
    }

    pub fn read<T: Content>(fields: &mut Fields<'_>, tag: u64) -> Decoded<T> {
        optional::read(fields, tag)?.ok_or(DecodeError::Missing(std::any::type_name::<T>()))
    }
}

pub(crate) mod optional {
    use super::*;

    pub fn write(out: &mut Vec<u8>, tag: u64, value: &Option<impl Content>) {
        if let Some(value) = value {
            one::write(out, tag, value);
        }
    }

    pub fn read<T: Content>(fields: &mut Fields<'_>, tag: u64) -> Decoded<Option<T>> {
        fields.take(tag).pop().map(T::read).transpose()
    }
}

/// A field that is left out while it has its default, so that the releases which do not know it can read the message.
pub(crate) mod unless_default {
    use super::*;

    pub fn write<T: Content + Default + PartialEq>(out: &mut Vec<u8>, tag: u64, value: &T) {
        if *value != T::default() {
            one::write(out, tag, value);
        }
    }

    pub fn read<T: Content + Default>(fields: &mut Fields<'_>, tag: u64) -> Decoded<T> {
        Ok(optional::read(fields, tag)?.unwrap_or_default())
    }
}

/// A field for each item of a list or a set, or for each pair of a map.
pub(crate) mod repeated {
    use super::*;

    pub fn write(out: &mut Vec<u8>, tag: u64, items: &(impl IntoIterator<Item: Content> + Clone)) {
        for item in items.clone() {
            one::write(out, tag, &item);
        }
    }

    pub fn read<C: IntoIterator<Item: Content> + Extend<C::Item> + Default>(
        fields: &mut Fields<'_>,
        tag: u64,
    ) -> Decoded<C> {
        let mut items = C::default();
        for content in fields.take(tag) {
            items.extend([C::Item::read(content)?]);
        }
        Ok(items)
    }
}

/// Declares a type that is stored as another one: `Type as Stored: to_stored, from_stored`. The second function returns `None` for
/// an invalid value.
macro_rules! converted {
    ($($type:ty as $stored:ty: $to:expr, $from:expr;)+) => {$(
        impl Content for $type {
            fn write(&self, out: &mut Vec<u8>) {
                let convert: fn(&Self) -> $stored = $to;
                convert(self).write(out);
            }

            fn read(input: Input<'_>) -> Decoded<Self> {
                let convert: fn($stored) -> Option<Self> = $from;
                convert(Content::read(input)?).ok_or(DecodeError::Invalid(stringify!($type)))
            }
        }
    )+};
}

/// Declares the numbers of an enum without data.
macro_rules! numbered {
    ($name:literal, $type:ty { $($number:literal => $variant:ident),+ }) => {
        impl Content for $type {
            fn write(&self, out: &mut Vec<u8>) {
                let number: u64 = match self { $(Self::$variant => $number),+ };
                number.write(out);
            }

            fn read(input: Input<'_>) -> Decoded<Self> {
                match u64::read(input)? {
                    $($number => Ok(Self::$variant),)+
                    number => Err(DecodeError::Unknown { what: $name, number }),
                }
            }
        }
    };
}

/// Declares a message, with a row `tag => member: module` for each member. A member without a row is a compile error.
///
/// `as [pattern]` names the members of a type that is no plain struct. `then function` completes and checks a decoded value.
macro_rules! message {
    ($name:literal, $type:ty { $($tag:literal => $member:ident: $mode:ident),+ $(,)? } $(then $check:ident)?) => {
        message! { $name, $type as [Self { $($member),+ }] { $($tag => $member: $mode),+ } $(then $check)? }
    };
    ($name:literal, $type:ty as [$($shape:tt)+] $members:tt $(then $check:ident)?) => {
        impl Content for $type {
            fn write(&self, out: &mut Vec<u8>) {
                let $($shape)+ = self;
                members!(write out $members);
            }

            fn read(input: Input<'_>) -> Decoded<Self> {
                members!(read input $name $members);
                Ok($($shape)+) $(.and_then($check))?
            }
        }
    };
}

/// Declares an enum. A row has one of three forms:
///
/// * `tag => Variant { rows }`: the content is a message with the variant's members.
/// * `tag => Variant(pattern) as { rows }`: the same for a tuple variant.
/// * `tag => Variant(value) as value`: the content is that of the value.
macro_rules! variants {
    ($name:literal, $type:ty: $($tag:literal => $variant:ident $shape:tt $(as $content:tt)?,)+) => {
        impl Variants for $type {
            const NAME: &'static str = $name;

            #[expect(unused_variables, reason = "the patterns are those of the other methods")]
            fn tag(&self) -> u64 {
                match self { $(members!(shape $variant $shape) => $tag),+ }
            }

            fn write_variant(&self, out: &mut Vec<u8>) {
                match self {
                    $(members!(shape $variant $shape) => { members!(write out $($content)? $shape); })+
                }
            }

            fn read_variant(tag: u64, input: Input<'_>) -> Decoded<Self> {
                match tag {
                    $($tag => {
                        members!(read input $name $($content)? $shape);
                        Ok(members!(shape $variant $shape))
                    })+
                    number => Err(DecodeError::Unknown { what: $name, number }),
                }
            }
        }
    };
}

/// The parts that [`message!`] and [`variants!`] share. The shape of a variant is ignored where its content precedes it.
macro_rules! members {
    (shape $variant:ident { $($tag:literal => $member:ident: $mode:ident),* }) => { Self::$variant { $($member),* } };
    (shape $variant:ident $shape:tt) => { Self::$variant $shape };
    (write $out:ident $value:ident $shape:tt) => { $value.write($out) };
    (write $out:ident { $($tag:literal => $member:ident: $mode:ident),* $(,)? } $($shape:tt)?) => {
        $($mode::write($out, $tag, $member);)*
    };
    (read $input:ident $name:literal $value:ident $shape:tt) => { let $value = Content::read($input)?; };
    (read $input:ident $name:literal { $($tag:literal => $member:ident: $mode:ident),* $(,)? } $($shape:tt)?) => {
        #[allow(unused_mut, reason = "a variant may have no members")]
        let mut fields = $input.fields()?;
        $(let $member = $mode::read(&mut fields, $tag)?;)*
        fields.finish(concat!($name, " field"))?;
    };
}

pub(crate) use {converted, members, message, numbered, variants};
