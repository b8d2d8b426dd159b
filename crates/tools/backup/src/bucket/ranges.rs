//! Reads an object by ranges. As with a file's readahead, they grow while it is read forward, and the next one is fetched
//! while this one is used.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use hyper::StatusCode;
use object_store::ObjectMeta;
use parking_lot::Mutex;

use crate::bucket::background::Task;
use crate::bucket::failure::BucketFailure;
use crate::bucket::object::Object;

const RANGE_BYTES_MIN: u64 = 64 << 10;
const RANGE_BYTES_MAX: u64 = 8 << 20;
/// For the buffers of all objects of a chain.
const BUFFER_BYTES_MAX: u64 = 128 << 20;

type Fetch = Task<Result<(Bytes, ObjectMeta), BucketFailure>>;

pub(crate) struct RangedReader {
    object: Object,
    length: u64,
    e_tag: Option<String>,
    range_bytes_max: u64,
    buffer: Mutex<Buffer>,
}

#[derive(Default)]
struct Buffer {
    range: Range<u64>,
    bytes: Bytes,
    ahead: Option<(Range<u64>, Fetch)>,
}

impl RangedReader {
    /// `readers` is how many are open at the same time.
    pub fn open(object: Object, readers: usize) -> io::Result<Self> {
        // Unlike the answer to HEAD, that to GET says why it failed.
        let (bytes, length, e_tag) = match Task::spawn(object.clone().get(0..RANGE_BYTES_MIN, None)).wait() {
            Ok((bytes, meta)) => (bytes, meta.size, meta.e_tag),
            Err(failure) if failure.has_status(StatusCode::RANGE_NOT_SATISFIABLE) => (Bytes::new(), 0, None),
            Err(failure) => return Err(io::Error::other(failure)),
        };
        let range_bytes_max = (BUFFER_BYTES_MAX / 2 / readers as u64).clamp(RANGE_BYTES_MIN, RANGE_BYTES_MAX);
        let buffer = Mutex::new(Buffer { range: 0..bytes.len() as u64, bytes, ahead: None });
        Ok(Self { object, length, e_tag, range_bytes_max, buffer })
    }

    pub fn length(&self) -> u64 {
        self.length
    }

    pub fn read_exact_at(&self, mut out: &mut [u8], mut offset: u64) -> io::Result<()> {
        if offset.saturating_add(out.len() as u64) > self.length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut buffer = self.buffer.lock();
        while !out.is_empty() {
            if !buffer.range.contains(&offset) {
                self.fill(&mut buffer, offset, out.len() as u64).map_err(io::Error::other)?;
            }
            let available = &buffer.bytes[(offset - buffer.range.start) as usize..];
            let (filled, rest) = out.split_at_mut(available.len().min(out.len()));
            filled.copy_from_slice(&available[..filled.len()]);
            out = rest;
            offset += filled.len() as u64;
        }
        // Only a single read makes a range this large, and that has used it up.
        if buffer.bytes.len() as u64 > self.range_bytes_max {
            buffer.range = offset..offset;
            buffer.bytes = Bytes::new();
        }
        Ok(())
    }

    fn fill(&self, buffer: &mut Buffer, offset: u64, wanted: u64) -> Result<(), BucketFailure> {
        let readahead = readahead(&buffer.range, offset, self.range_bytes_max);
        let (range, fetch) =
            buffer.ahead.take().filter(|(range, _)| range.contains(&offset)).unwrap_or_else(|| {
                self.fetch(offset, readahead.unwrap_or(RANGE_BYTES_MIN).max(wanted.min(RANGE_BYTES_MAX)))
            });
        let ahead = readahead.filter(|_| range.end < self.length).map(|bytes| self.fetch(range.end, bytes));
        let (bytes, meta) = fetch.wait()?;
        if meta.size != self.length {
            return Err(BucketFailure::Unexpected("the object has changed its size".to_owned()));
        }
        *buffer = Buffer { range, bytes, ahead };
        Ok(())
    }

    fn fetch(&self, offset: u64, bytes: u64) -> (Range<u64>, Fetch) {
        let range = offset..self.length.min(offset + bytes);
        (range.clone(), Task::spawn(self.object.clone().get(range, self.e_tag.clone())))
    }
}

/// How many bytes to fetch at a time, or `None` after a seek. A short skip is none, because the pieces of a stream alternate
/// with those of other shards.
fn readahead(last: &Range<u64>, offset: u64, bytes_max: u64) -> Option<u64> {
    let is_forward = offset.checked_sub(last.end).is_some_and(|skipped| skipped < bytes_max);
    is_forward.then(|| (4 * (last.end - last.start)).clamp(RANGE_BYTES_MIN, bytes_max))
}

#[cfg(test)]
mod tests {
    use object_store::ObjectStoreExt;

    use super::*;

    fn put(object: &Object, bytes: Vec<u8>) {
        let Object { store, key, .. } = object.clone();
        Task::spawn(async move { store.put(&key, bytes.into()).await }).wait().unwrap();
    }

    #[test]
    fn ranges_grow_until_a_seek() {
        const KIB: u64 = 1024;
        for (last, offset, expected) in [
            (0..64, 64, Some(256)),
            (0..4096, 5000, Some(8192)),
            (100..100, 100, Some(64)),
            (0..64, 9000, None),
            (100..200, 50, None),
        ] {
            let found = readahead(&(last.start * KIB..last.end * KIB), offset * KIB, RANGE_BYTES_MAX);
            assert_eq!(found, expected.map(|size| size * KIB), "{last:?}");
        }
    }

    #[test]
    fn any_read_returns_its_bytes_and_keeps_only_its_share_of_memory() {
        let object = Object::in_memory();
        let contents = (0..=250).collect::<Vec<u8>>().repeat(12_000);
        put(&object, contents.clone());
        let forward = (0..300).map(|step| (step * 10_000, 10_000));
        let reads = forward.chain([(3_011_999, 1), (0, 3_012_000), (65_535, 2), (70_000, 900_000), (5, 0)]);
        for readers in [1, 750] {
            let reader = RangedReader::open(object.clone(), readers).unwrap();
            for (offset, count) in reads.clone() {
                let mut bytes = vec![0; count];
                reader.read_exact_at(&mut bytes, offset as u64).unwrap();
                assert!(bytes == contents[offset..][..count], "{count} bytes at {offset}");
                let buffer = reader.buffer.lock();
                let ahead = buffer.ahead.as_ref().map_or(0, |(range, _)| range.end - range.start);
                assert!((buffer.bytes.len() as u64 + ahead) * readers as u64 <= BUFFER_BYTES_MAX);
            }
            assert!(reader.read_exact_at(&mut [0; 2], 3_011_999).is_err());
        }
    }

    #[test]
    fn an_object_that_is_replaced_is_not_read_further() {
        let object = Object::in_memory();
        put(&object, vec![1; 100_000]);
        let reader = RangedReader::open(object.clone(), 1).unwrap();
        put(&object, vec![2; 100_000]);
        assert!(reader.read_exact_at(&mut [0], 99_999).is_err());
    }
}
