//! What the model replies.

pub(super) const WRONG_TYPE: &str = "WRONGTYPE";
pub(super) const ERR: &str = "ERR";
/// How such a string begins. The model does not know its other bytes.
pub const HYPERLOGLOG: &str = "HYLL";

/// Members of hashes and sets are sorted, and a positive TTL is 1.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reply {
    Nil,
    Integer(i64),
    Text(String),
    Array(Vec<Reply>),
    /// The error's code.
    Error(String),
}

/// The error is a code.
pub(super) type Answer = Result<Reply, &'static str>;

impl Reply {
    pub(super) fn ok() -> Self {
        Self::Text("OK".to_owned())
    }

    pub(super) fn count(count: impl TryInto<i64>) -> Self {
        Self::Integer(count.try_into().unwrap_or(i64::MAX))
    }

    pub(super) fn text(text: Option<impl ToString>) -> Self {
        text.map_or(Self::Nil, |text| Self::Text(text.to_string()))
    }

    pub(super) fn into_text(self) -> Self {
        if let Self::Integer(number) = self { Self::text(Some(number)) } else { self }
    }

    pub(super) fn texts(texts: impl IntoIterator<Item = impl ToString>) -> Self {
        Self::Array(texts.into_iter().map(|text| Self::Text(text.to_string())).collect())
    }
}

pub(super) fn integer(text: &str) -> Result<i64, &'static str> {
    text.parse().map_err(|_| ERR)
}
