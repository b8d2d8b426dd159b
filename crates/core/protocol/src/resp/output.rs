//! A client's output buffer. Long replies are encoded chunk by chunk, as the socket accepts them.

use bytes::{Buf, Bytes, BytesMut};

use super::encoder::{Backlog, CHUNK_BYTES, Protocol, ReplyWriter, Segment};

/// Capacity for a few short replies. A buffer that started empty would grow four times for one entry id.
const INITIAL_CAPACITY: usize = 256;

#[derive(Default)]
pub struct Output {
    backlog: Backlog,
    /// Comes after the backlog. Short replies need nothing else.
    tail: BytesMut,
}

impl Output {
    pub fn writer(&mut self, protocol: Protocol) -> ReplyWriter<'_> {
        if self.tail.capacity() == 0 {
            self.tail = BytesMut::with_capacity(INITIAL_CAPACITY);
        }
        ReplyWriter::after(&mut self.backlog, &mut self.tail, protocol)
    }

    pub fn push_encoded(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
    }

    /// The size in bytes. Deferred replies count with the memory that they hold.
    pub fn len(&self) -> usize {
        self.backlog.bytes + self.tail.len()
    }

    /// The part of [`Self::len`] that other clients may have too.
    pub fn shared_len(&self) -> usize {
        self.backlog.shared_bytes
    }

    pub fn is_empty(&self) -> bool {
        self.backlog.segments.is_empty() && self.tail.is_empty()
    }

    /// The bytes to send next.
    pub fn front(&mut self) -> &[u8] {
        if !self.backlog.segments.is_empty() {
            self.encode_chunk();
        }
        match self.backlog.segments.front() {
            Some(Segment::Encoded(encoded)) => encoded,
            Some(Segment::Shared(shared)) => shared,
            _ => &self.tail,
        }
    }

    /// Removes bytes of [`Self::front`] that were sent. An empty output holds no memory.
    pub fn advance(&mut self, sent: usize) {
        match self.backlog.segments.front_mut() {
            Some(Segment::Encoded(encoded)) => {
                self.backlog.bytes -= sent;
                encoded.advance(sent);
                if encoded.is_empty() {
                    self.backlog.segments.pop_front();
                }
            }
            Some(Segment::Shared(shared)) => {
                self.backlog.bytes -= sent;
                self.backlog.shared_bytes -= sent;
                shared.advance(sent);
                if shared.is_empty() {
                    self.backlog.segments.pop_front();
                }
            }
            _ => self.tail.advance(sent),
        }
        if self.is_empty() {
            *self = Self::default();
        }
    }

    /// Removes up to `bytes_max` encoded bytes from the front. They share no memory with the rest.
    pub fn take(&mut self, bytes_max: usize) -> Bytes {
        let mut taken = Vec::with_capacity(bytes_max);
        while taken.len() < bytes_max && !self.is_empty() {
            let front = self.front();
            let length = front.len().min(bytes_max - taken.len());
            taken.extend_from_slice(&front[..length]);
            self.advance(length);
        }
        taken.into()
    }

    /// Merges the first segments into one chunk. Many short ones would each cost a system call.
    fn encode_chunk(&mut self) {
        let mut chunk = Self::default();
        while chunk.len() < CHUNK_BYTES {
            match self.backlog.segments.pop_front() {
                Some(Segment::Encoded(encoded)) if encoded.len() < CHUNK_BYTES => {
                    self.backlog.bytes -= encoded.len();
                    chunk.tail.unsplit(encoded);
                }
                Some(Segment::Deferred { write, protocol, bytes }) => {
                    self.backlog.bytes -= bytes;
                    write(&mut chunk.writer(protocol));
                }
                Some(long @ (Segment::Encoded(_) | Segment::Shared(_))) => {
                    self.backlog.segments.push_front(long);
                    break;
                }
                None => break,
            }
        }
        chunk.backlog.push_encoded(chunk.tail);
        self.backlog.bytes += chunk.backlog.bytes;
        for segment in chunk.backlog.segments.into_iter().rev() {
            self.backlog.segments.push_front(segment);
        }
    }
}

#[cfg(test)]
mod tests {
    use rivermark_commands::Outcome;
    use rivermark_commands::fields::EntriesBuilder;
    use rivermark_commands::outcome::{Delivery, StreamClaims, StreamEntries};
    use rivermark_types::{DatabaseIndex, EntryId, StreamKey};

    use super::*;
    use crate::RedisVersion;
    use crate::reply::write_outcome;

    #[test]
    fn long_strings_take_no_more_memory_than_they_count_for() {
        let capacity = |output: &Output| {
            let of_segment = |it: &Segment| if let Segment::Encoded(it) = it { it.capacity() } else { 0 };
            output.backlog.segments.iter().map(of_segment).sum::<usize>() + output.tail.capacity()
        };
        let value = vec![b'x'; 1 << 20];
        let mut output = Output::default();
        for _ in 0..3 {
            output.writer(Protocol::Resp2).ok();
            output.writer(Protocol::Resp2).bulk(&value);
        }
        let mut sent = Vec::new();
        while !output.is_empty() {
            let front = output.front().to_vec();
            assert!(capacity(&output) < output.len() + 1024, "{} for {}", capacity(&output), output.len());
            output.advance(front.len());
            sent.extend(front);
        }
        assert!(sent == [b"+OK\r\n$1048576\r\n", &value[..], b"\r\n"].concat().repeat(3));
    }

    #[test]
    fn chunks_add_up_to_the_whole_for_any_write_size() {
        let ids = |count| (0..count).map(|ms| EntryId::new(ms, 0));
        let packed = |count| {
            let mut entries = EntriesBuilder::default();
            for id in ids(count) {
                entries.deleted(id);
            }
            entries.finish()
        };
        let entries = |count| Outcome::Entries(packed(count));
        let key = StreamKey::new(DatabaseIndex::default(), "s".into());
        let claims = Outcome::StreamsClaimed(vec![StreamClaims {
            read: StreamEntries { index: 0, key, entries: packed(50_000) },
            deliveries: (0..50_000).map(|idle_ms| Delivery { idle_ms, delivery_count: 1 }).collect(),
        }]);
        let nested =
            Outcome::Transaction(vec![entries(0), Outcome::EntryIds(ids(50_000).collect()), entries(1)]);
        let outcomes =
            [Outcome::Done, entries(50_000), Outcome::Nil, nested, entries(3), claims, Outcome::Integer(7)];
        for taken_max in [997, usize::MAX] {
            let mut output = Output::default();
            let mut whole = BytesMut::new();
            let mut sent = Vec::new();
            for (outcome, protocol) in
                outcomes.iter().zip([Protocol::Resp2, Protocol::Resp3].into_iter().cycle())
            {
                write_outcome(outcome.clone(), RedisVersion::default(), &mut output.writer(protocol));
                write_outcome(
                    outcome.clone(),
                    RedisVersion::default(),
                    &mut ReplyWriter::new(&mut whole, protocol),
                );
            }
            while !output.is_empty() {
                assert!(output.len() >= 4);
                let front = output.front();
                assert!((1..2 * CHUNK_BYTES).contains(&front.len()));
                let taken = front.len().min(taken_max);
                sent.extend_from_slice(&front[..taken]);
                output.advance(taken);
            }
            assert!(sent == whole);
        }
    }
}
