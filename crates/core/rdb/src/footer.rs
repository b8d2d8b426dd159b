//! What is around a value: its type before it, the seal behind it.

use crc::{CRC_64_REDIS, Crc, Table};

use crate::error::Error;

const VERSION_BYTES: usize = size_of::<u16>();
const CHECKSUM_BYTES: usize = size_of::<u64>();

/// Files begin with their version, for which Valkey leaves three digits.
const VERSION_MAX: u16 = 999;
/// From here on versions are Valkey's, whose types above 22 are not those of Redis.
pub(crate) const VALKEY_VERSION_MIN: u16 = 80;

pub(crate) static CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The forms of a stream, oldest first. Each has all that those before it have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Form {
    /// Redis 5.0: entries, groups, consumers, pending entries.
    Plain,
    /// Redis 7.0: what `lag` is worked out from.
    Counters,
    /// Redis 7.2: when consumers last got something.
    ActiveTimes,
    /// Redis 8.6: idempotent ids.
    Idempotence,
    /// Redis 8.8: pending entries that nobody has.
    Released,
}

/// Checks the seal; the stream's form and the bytes it is in.
///
/// A version newer than this code is no reason to refuse: most are about other values than streams, and a new form of a value
/// has a type of its own. A checksum of 0 stands for none, as it does from Redis 8.6 on.
pub(crate) fn open(payload: &[u8]) -> Result<(Form, &[u8]), Error> {
    let (sealed, checksum) = payload.split_last_chunk::<CHECKSUM_BYTES>().ok_or(Error::Seal)?;
    let (value, version) = sealed.split_last_chunk::<VERSION_BYTES>().ok_or(Error::Seal)?;
    let (version, checksum) = (u16::from_le_bytes(*version), u64::from_le_bytes(*checksum));
    let known = (1..=VERSION_MAX).contains(&version);
    if !known || (checksum != 0 && checksum != CHECKSUM.checksum(sealed)) {
        return Err(Error::Seal);
    }
    let (&kind, value) = value.split_first().ok_or(Error::Seal)?;
    Ok((form(kind, version)?, value))
}

pub(crate) fn form(kind: u8, version: u16) -> Result<Form, Error> {
    Ok(match kind {
        15 => Form::Plain,
        19 => Form::Counters,
        21 => Form::ActiveTimes,
        0 => return Err(Error::OtherType("a string")),
        1 | 10 | 14 | 18 => return Err(Error::OtherType("a list")),
        2 | 11 | 20 => return Err(Error::OtherType("a set")),
        3 | 5 | 12 | 17 => return Err(Error::OtherType("a sorted set")),
        4 | 9 | 13 | 16 | 22 => return Err(Error::OtherType("a hash")),
        6 | 7 => return Err(Error::OtherType("a module's value")),
        _ if version >= VALKEY_VERSION_MIN => return Err(Error::Malformed("an unknown type")),
        26 => Form::Idempotence,
        27 => Form::Released,
        23..=25 | 29..=32 => return Err(Error::OtherType("a hash")),
        28 => return Err(Error::OtherType("an array")),
        34 | 35 => return Err(Error::OtherType("a set")),
        _ => return Err(Error::Malformed("an unknown type")),
    })
}
