//! A server's reply, independent of the client library that has received it.

use bytes::Bytes;

/// A reply that is not an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Null,
    Integer(i64),
    String(Bytes),
    /// An array, or the names and values of a map in turn.
    List(Vec<Reply>),
}

/// Names what a reply was expected to have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed(pub &'static str);

/// Reads the reply as one shape. Each method fails if it has another.
impl Reply {
    pub fn bytes(&self) -> Result<&Bytes, Malformed> {
        if let Self::String(bytes) = self { Ok(bytes) } else { Err(Malformed("a string")) }
    }

    pub fn text(&self) -> Result<String, Malformed> {
        Ok(String::from_utf8_lossy(self.bytes()?).into_owned())
    }

    pub fn count(&self) -> Result<u64, Malformed> {
        let Self::Integer(number) = *self else { return Err(Malformed("a number")) };
        u64::try_from(number).ok().ok_or(Malformed("a non-negative number"))
    }

    pub fn list(&self) -> Result<&[Self], Malformed> {
        if let Self::List(items) = self { Ok(items) } else { Err(Malformed("a list")) }
    }

    /// Returns the first items of a list. Later versions may add more.
    pub fn tuple<const N: usize>(&self) -> Result<&[Self; N], Malformed> {
        self.list()?.first_chunk().ok_or(Malformed("a longer list"))
    }

    /// Returns the value that follows a name.
    pub fn field(&self, name: &'static str) -> Result<&Self, Malformed> {
        let pairs = self.list()?.as_chunks().0;
        let pair = pairs.iter().find(|[found, _]| found.bytes().is_ok_and(|found| found == name));
        pair.map(|[_, value]| value).ok_or(Malformed(name))
    }

    /// Returns the number that follows a name, or `None` if that is missing or null.
    pub fn optional_count(&self, name: &'static str) -> Result<Option<u64>, Malformed> {
        match self.field(name) {
            Ok(Self::Null) | Err(_) => Ok(None),
            Ok(value) => value.count().map(Some),
        }
    }
}
