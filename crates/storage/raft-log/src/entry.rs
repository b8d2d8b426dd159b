//! The values the log stores: leaders, log ids, votes and entries.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use bytes::{Buf, Bytes};
use rivermark_types::{LogIndex, ReplicaId, Term};

/// The leader that proposed a log entry, or the candidate a vote is for. Ordered by term, then replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaderId {
    pub term: Term,
    /// Zero where the consensus engine keeps only terms in log ids.
    pub replica: ReplicaId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId {
    /// The leader that proposed the entry.
    pub leader: LeaderId,
    pub index: LogIndex,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vote {
    /// The candidate that gets the vote.
    pub leader: LeaderId,
    /// True once a quorum has granted it.
    pub committed: bool,
}

/// A log entry to append. The parts of its payload are stored one after the other; large ones are never
/// copied in memory.
#[derive(Clone, Debug)]
pub struct LogEntry {
    pub id: LogId,
    pub payload: EncodedPayload,
}

/// A log entry read back.
#[derive(Clone, Debug)]
pub struct StoredEntry {
    pub id: LogId,
    /// The parts as they were appended if the entry is still in memory, or a single part if it was read from disk.
    pub payload: EncodedPayload,
}

/// An encoded payload in one or more shared parts. Reads through [`Buf`]; `copy_to_bytes` shares memory if
/// the requested bytes lie within one part.
#[derive(Clone, Debug, Default)]
pub struct EncodedPayload {
    parts: VecDeque<Bytes>,
}

impl EncodedPayload {
    /// Total length of all parts, in bytes.
    pub fn len(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.parts.iter().all(Bytes::is_empty)
    }

    pub fn parts(&self) -> impl Iterator<Item = &Bytes> + Clone {
        self.parts.iter()
    }

    /// The CRC32C of all bytes. Unlike the checksum of a frame, it is the same on every node.
    pub fn checksum(&self) -> u32 {
        self.parts.iter().fold(0, |checksum, part| crc32c::crc32c_append(checksum, part))
    }

    /// All bytes in one piece: shared if there is only one part, otherwise copied.
    pub fn into_bytes(mut self) -> Bytes {
        let length = self.len();
        self.copy_to_bytes(length)
    }
}

impl From<Vec<Bytes>> for EncodedPayload {
    fn from(parts: Vec<Bytes>) -> Self {
        Self { parts: parts.into_iter().filter(|part| !part.is_empty()).collect() }
    }
}

impl From<Bytes> for EncodedPayload {
    fn from(bytes: Bytes) -> Self {
        vec![bytes].into()
    }
}

impl Buf for EncodedPayload {
    fn remaining(&self) -> usize {
        self.len()
    }

    fn chunk(&self) -> &[u8] {
        self.parts.front().map_or(&[], |part| part.as_ref())
    }

    fn advance(&mut self, mut count: usize) {
        while count > 0 {
            let part = self.parts.front_mut().expect("advance stays within the payload");
            let step = count.min(part.len());
            part.advance(step);
            count -= step;
            if part.is_empty() {
                self.parts.pop_front();
            }
        }
    }

    fn copy_to_bytes(&mut self, length: usize) -> Bytes {
        match self.parts.front_mut() {
            Some(part) if part.len() == length => self.parts.pop_front().expect("there is a part"),
            Some(part) if part.len() > length => part.split_to(length),
            _ => {
                assert!(length <= self.len(), "copy_to_bytes stays within the payload");
                let mut bytes = bytes::BytesMut::with_capacity(length);
                bytes::BufMut::put(&mut bytes, self.take(length));
                bytes.freeze()
            }
        }
    }
}

/// The range of entries that a shard's log holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ShardLogState {
    /// The last purged entry.
    pub purged: Option<LogId>,
    pub first: Option<LogId>,
    /// The last entry or, if the log is empty, the last purged one.
    pub last: Option<LogId>,
}

/// A shard's log at one moment, without the payloads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outline {
    /// The leader of the last purged entry, and those of the entries in the log, in log order.
    pub runs: Vec<(LeaderId, RangeInclusive<LogIndex>)>,
    /// The last of these entries that is known to be committed.
    pub committed: Option<LogId>,
    pub vote: Option<Vote>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn payload() -> EncodedPayload {
        vec![Bytes::from_static(b"head"), Bytes::new(), Bytes::from_static(b"body")].into()
    }

    #[test]
    fn reads_across_parts_and_shares_within_one() {
        let mut buf = payload();
        assert_eq!((buf.len(), buf.parts().count()), (8, 2));
        assert_eq!(buf.copy_to_bytes(2), "he");
        assert_eq!(buf.copy_to_bytes(4), "adbo");
        assert_eq!(buf.remaining(), 2);
        assert_eq!(buf.copy_to_bytes(2), "dy");
        assert!(buf.is_empty() && !buf.has_remaining());
        assert_eq!(payload().into_bytes(), "headbody");
        let body = Bytes::from(vec![7; 64]);
        let shared = EncodedPayload::from(body.clone()).into_bytes();
        assert_eq!(shared.as_ptr(), body.as_ptr(), "one part is not copied");
    }
}
