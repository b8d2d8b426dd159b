//! A frame: the unit that is compressed, checksummed, read and sent. It names its blobs, so it can be verified by itself.

use std::cell::RefCell;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use rivermark_types::{BlobId, BlobRef};
use zstd::bulk::{Compressor, Decompressor};

/// The checksum, the codec, the number of blobs, and the length of the body.
pub(crate) const HEADER_BYTES: usize = 4 + 1 + 4 + 4;
/// A blob's id, fingerprint and length.
const LABEL_BYTES: usize = 8 + 8 + 4;
const STORED: u8 = 0;
const ZSTD: u8 = 1;
const ZSTD_LEVEL: i32 = 1;
/// After a frame that does not compress, this many more of the same run of blocks are stored without trying.
const UNTRIED_FRAMES: u32 = 7;

/// A frame whose checksum is right.
#[derive(Clone, Debug)]
pub struct Frame(Bytes);

impl Frame {
    /// `None` if the bytes are damaged.
    pub(crate) fn verify(bytes: Bytes) -> Option<Self> {
        let is_intact = length_of(&bytes) == Some(bytes.len())
            && bytes[..4] == crc32c::crc32c(&bytes[4..]).to_le_bytes()
            && bytes[4] <= ZSTD;
        is_intact.then_some(Self(bytes))
    }

    pub fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// The name and the length of each blob.
    pub fn labels(&self) -> impl Iterator<Item = (BlobRef, u32)> + '_ {
        self.0[HEADER_BYTES..self.body_offset()].as_chunks::<LABEL_BYTES>().0.iter().map(|label| {
            let mut label = label.as_slice();
            let blob = BlobRef { id: BlobId::new(label.get_u64_le()), fingerprint: label.get_u64_le() };
            (blob, label.get_u32_le())
        })
    }

    /// The blobs, each in an allocation of its own, so that one does not keep the others in memory. `None` if the body does
    /// not match the labels.
    pub fn unpack(&self) -> Option<Vec<(BlobRef, Bytes)>> {
        thread_local! {
            static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
        }
        let body = &self.0[self.body_offset()..];
        let length = self.labels().map(|(_, length)| length as usize).sum();
        let decompressed;
        let mut rest = if self.0[4] == STORED {
            body
        } else {
            zstd::zstd_safe::get_frame_content_size(body).ok()?.filter(|size| *size == length as u64)?;
            decompressed =
                DECOMPRESSOR.with_borrow_mut(|decompressor| decompressor.decompress(body, length)).ok()?;
            &decompressed
        };
        (rest.len() == length).then(|| {
            self.labels().map(|(blob, length)| (blob, rest.copy_to_bytes(length as usize))).collect()
        })
    }

    fn body_offset(&self) -> usize {
        HEADER_BYTES + blobs_in(&self.0) * LABEL_BYTES
    }
}

/// The number of blobs, according to a frame's header.
pub(crate) fn blobs_in(header: &[u8]) -> usize {
    (&header[5..]).get_u32_le() as usize
}

/// The length of the frame that these bytes begin; `None` if they are too few to tell.
pub(crate) fn length_of(bytes: &[u8]) -> Option<usize> {
    let mut counts = bytes.get(5..HEADER_BYTES)?;
    Some(HEADER_BYTES + counts.get_u32_le() as usize * LABEL_BYTES + counts.get_u32_le() as usize)
}

/// Finds the frames in bytes that arrive in pieces of any size.
#[derive(Default)]
pub struct FrameSplitter(BytesMut);

impl FrameSplitter {
    /// Returns the frames that the piece completes, or `None` if one is damaged.
    pub fn push(&mut self, piece: &[u8]) -> Option<Vec<Frame>> {
        self.0.extend_from_slice(piece);
        let mut frames = Vec::new();
        while let Some(length) = length_of(&self.0).filter(|length| *length <= self.0.len()) {
            frames.push(Frame::verify(self.0.split_to(length).freeze())?);
        }
        Some(frames)
    }
}

#[derive(Default)]
pub(crate) struct FrameBuilder {
    labels: Vec<u8>,
    body: Vec<u8>,
    /// Made when it is first needed: a writer of fetched frames never compresses.
    compressor: Option<Compressor<'static>>,
    untried: u32,
}

impl FrameBuilder {
    /// A frame of one blob, without compression.
    pub fn stored(blob: BlobRef, bytes: &[u8]) -> Frame {
        let mut builder = Self { untried: 1, ..Self::default() };
        builder.push(blob, bytes);
        builder.finish(false).expect("it has a blob")
    }

    /// The size of the blobs so far.
    pub fn bytes(&self) -> usize {
        self.body.len()
    }

    pub fn push(&mut self, blob: BlobRef, bytes: &[u8]) {
        self.labels.put_u64_le(blob.id.get());
        self.labels.put_u64_le(blob.fingerprint);
        self.labels.put_u32_le(bytes.len() as u32);
        self.body.extend_from_slice(bytes);
    }

    /// `None` if there are no blobs. `is_continued` says that the next frame has the next blocks of the same stream.
    pub fn finish(&mut self, is_continued: bool) -> Option<Frame> {
        if self.labels.is_empty() {
            return None;
        }
        let compressed = self.compress();
        self.untried *= u32::from(is_continued);
        let (codec, body) = compressed.as_ref().map_or((STORED, &self.body), |compressed| (ZSTD, compressed));
        let mut frame = Vec::with_capacity(HEADER_BYTES + self.labels.len() + body.len());
        frame.put_u32_le(0);
        frame.put_u8(codec);
        frame.put_u32_le((self.labels.len() / LABEL_BYTES) as u32);
        frame.put_u32_le(body.len() as u32);
        frame.extend_from_slice(&self.labels);
        frame.extend_from_slice(body);
        let crc = crc32c::crc32c(&frame[4..]);
        frame[..4].copy_from_slice(&crc.to_le_bytes());
        self.labels.clear();
        self.body.clear();
        Some(Frame(frame.into()))
    }

    /// `None` unless that saves an eighth.
    fn compress(&mut self) -> Option<Vec<u8>> {
        if self.untried > 0 {
            self.untried -= 1;
            return None;
        }
        if self.compressor.is_none() {
            self.compressor = Compressor::new(ZSTD_LEVEL).ok();
        }
        let compressed = self.compressor.as_mut()?.compress(&self.body).ok();
        let compressed =
            compressed.filter(|compressed| compressed.len() <= self.body.len() - self.body.len() / 8);
        self.untried = if compressed.is_some() { 0 } else { UNTRIED_FRAMES };
        compressed
    }
}
