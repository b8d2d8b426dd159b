//! The framing of a DUMP payload: the type byte before the value, and the footer (version and checksum) after it.

use crc::{CRC_64_REDIS, Crc, Table};

use crate::error::Error;

const VERSION_BYTES: usize = size_of::<u16>();
const CHECKSUM_BYTES: usize = size_of::<u64>();

/// A file's header contains its version, for which Valkey has three digits.
const VERSION_MAX: u16 = 999;
/// Versions from this one on are Valkey's, whose types above 22 differ from those of Redis.
pub(crate) const VALKEY_VERSION_MIN: u16 = 80;

pub(crate) static CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The encodings of a stream, oldest first. Each extends the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Encoding {
    /// Redis 5.0: entries, groups, consumers, pending entries.
    Plain,
    /// Redis 7.0: the counters from which `lag` is computed.
    Counters,
    /// Redis 7.2: the consumers' active times.
    ActiveTimes,
    /// Redis 8.6: idempotent ids.
    Idempotence,
    /// Redis 8.8: pending entries without an owner.
    Released,
}

/// Verifies the footer. Returns the stream's encoding and its bytes.
///
/// An unknown newer version is accepted: most versions change other types than streams, and a new encoding gets its own
/// type byte. A checksum of 0 means none, as in Redis 8.6 and later.
pub(crate) fn split_payload(payload: &[u8]) -> Result<(Encoding, &[u8]), Error> {
    let (value, version) = split_footer(payload)?;
    let (&kind, value) = value.split_first().ok_or(Error::InvalidFooter)?;
    Ok((encoding(kind, version)?, value))
}

/// Returns what precedes a valid footer, and its version.
pub(crate) fn split_footer(payload: &[u8]) -> Result<(&[u8], u16), Error> {
    let (checksummed, checksum) = payload.split_last_chunk::<CHECKSUM_BYTES>().ok_or(Error::InvalidFooter)?;
    let (value, version) = checksummed.split_last_chunk::<VERSION_BYTES>().ok_or(Error::InvalidFooter)?;
    let version = u16::from_le_bytes(*version);
    let checksum = u64::from_le_bytes(*checksum);
    let known = (1..=VERSION_MAX).contains(&version);
    if !known || (checksum != 0 && checksum != CHECKSUM.checksum(checksummed)) {
        return Err(Error::InvalidFooter);
    }
    Ok((value, version))
}

pub(crate) fn encoding(kind: u8, version: u16) -> Result<Encoding, Error> {
    Ok(match kind {
        15 => Encoding::Plain,
        19 => Encoding::Counters,
        21 => Encoding::ActiveTimes,
        0 => return Err(Error::OtherType("a string")),
        1 | 10 | 14 | 18 => return Err(Error::OtherType("a list")),
        2 | 11 | 20 => return Err(Error::OtherType("a set")),
        3 | 5 | 12 | 17 => return Err(Error::OtherType("a sorted set")),
        4 | 9 | 13 | 16 | 22 => return Err(Error::OtherType("a hash")),
        6 | 7 => return Err(Error::OtherType("a module's value")),
        _ if version >= VALKEY_VERSION_MIN => return Err(Error::Malformed("an unknown type")),
        26 => Encoding::Idempotence,
        27 => Encoding::Released,
        23..=25 | 29..=32 => return Err(Error::OtherType("a hash")),
        28 => return Err(Error::OtherType("an array")),
        33 => return Err(Error::OtherType("a bitmap")),
        34 | 35 => return Err(Error::OtherType("a set")),
        _ => return Err(Error::Malformed("an unknown type")),
    })
}
