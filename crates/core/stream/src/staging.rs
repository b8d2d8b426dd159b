//! The keys of a standby's shard as they will be at the next point. Nobody sees them until that point is committed.
//!
//! A staged key begins as a clone of the visible one, and shares with it all that the edits leave alone. Its new entries are written
//! to history files like any others.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_types::{KeyPosition, StreamKey};

use crate::chunk_map::ChunkMap;
use crate::keyspace::object::Object;
use crate::stream::Stream;
use crate::usage::Usage;

#[derive(Clone, Debug, Default)]
pub(crate) struct StagedPoint {
    pub point: u64,
    /// How many bytes of edits it has taken, which is about how much memory it adds to that of the visible keys.
    pub bytes: u64,
    /// The edits of steps that have not ended.
    pub waiting: BTreeMap<StreamKey, Vec<Bytes>>,
    /// `None` for a key that is removed.
    keys: ChunkMap<StreamKey, Option<Arc<Object>>>,
    /// Of the streams in `keys`.
    usage: Usage,
}

impl StagedPoint {
    pub fn new(point: u64, bytes: u64) -> Self {
        Self { point, bytes, ..Self::default() }
    }

    pub fn usage(&self) -> Usage {
        self.usage
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.waiting.is_empty()
    }

    pub fn keys(&self) -> impl ExactSizeIterator<Item = (&StreamKey, Option<&Object>)> {
        self.keys.iter().map(|(key, object)| (key, object.as_deref()))
    }

    /// The keys from a position on.
    pub fn keys_from(&self, first: KeyPosition) -> impl Iterator<Item = (&StreamKey, Option<&Object>)> {
        let is_before =
            |key: &StreamKey| if key.position() < first { Ordering::Less } else { Ordering::Greater };
        let (Ok(start) | Err(start)) = self.keys.search_by(is_before);
        self.keys.at(start..self.keys.len()).map(|(key, object)| (key, object.as_deref()))
    }

    pub fn streams(&self) -> impl Iterator<Item = (&StreamKey, &Stream)> {
        self.keys().filter_map(|(key, object)| Some((key, object?.stream()?)))
    }

    /// The outer `None` is for a key that is not staged.
    pub fn take(&mut self, key: &StreamKey) -> Option<Option<Object>> {
        let object = self.keys.remove(key)?.map(Arc::unwrap_or_clone);
        self.usage -= usage_of(object.as_ref());
        Some(object)
    }

    pub fn put(&mut self, key: &StreamKey, object: Option<Object>) {
        self.take(key);
        self.usage += usage_of(object.as_ref());
        self.keys.insert(key.detached(), object.map(Arc::new));
    }

    /// Changes the blobs of the streams that match the predicate, but not their entries.
    pub fn change_blobs(&mut self, predicate: impl Fn(&Stream) -> bool, mut change: impl FnMut(&mut Stream)) {
        self.keys.change_where(
            |object| object.as_deref().and_then(Object::stream).is_some_and(&predicate),
            |object| {
                let Some(stream) = object.as_mut().and_then(|object| Arc::make_mut(object).stream_mut())
                else {
                    return;
                };
                self.usage -= Usage::of(stream);
                change(stream);
                self.usage += Usage::of(stream);
            },
        );
    }
}

fn usage_of(object: Option<&Object>) -> Usage {
    object.and_then(Object::stream).map(Usage::of).unwrap_or_default()
}
