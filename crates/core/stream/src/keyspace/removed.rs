//! The keys that were removed last, so that WATCH notices a missing key that was created and removed again.
//!
//! Such a key's last version is above all that had been issued at the WATCH. The lowest versions are forgotten first, so old keys
//! that expire displace nothing that a recent WATCH needs. Only hashes are kept, and no names.

use rivermark_commands::codec::{DecodeError, Reader, WireValue};
use rivermark_types::limits::REMOVED_KEYS_MAX;
use rivermark_types::{KeyPosition, Slot, StreamKey};

use crate::chunk_map::ChunkMap;

#[derive(Clone, Debug, Default)]
pub(crate) struct RemovedKeys {
    /// The last version of each hash.
    versions: ChunkMap<u64, u64>,
    by_version: ChunkMap<(u64, u64), ()>,
    /// Any key may have had a version up to this one.
    forgotten: u64,
}

/// Like a position, it begins with the slot.
fn hash(key: &StreamKey) -> u64 {
    key.position().get() ^ u64::from(key.database().get())
}

impl RemovedKeys {
    /// For keys that are too many to record.
    pub fn all_up_to(version: u64) -> Self {
        Self { forgotten: version, ..Self::default() }
    }

    pub fn record(&mut self, key: &StreamKey, version: u64) {
        self.insert(hash(key), version);
    }

    pub fn extract(&mut self, leaves: impl Fn(Slot) -> bool) -> Self {
        let leaves = |hash: &u64| leaves(KeyPosition::new(*hash).slot());
        Self {
            versions: self.versions.extract(leaves),
            by_version: self.by_version.extract(|(_, hash)| leaves(hash)),
            forgotten: self.forgotten,
        }
    }

    pub fn merge(&mut self, other: &Self) {
        self.forgotten = self.forgotten.max(other.forgotten);
        for (hash, version) in other.versions.iter() {
            self.insert(*hash, *version);
        }
    }

    fn insert(&mut self, hash: u64, version: u64) {
        if let Some(earlier) = self.versions.insert(hash, version) {
            self.by_version.remove(&(earlier, hash));
        }
        self.by_version.insert((version, hash), ());
        if self.versions.len() > REMOVED_KEYS_MAX
            && let Some(((version, hash), ())) = self.by_version.pop_first()
        {
            self.versions.remove(&hash);
            self.forgotten = self.forgotten.max(version);
        }
    }

    pub(crate) fn may_have_existed_after(&self, key: &StreamKey, version: u64) -> bool {
        self.forgotten > version || self.versions.get(&hash(key)).is_some_and(|last| *last > version)
    }
}

impl WireValue for RemovedKeys {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.forgotten, self.versions.iter().copied().collect::<Vec<_>>()).encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (forgotten, versions): (u64, Vec<(u64, u64)>) = WireValue::decode(reader)?;
        let mut removed = Self::all_up_to(forgotten);
        for (hash, version) in versions {
            removed.insert(hash, version);
        }
        Ok(removed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_too_many_newer_keys_make_a_watch_uncertain() {
        const WATCHED_AT: u64 = 1_000_000;
        let key = |number: u64| StreamKey::new(Default::default(), number.to_string().into());
        let mut removed = RemovedKeys::default();
        let max = REMOVED_KEYS_MAX as u64;
        for version in (WATCHED_AT + 1..=WATCHED_AT + max).chain(1..=2 * max) {
            removed.record(&key(version), version);
        }
        assert!(removed.may_have_existed_after(&key(WATCHED_AT + 1), WATCHED_AT));
        assert!(!removed.may_have_existed_after(&key(0), WATCHED_AT));
        removed.record(&key(2 * WATCHED_AT), 2 * WATCHED_AT);
        assert!(removed.may_have_existed_after(&key(0), WATCHED_AT));
        assert_eq!(removed.versions.len(), REMOVED_KEYS_MAX);
    }
}
