//! Replies as values, for commands that build their reply instead of streaming it: COMMAND, INFO, CLUSTER and
//! so on. Stream data never uses them; [`super::ReplyWriter`] writes it directly.

use std::borrow::Cow;

use bytes::Bytes;

use crate::reply_error::ReplyError;

/// One RESP3 value. For RESP2, the writer converts it as Redis does.
#[derive(Clone, Debug, PartialEq)]
pub enum Frame {
    /// A short text without line ends.
    Simple(Cow<'static, str>),
    Error(ReplyError),
    Integer(i64),
    /// A bulk string.
    Bulk(Bytes),
    /// The null that replaces a string.
    Null,
    /// The null that replaces an array.
    NullArray,
    Array(Vec<Frame>),
    /// Written in this order.
    Map(Vec<(Frame, Frame)>),
    /// Written in this order.
    Set(Vec<Frame>),
    Double(f64),
    /// An integer in RESP2.
    Boolean(bool),
    /// A text for human readers, with the format `txt`; a bulk string in RESP2.
    Verbatim(Bytes),
    /// An out-of-band message; an array in RESP2.
    Push(Vec<Frame>),
    /// Not a value, but several replies to one request, as SUBSCRIBE has.
    Several(Vec<Frame>),
}

impl Frame {
    /// `+OK`.
    pub const OK: Self = Self::simple("OK");

    /// A short text without line ends.
    pub const fn simple(text: &'static str) -> Self {
        Self::Simple(Cow::Borrowed(text))
    }

    /// A bulk string with this text.
    pub fn text(text: impl Into<String>) -> Self {
        Self::Bulk(Bytes::from(text.into()))
    }

    /// A bulk string whose text is known at compile time.
    pub const fn literal(text: &'static str) -> Self {
        Self::Bulk(Bytes::from_static(text.as_bytes()))
    }

    /// A map with names as keys.
    pub fn fields(fields: impl IntoIterator<Item = (&'static str, Frame)>) -> Self {
        Self::Map(fields.into_iter().map(|(name, value)| (Self::literal(name), value)).collect())
    }

    /// About how much it takes besides its own size.
    pub fn memory_bytes(&self) -> usize {
        let whole = |frame: &Self| size_of::<Self>() + frame.memory_bytes();
        match self {
            Self::Bulk(bytes) | Self::Verbatim(bytes) => bytes.len(),
            Self::Array(items) | Self::Set(items) | Self::Push(items) | Self::Several(items) => {
                items.iter().map(whole).sum()
            }
            Self::Map(pairs) => pairs.iter().map(|(name, value)| whole(name) + whole(value)).sum(),
            _ => 0,
        }
    }
}
