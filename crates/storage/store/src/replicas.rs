//! The numbers of the replicas that a data directory has held, and whether the cluster was bootstrapped with this
//! directory.
//!
//! A replica that starts with an empty log does not know its node's earlier votes and acknowledgements, so it needs an
//! id that has never been used. Its number is made durable here before its predecessor's log is removed. Replicas
//! without a number are the initial replicas of their shards, so only a directory that the cluster was bootstrapped
//! with may hold them.
//!
//! As with the identity, there are two copies of the file. Both are written, always in the same order, before anything
//! relies on them, so the first intact one is the latest. A directory made by the first release has no such file until
//! one of its replicas is rebuilt.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::{Buf, BufMut, TryGetError};
use rivermark_fs::FileSystem;
use rivermark_types::{ReplicaId, ShardId};

use crate::error::{Corruption, StorageError, StoreError};
use crate::identity::{ClusterId, IdentityError, NodeIdentity};
use crate::replace::{read_file, repair_copies};

const FILE_NAMES: [&str; 2] = ["replicas", "replicas-copy"];
const MAGIC: [u8; 8] = *b"RVMKREPL";
const VERSION: u32 = 1;
/// Magic, version, directory, two counts, CRC32C.
const LENGTH_MIN: usize = 8 + 4 + 8 + 4 + 4 + 4;
const LENGTH_MAX: usize = 1 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaNumbers {
    /// Identifies the directory among all directories that the cluster's nodes have ever had. Zero if the first
    /// release made it.
    pub directory: u64,
    /// The directory numbers of all initial nodes if the cluster was bootstrapped with this directory, otherwise empty.
    pub initial_directories: Vec<u64>,
    /// The numbers of the replicas that were rebuilt, or added after their shard was bootstrapped.
    pub numbers: BTreeMap<ShardId, u64>,
}

impl ReplicaNumbers {
    /// Draws a random number from a range so large that no other replica or directory will have it.
    pub fn draw() -> u64 {
        rand::random_range(1..=ReplicaId::NUMBER_MAX)
    }

    /// Reads the numbers when a node starts. An empty directory gets a number of its own.
    ///
    /// # Errors
    /// A file cannot be read or written, a required file is missing, or both copies are damaged.
    pub fn open(
        fs: &dyn FileSystem,
        directory: &Path,
        identity: &mut NodeIdentity,
        is_log_empty: bool,
    ) -> Result<Self, IdentityError> {
        let empty = || Self { directory: Self::draw(), ..Self::default() };
        let numbers = match Self::read(fs, directory)? {
            // Only the log was lost. The votes and acknowledgements of its replicas are lost with it, so the directory
            // counts as a new one.
            Some(found) if is_log_empty && identity.cluster.is_some() && found.is_initial() => empty(),
            Some(found) => found,
            None if identity.has_replica_numbers => {
                let path = directory.join(FILE_NAMES[0]);
                return Err(StoreError::from(Corruption::new(&path, 0, "both copies are missing")).into());
            }
            None if is_log_empty && identity.cluster.is_none() => empty(),
            None => return Ok(Self::default()),
        };
        numbers.save(fs, directory, identity)?;
        Ok(numbers)
    }

    /// Whether the cluster was bootstrapped with this directory.
    pub fn is_initial(&self) -> bool {
        self.initial_directories.contains(&self.directory)
    }

    /// The id of the cluster that was bootstrapped with this directory. It is derived from the initial nodes'
    /// directories, so that the directory knows its cluster before it votes or acknowledges anything, and is not
    /// mistaken for an initial directory of another cluster if the bootstrap never completes.
    pub fn bootstrapped_cluster(&self) -> Option<ClusterId> {
        // This is FNV-1a. The standard hasher may differ between builds.
        let bytes = self.initial_directories.iter().flat_map(|directory| directory.to_le_bytes());
        let hash = bytes.fold(0x6c62_272e_07bb_0142_62b8_2175_6295_c58d_u128, |hash, byte| {
            (hash ^ u128::from(byte)).wrapping_mul(0x0100_0000_0000_0000_0000_013b)
        });
        // Messages carry the low half, in which zero stands for an unknown id.
        self.is_initial().then_some(ClusterId::new(hash | 1))
    }

    /// The number of the directory's replica of a shard; `None` if it has yet to be drawn. `is_initial_host` tells whether
    /// the shard was on this node at bootstrap. One that moves here later needs a number even in an initial node's
    /// directory, because a copy of the directory would not know that its replica has existed.
    pub fn of(&self, shard: ShardId, holds_data: bool, is_initial_host: bool) -> Option<u64> {
        let is_first = holds_data || (is_initial_host && self.is_initial());
        self.numbers.get(&shard).copied().or(is_first.then_some(0))
    }

    /// Sets the number of the directory's next replica of a shard.
    pub fn set(&mut self, shard: ShardId, number: u64) {
        self.numbers.insert(shard, number);
    }

    /// Stores the numbers durably and marks the directory so that earlier releases reject it.
    ///
    /// # Errors
    /// A file cannot be read or written.
    pub fn save(
        &self,
        fs: &dyn FileSystem,
        directory: &Path,
        identity: &mut NodeIdentity,
    ) -> Result<(), IdentityError> {
        self.repair(fs, directory)?;
        identity.enable_replica_numbers(fs, directory)
    }

    /// Rewrites the copies that differ from these numbers. Returns whether there were any. If there are no
    /// numbers at all, no file is written.
    ///
    /// # Errors
    /// A file cannot be read or written.
    pub fn repair(&self, fs: &dyn FileSystem, directory: &Path) -> Result<bool, StoreError> {
        if *self == Self::default() {
            return Ok(false);
        }
        let copies = FILE_NAMES.iter().map(|name| directory.join(name));
        repair_copies(fs, copies, (self, &self.encode()), |path| Self::read_copy(fs, path))
    }

    fn read(fs: &dyn FileSystem, directory: &Path) -> Result<Option<Self>, StoreError> {
        let mut damage = None;
        for name in FILE_NAMES {
            match Self::read_copy(fs, &directory.join(name)) {
                Ok(None) => {}
                Err(StoreError::Corruption(found)) => damage = damage.or(Some(found)),
                found => return found,
            }
        }
        damage.map_or(Ok(None), |damage| Err(damage.into()))
    }

    fn read_copy(fs: &dyn FileSystem, path: &Path) -> Result<Option<Self>, StoreError> {
        let bytes = read_file(fs, path, LENGTH_MIN..=LENGTH_MAX)?;
        bytes.map(|bytes| Self::decode(path, &bytes)).transpose()
    }

    fn encode(&self) -> Vec<u8> {
        let count = |length: usize| u32::try_from(length).expect("a cluster has few nodes and shards");
        let mut bytes = MAGIC.to_vec();
        bytes.put_u32_le(VERSION);
        bytes.put_u64_le(self.directory);
        bytes.put_u32_le(count(self.initial_directories.len()));
        for directory in &self.initial_directories {
            bytes.put_u64_le(*directory);
        }
        bytes.put_u32_le(count(self.numbers.len()));
        for (shard, number) in &self.numbers {
            bytes.put_u32_le(shard.get());
            bytes.put_u64_le(*number);
        }
        let crc = crc32c::crc32c(&bytes);
        bytes.put_u32_le(crc);
        bytes
    }

    fn decode(path: &Path, bytes: &[u8]) -> Result<Self, StoreError> {
        let corrupt = |offset: usize, what| Corruption::new(path, offset as u64, what);
        let (content, crc) = bytes.split_at(bytes.len() - 4);
        if !content.starts_with(&MAGIC) {
            return Err(corrupt(0, "not a file of replica numbers").into());
        }
        if crc != crc32c::crc32c(content).to_le_bytes() {
            return Err(corrupt(content.len(), "replica numbers checksum mismatch").into());
        }
        let mut fields = &content[MAGIC.len()..];
        if fields.get_u32_le() != VERSION {
            return Err(StorageError::unknown_version(path).into());
        }
        match Self::take(&mut fields) {
            Ok(numbers) if fields.is_empty() => Ok(numbers),
            _ => Err(corrupt(MAGIC.len(), "the replica numbers do not match the file length").into()),
        }
    }

    fn take(fields: &mut &[u8]) -> Result<Self, TryGetError> {
        let mut numbers = Self { directory: fields.try_get_u64_le()?, ..Self::default() };
        for _ in 0..fields.try_get_u32_le()? {
            numbers.initial_directories.push(fields.try_get_u64_le()?);
        }
        for _ in 0..fields.try_get_u32_le()? {
            numbers.numbers.insert(ShardId::new(fields.try_get_u32_le()?), fields.try_get_u64_le()?);
        }
        Ok(numbers)
    }
}

#[cfg(test)]
mod tests {
    use proptest::strategy::Strategy;
    use rivermark_fs::{CrashOptions, SimulatedFileSystem};
    use rivermark_types::{NodeId, UnixMillis};

    use super::*;

    const DIRECTORY: &str = "/node";
    const SHARD: ShardId = ShardId::new(3);

    /// Starts a node on this disk and returns its identity and numbers.
    fn start(fs: &SimulatedFileSystem, is_log_empty: bool) -> (NodeIdentity, ReplicaNumbers) {
        let directory = Path::new(DIRECTORY);
        let mut identity =
            NodeIdentity::open(fs, directory, NodeId::new(7), UnixMillis::new(0)).expect("a valid identity");
        let numbers =
            ReplicaNumbers::open(fs, directory, &mut identity, is_log_empty).expect("valid numbers");
        (identity, numbers)
    }

    fn bootstrap(fs: &SimulatedFileSystem) -> ReplicaNumbers {
        let (mut identity, mut numbers) = start(fs, true);
        numbers.initial_directories = vec![numbers.directory, 5];
        numbers.save(fs, Path::new(DIRECTORY), &mut identity).expect("written");
        identity.join(fs, Path::new(DIRECTORY), ClusterId::new(9)).expect("written");
        numbers
    }

    #[test]
    fn an_empty_directory_gets_a_stable_and_unique_number() {
        let fs = SimulatedFileSystem::new();
        let (identity, first) = start(&fs, true);
        assert!(identity.has_replica_numbers && first.directory != 0 && !first.is_initial());
        assert_eq!(start(&fs, true).1, first);
        assert_ne!(start(&SimulatedFileSystem::new(), true).1.directory, first.directory);
    }

    #[test]
    fn only_initial_replicas_and_replicas_with_data_need_no_number() {
        let fs = SimulatedFileSystem::new();
        let (_, empty) = start(&fs, true);
        assert_eq!((empty.of(SHARD, false, true), empty.of(SHARD, true, false)), (None, Some(0)));
        let initial = bootstrap(&fs);
        assert_eq!(initial.of(SHARD, false, true), Some(0));
        assert_eq!(initial.of(SHARD, false, false), None, "the shard has moved here");
        let rebuilt = ReplicaNumbers { numbers: [(SHARD, 17)].into(), ..initial };
        assert_eq!((rebuilt.of(SHARD, false, true), rebuilt.of(SHARD, true, false)), (Some(17), Some(17)));
    }

    #[test]
    fn only_initial_directories_know_the_cluster_id() {
        let cluster = |directory, initial_directories: &[u64]| {
            ReplicaNumbers {
                directory,
                initial_directories: initial_directories.to_vec(),
                ..ReplicaNumbers::default()
            }
            .bootstrapped_cluster()
        };
        assert!(cluster(5, &[5, 7]).is_some());
        assert_eq!(cluster(5, &[5, 7]), cluster(7, &[5, 7]));
        assert_ne!(cluster(5, &[5, 7]), cluster(5, &[5, 8]));
        assert_eq!((cluster(9, &[5, 7]), cluster(0, &[])), (None, None));
    }

    #[test]
    fn a_directory_that_lost_its_log_is_no_longer_initial() {
        let fs = SimulatedFileSystem::new();
        let initial = bootstrap(&fs);
        assert_eq!(start(&fs, false).1, initial);
        let (_, numbers) = start(&fs, true);
        assert_eq!(numbers.of(SHARD, false, true), None);
    }

    #[test]
    fn a_directory_of_the_first_release_is_unchanged_until_a_replica_is_rebuilt() {
        let fs = SimulatedFileSystem::new();
        let directory = Path::new(DIRECTORY);
        let mut identity =
            NodeIdentity::open(&fs, directory, NodeId::new(7), UnixMillis::new(0)).expect("a valid identity");
        identity.join(&fs, directory, ClusterId::new(9)).expect("written");
        let (mut identity, mut numbers) = start(&fs, false);
        assert_eq!((identity.has_replica_numbers, &numbers), (false, &ReplicaNumbers::default()));
        assert!(!numbers.repair(&fs, directory).expect("nothing to write"));
        numbers.numbers.insert(SHARD, 17);
        numbers.save(&fs, directory, &mut identity).expect("written");
        let (identity, again) = start(&fs, false);
        assert_eq!((identity.has_replica_numbers, again), (true, numbers));
    }

    #[test]
    fn one_damaged_copy_is_repaired_and_two_are_rejected() {
        let fs = SimulatedFileSystem::new();
        let numbers = ReplicaNumbers { numbers: [(SHARD, 17)].into(), ..bootstrap(&fs) };
        numbers.repair(&fs, Path::new(DIRECTORY)).expect("written");
        let paths = FILE_NAMES.map(|name| Path::new(DIRECTORY).join(name));
        for bit in 0..numbers.encode().len() as u64 * 8 {
            let damaged = fs.copy();
            for path in &paths {
                damaged.flip_bit(path, bit);
                assert_eq!(start(&damaged, false).1, numbers, "bit {bit} of {}", path.display());
            }
            for path in &paths {
                damaged.flip_bit(path, bit);
            }
            let read = ReplicaNumbers::read(&damaged, Path::new(DIRECTORY));
            assert!(matches!(read, Err(StoreError::Corruption(_))), "bit {bit}: {read:?}");
        }
    }

    #[test]
    fn a_crash_leaves_the_old_numbers_or_the_new() {
        let rehearsal = SimulatedFileSystem::new();
        let before = bootstrap(&rehearsal);
        let after = ReplicaNumbers { numbers: [(SHARD, 17)].into(), ..before.clone() };
        let first = rehearsal.operations();
        for cut in 1..=30 {
            for seed in 0..10 {
                let fs = rehearsal.copy();
                fs.cut_power_at(first + cut);
                let is_saved = after.repair(&fs, Path::new(DIRECTORY)).is_ok();
                let found = start(&fs.crash(CrashOptions::random(seed)), false).1;
                assert!(found == after || !is_saved && found == before, "cut at {cut}, seed {seed}");
            }
        }
    }

    #[test]
    fn damaged_numbers_with_a_valid_checksum_are_rejected_or_round_trip() {
        let valid = (0..4u64).prop_map(|count| {
            let numbers = (0..count).map(|at| (ShardId::new(at as u32), at + 1)).collect();
            ReplicaNumbers { directory: count, initial_directories: (0..count).collect(), numbers }.encode()
        });
        let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/corpus/replicas");
        rivermark_fuzz::decoder(corpus, valid, |bytes| {
            let mut sealed = bytes.to_vec();
            sealed.resize(sealed.len().max(LENGTH_MIN) - 4, 0);
            sealed.extend_from_slice(&crc32c::crc32c(&sealed).to_le_bytes());
            if let Ok(numbers) = ReplicaNumbers::decode(Path::new("replicas"), &sealed) {
                assert_eq!(
                    ReplicaNumbers::decode(Path::new("replicas"), &numbers.encode()).ok(),
                    Some(numbers)
                );
            }
        });
    }
}
