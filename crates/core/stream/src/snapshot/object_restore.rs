//! Restores a stream or a value, depending on its first record.

use rivermark_commands::codec::Reader;
use rivermark_types::StreamKey;

use super::error::RestoreError;
use super::record::tag;
use super::stream_restore::StreamRestore;
use super::value_records::ValueRestore;
use crate::keyspace::object::Object;
use crate::stream::blob::BlobContext;

/// At most one of its fields is in use.
#[derive(Debug, Default)]
pub(crate) struct ObjectRestore {
    pub stream: StreamRestore,
    value: Option<(StreamKey, ValueRestore)>,
}

impl ObjectRestore {
    /// Resumes an object that [`Self::pause`] returned.
    pub fn resume(key: StreamKey, object: Object) -> Self {
        match object {
            Object::Stream(stream) => Self { stream: StreamRestore::resume(key, stream), value: None },
            Object::Value(value) => {
                Self { value: Some((key, ValueRestore::resume(value))), ..Self::default() }
            }
        }
    }

    /// Takes a record with this tag. The first record must be the object's own, and the previous object must have been closed.
    pub fn take(
        &mut self,
        kind: u8,
        reader: &mut Reader<'_>,
        context: &BlobContext<'_>,
    ) -> Result<(), RestoreError> {
        match &mut self.value {
            Some((_, value)) => value.take(kind, reader),
            None if kind == tag::VALUE && self.stream.version().is_none() => {
                ValueRestore::begin(reader).map(|value| self.value = Some(value))
            }
            None => self.stream.take(kind, reader, context),
        }
    }

    pub fn version(&self) -> Option<u64> {
        self.value.as_ref().map(|(_, value)| value.version()).or_else(|| self.stream.version())
    }

    /// Returns the object as restored so far.
    pub fn pause(mut self) -> Result<Option<(StreamKey, Object)>, RestoreError> {
        if self.value.is_some() {
            return self.close();
        }
        Ok(self.stream.pause()?.map(|(key, stream)| (key, stream.into())))
    }

    /// Completes the current object, if there is one, and returns it. A value that is still arriving may have no member.
    pub fn close(&mut self) -> Result<Option<(StreamKey, Object)>, RestoreError> {
        match self.value.take() {
            Some((key, value)) => Ok(Some((key, value.pause()?.into()))),
            None => Ok(self.stream.close()?.map(|(key, stream)| (key, stream.into()))),
        }
    }
}
