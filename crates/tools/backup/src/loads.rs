//! Converts the streams of a backup into the commands that restore them.

use std::iter::Peekable;
use std::slice::Iter;

use bytes::Bytes;
use rivermark_commands::command::Load;
use rivermark_stream::backup::{prefix_dead_letters, remove_retention, skip_records};
use rivermark_types::StreamKey;

use crate::listing::{ListedStream, Span};

/// A load takes no span that would make it larger than this, because its shard does nothing else while it applies it.
pub(crate) const LOAD_BYTES_TARGET: usize = 512 * 1024;
/// A call to a node is closed once it has this many bytes, or this many items.
const CALL_BYTES_TARGET: usize = 4 << 20;
const CALL_ITEMS_MAX: usize = 2048;

/// A stream of the backup, and the key to restore it to.
pub(crate) struct Target<'a> {
    pub listed: &'a ListedStream,
    pub key: StreamKey,
    /// How many of its records the cluster has.
    pub held: u64,
    pub drops_retention: bool,
}

impl<'a> Target<'a> {
    pub fn new(listed: &'a ListedStream, prefix: &[u8]) -> Self {
        Self {
            listed,
            key: StreamKey::new(listed.key.database(), [prefix, listed.key.name()].concat().into()),
            held: 0,
            drops_retention: false,
        }
    }

    /// A load without records. Its outcome is the number of records that the cluster has. It creates the stream if that
    /// is missing.
    pub fn probe(&self) -> Load {
        Load {
            key: self.key.clone(),
            counters: self.listed.outline.counters,
            position: 0,
            records: Bytes::new(),
            value_type: self.listed.outline.value_type,
            deadline: None,
            totals: None,
        }
    }

    fn prefix(&self) -> &[u8] {
        self.key.name().strip_suffix(&self.listed.key.name()[..]).unwrap_or_default()
    }

    pub fn missing_bytes(&self) -> u64 {
        self.missing_spans().0.map(|span| u64::from(span.bytes)).sum()
    }

    /// The spans of which the cluster lacks any record, and the number of records before them.
    fn missing_spans(&self) -> (Peekable<Iter<'a, Span>>, u64) {
        let mut spans = self.listed.spans.iter().peekable();
        let mut passed = 0;
        while let Some(span) = spans.next_if(|span| passed + u64::from(span.records) <= self.held) {
            passed += u64::from(span.records);
        }
        (spans, passed)
    }

    /// The loads for the records that the cluster lacks. There is at least one, and the last one has the deadline and the totals.
    pub fn loads(
        &self,
        bytes_target: usize,
        read: impl Fn(&Span) -> anyhow::Result<Bytes>,
    ) -> impl Iterator<Item = anyhow::Result<Load>> {
        let (mut spans, mut passed) = self.missing_spans();
        let mut is_done = false;
        let mut next = move || {
            if is_done {
                return Ok(None);
            }
            let position = passed.max(self.held);
            let mut records = Vec::new();
            while let Some(span) = spans
                .next_if(|span| records.is_empty() || records.len() + span.bytes as usize <= bytes_target)
            {
                let missing = skip_records(&read(span)?, self.held.saturating_sub(passed))?;
                let missing = if self.drops_retention { remove_retention(&missing)? } else { missing };
                records.extend_from_slice(&prefix_dead_letters(&missing, self.prefix())?);
                passed += u64::from(span.records);
            }
            is_done = spans.peek().is_none();
            let deadline = self.listed.outline.deadline.filter(|_| is_done);
            let totals = is_done.then_some(self.listed.outline.totals);
            Ok(Some(Load { position, records: records.into(), deadline, totals, ..self.probe() }))
        };
        std::iter::from_fn(move || next().transpose())
    }
}

/// Groups items into calls to a node.
pub(crate) fn split_into_calls<T>(
    items: impl Iterator<Item = T>,
    bytes: impl Fn(&T) -> usize,
) -> impl Iterator<Item = Vec<T>> {
    let mut items = items.fuse();
    std::iter::from_fn(move || {
        let mut call = Vec::new();
        let mut size = 0;
        while size < CALL_BYTES_TARGET
            && call.len() < CALL_ITEMS_MAX
            && let Some(item) = items.next()
        {
            size += bytes(&item);
            call.push(item);
        }
        (!call.is_empty()).then_some(call)
    })
}
