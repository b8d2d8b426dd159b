//! The identity of a data directory: the node and cluster it belongs to, and the number of the node's current start.
//!
//! Invariant: when [`NodeIdentity::open`] returns, its incarnation is durable and greater than that of every
//! earlier start on this directory, so anything derived from (node, incarnation) is unique. The incarnation is
//! also at least the time of the start in milliseconds, so that a node that lost its directory does not count
//! from one again. A directory that belongs to another node is rejected: if two nodes used the same id, one of
//! them could vote twice.
//!
//! There are two copies of the file, because its content cannot be recovered from anywhere else: a damaged
//! copy is rewritten from the other one. Both are durable before an incarnation is used, so if the two copies
//! differ, the newer incarnation was never used.
//!
//! If there is no file at all, this is the node's first start. Damage to both copies is an error, never a
//! first start. Whether the directory of a node that the cluster still knows has been emptied is for the cluster
//! to check, by node id.

use std::fmt;
use std::path::{Path, PathBuf};

use bytes::Buf;
use rivermark_fs::FileSystem;
use rivermark_types::{NodeId, UnixMillis};

use crate::error::{Corruption, StorageError, StoreError};
use crate::replace::{create_directory, read_file, repair_copies};

const FILE_NAMES: [&str; 2] = ["identity", "identity-copy"];
const MAGIC: [u8; 8] = *b"RVMKIDEN";
/// The layout of both versions is the same. Version 2 marks a directory that also numbers its replicas.
const VERSIONS: [u32; 2] = [1, 2];
/// Magic, version, cluster, node, incarnation, CRC32C.
const LENGTH: usize = 8 + 4 + 16 + 8 + 8 + 4;

/// The id of a cluster, chosen at bootstrap. On disk, zero stands for none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(u128);

/// The identity stored in a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeIdentity {
    /// `None` until the node has joined a cluster.
    pub cluster: Option<ClusterId>,
    pub node: NodeId,
    /// The number of the node's current start, greater than that of any earlier one.
    pub incarnation: u64,
    /// Whether the directory stores the numbers of the replicas it has held ([`crate::ReplicaNumbers`]). The
    /// first release does not know these numbers and rejects such a directory.
    pub has_replica_numbers: bool,
}

/// Why a node cannot use a data directory.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The directory belongs to another node.
    #[error("{} belongs to node {found}, not to the configured node {configured}", path.display())]
    OtherNode {
        /// The identity file.
        path: PathBuf,
        /// The node named in the file.
        found: NodeId,
        /// The node that tried to start.
        configured: NodeId,
    },
    /// The directory belongs to another cluster.
    #[error("{} belongs to cluster {found}, not to cluster {peer_cluster}", path.display())]
    OtherCluster {
        /// The identity file.
        path: PathBuf,
        /// The cluster named in the file.
        found: ClusterId,
        /// The cluster that the peers belong to.
        peer_cluster: ClusterId,
    },
    /// A file could not be read or written, or both copies are damaged.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl ClusterId {
    pub const fn new(raw: u128) -> Self {
        Self(raw)
    }

    pub const fn get(self) -> u128 {
        self.0
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl NodeIdentity {
    /// Starts `node` on the directory and raises its incarnation durably.
    ///
    /// # Errors
    /// [`IdentityError::OtherNode`] if the directory belongs to another node. Also fails if both copies are
    /// damaged or a file cannot be read or written.
    pub fn open(
        fs: &dyn FileSystem,
        directory: &Path,
        node: NodeId,
        now: UnixMillis,
    ) -> Result<Self, IdentityError> {
        let path = directory.join(FILE_NAMES[0]);
        let last = Self::read(fs, directory)?;
        let first = Self { cluster: None, node, incarnation: 0, has_replica_numbers: false };
        let last = last.unwrap_or(first);
        if last.node != node {
            return Err(IdentityError::OtherNode { path, found: last.node, configured: node });
        }
        let next = last.incarnation.checked_add(1).expect("no node starts 2^64 times");
        let incarnation = next.max(now.get());
        let identity = Self { incarnation, ..last };
        debug_assert!(
            incarnation > last.incarnation,
            "each start has a greater incarnation than all earlier ones"
        );
        create_directory(fs, directory).map_err(StoreError::from)?;
        // The number must be durable before it is returned: a crash may then skip a number, but never repeat one.
        identity.repair(fs, directory)?;
        Ok(identity)
    }

    /// Stores durably which cluster the node belongs to, unless that is known already. A node that has been in a
    /// cluster never bootstraps another one.
    ///
    /// # Errors
    /// [`IdentityError::OtherCluster`] if the node belongs to another cluster. Also fails if a file cannot be written.
    pub fn join(
        &mut self,
        fs: &dyn FileSystem,
        directory: &Path,
        cluster: ClusterId,
    ) -> Result<(), IdentityError> {
        match self.cluster {
            None => {}
            Some(found) if found == cluster => return Ok(()),
            Some(found) => {
                let path = directory.join(FILE_NAMES[0]);
                return Err(IdentityError::OtherCluster { path, found, peer_cluster: cluster });
            }
        }
        self.change(fs, directory, Self { cluster: Some(cluster), ..*self })
    }

    /// Moves a stopped node's directory to another cluster, durably.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn fork(
        &mut self,
        fs: &dyn FileSystem,
        directory: &Path,
        cluster: ClusterId,
    ) -> Result<(), IdentityError> {
        // If a crash leaves one copy unchanged, the greater incarnation decides.
        self.change(
            fs,
            directory,
            Self { cluster: Some(cluster), incarnation: self.incarnation + 1, ..*self },
        )
    }

    /// Stores durably that the directory numbers its replicas.
    ///
    /// # Errors
    /// A file cannot be written.
    pub(crate) fn enable_replica_numbers(
        &mut self,
        fs: &dyn FileSystem,
        directory: &Path,
    ) -> Result<(), IdentityError> {
        self.change(fs, directory, Self { has_replica_numbers: true, ..*self })
    }

    fn change(&mut self, fs: &dyn FileSystem, directory: &Path, to: Self) -> Result<(), IdentityError> {
        to.repair(fs, directory)?;
        *self = to;
        Ok(())
    }

    /// Rewrites the copies that differ from this identity. Returns whether there were any.
    ///
    /// # Errors
    /// A file cannot be read or written.
    pub fn repair(&self, fs: &dyn FileSystem, directory: &Path) -> Result<bool, StoreError> {
        let copies = FILE_NAMES.iter().map(|name| directory.join(name));
        repair_copies(fs, copies, (self, &self.encode()), |path| Self::read_copy(fs, path))
    }

    /// Reads a directory's identity without starting the node; `None` before the first start.
    ///
    /// # Errors
    /// A file cannot be read, or there is damage and no intact copy.
    pub fn read(fs: &dyn FileSystem, directory: &Path) -> Result<Option<Self>, StoreError> {
        let mut latest = None::<Self>;
        let mut damage = None;
        for name in FILE_NAMES {
            match Self::read_copy(fs, &directory.join(name)) {
                Ok(Some(found)) => {
                    let order = |identity: Self| {
                        (identity.incarnation, identity.cluster, identity.has_replica_numbers)
                    };
                    if latest.is_none_or(|latest| order(latest) < order(found)) {
                        latest = Some(found);
                    }
                }
                Ok(None) => {}
                Err(StoreError::Corruption(found)) => damage = damage.or(Some(found)),
                Err(error) => return Err(error),
            }
        }
        match (latest, damage) {
            (None, Some(damage)) => Err(damage.into()),
            (latest, _) => Ok(latest),
        }
    }

    fn read_copy(fs: &dyn FileSystem, path: &Path) -> Result<Option<Self>, StoreError> {
        match read_file(fs, path, LENGTH..=LENGTH)? {
            None => Ok(None),
            Some(bytes) => Ok(Some(Self::decode(path, &bytes)?)),
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(LENGTH);
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&VERSIONS[usize::from(self.has_replica_numbers)].to_le_bytes());
        bytes.extend_from_slice(&self.cluster.map_or(0, ClusterId::get).to_le_bytes());
        bytes.extend_from_slice(&self.node.get().to_le_bytes());
        bytes.extend_from_slice(&self.incarnation.to_le_bytes());
        let crc = crc32c::crc32c(&bytes);
        bytes.extend_from_slice(&crc.to_le_bytes());
        bytes
    }

    fn decode(path: &Path, bytes: &[u8]) -> Result<Self, StoreError> {
        let corrupt = |offset: usize, what| Corruption::new(path, offset as u64, what);
        let mut fields = &bytes[MAGIC.len()..];
        let version = fields.get_u32_le();
        let cluster = Some(ClusterId(fields.get_u128_le())).filter(|cluster| cluster.get() != 0);
        let node = NodeId::new(fields.get_u64_le());
        let incarnation = fields.get_u64_le();
        let crc = fields.get_u32_le();
        if !bytes.starts_with(&MAGIC) {
            return Err(corrupt(0, "not an identity file").into());
        }
        if crc != crc32c::crc32c(&bytes[..LENGTH - 4]) {
            return Err(corrupt(LENGTH - 4, "identity checksum mismatch").into());
        }
        let version = VERSIONS.iter().position(|known| *known == version);
        let version = version.ok_or_else(|| StorageError::unknown_version(path))?;
        Ok(Self { cluster, node, incarnation, has_replica_numbers: version > 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::strategy::Strategy;
    use rivermark_fs::{CrashOptions, OsFileSystem, SimulatedFileSystem};

    const CLUSTER: ClusterId = ClusterId::new(0x0123_4567_89ab_cdef_0011_2233_4455_6677);
    const NODE: NodeId = NodeId::new(7);

    fn start(fs: &dyn FileSystem) -> Result<NodeIdentity, IdentityError> {
        NodeIdentity::open(fs, Path::new("/node"), NODE, UnixMillis::new(0))
    }

    #[test]
    fn every_start_counts_and_keeps_the_cluster_once_there_is_one() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("data");
        assert_eq!(NodeIdentity::read(&OsFileSystem, &directory).unwrap(), None);
        for (incarnation, cluster) in [(1, None), (2, None), (3, Some(CLUSTER))] {
            let mut identity =
                NodeIdentity::open(&OsFileSystem, &directory, NODE, UnixMillis::new(0)).unwrap();
            assert_eq!(
                identity,
                NodeIdentity { cluster, node: NODE, incarnation, has_replica_numbers: false }
            );
            if incarnation > 1 {
                identity.join(&OsFileSystem, &directory, CLUSTER).unwrap();
                let refused = identity.join(&OsFileSystem, &directory, ClusterId::new(1));
                assert!(matches!(refused, Err(IdentityError::OtherCluster { found: CLUSTER, .. })));
            }
            assert_eq!(NodeIdentity::read(&OsFileSystem, &directory).unwrap(), Some(identity));
        }
        assert_eq!(CLUSTER.to_string(), "0123456789abcdef0011223344556677");
    }

    #[test]
    fn a_node_that_lost_its_directory_does_not_count_from_the_start_again() {
        let start_at = |fs: &SimulatedFileSystem, now| {
            let identity = NodeIdentity::open(fs, Path::new("/node"), NODE, UnixMillis::new(now));
            identity.unwrap().incarnation
        };
        let fs = SimulatedFileSystem::new();
        assert_eq!([700, 700, 600].map(|now| start_at(&fs, now)), [700, 701, 702], "whatever the clock says");
        assert_eq!(start_at(&SimulatedFileSystem::new(), 800), 800);
    }

    #[test]
    fn a_directory_of_another_node_is_refused_and_unchanged() {
        let fs = SimulatedFileSystem::new();
        start(&fs).unwrap();
        let refused = NodeIdentity::open(&fs, Path::new("/node"), NodeId::new(8), UnixMillis::new(0));
        let Err(IdentityError::OtherNode { found, configured, .. }) = refused else { panic!("{refused:?}") };
        assert_eq!((found, configured), (NODE, NodeId::new(8)));
        assert_eq!(start(&fs).unwrap().incarnation, 2);
    }

    #[test]
    fn one_damaged_copy_is_repaired_and_two_are_rejected() {
        let fs = SimulatedFileSystem::new();
        start(&fs).unwrap().join(&fs, Path::new("/node"), CLUSTER).unwrap();
        let paths = FILE_NAMES.map(|name| Path::new("/node").join(name));
        let check = |context: String, damage: &dyn Fn(&SimulatedFileSystem, &Path)| {
            for path in &paths {
                let damaged = fs.copy();
                damage(&damaged, path);
                let identity = start(&damaged).unwrap_or_else(|error| panic!("{context}: {error}"));
                assert_eq!(
                    identity,
                    NodeIdentity {
                        cluster: Some(CLUSTER),
                        node: NODE,
                        incarnation: 2,
                        has_replica_numbers: false
                    },
                    "{context}"
                );
                assert_eq!(damaged.file_bytes(&paths[0]), damaged.file_bytes(&paths[1]), "{context}");
                damage(&damaged, path);
                assert!(identity.repair(&damaged, Path::new("/node")).unwrap(), "{context}");
                assert!(!identity.repair(&damaged, Path::new("/node")).unwrap(), "{context}");
            }
            let damaged = fs.copy();
            for path in &paths {
                damage(&damaged, path);
            }
            let result = start(&damaged);
            let corrupt = matches!(result, Err(IdentityError::Store(StoreError::Corruption(_))));
            assert!(corrupt, "{context}: {result:?}");
        };
        for bit in 0..LENGTH as u64 * 8 {
            check(format!("bit {bit}"), &|fs, path| fs.flip_bit(path, bit));
        }
        for length in 0..LENGTH as u64 {
            check(format!("cut to {length}"), &|fs, path| fs.truncate_file(path, length));
        }
    }

    #[test]
    fn a_damaged_identity_with_a_valid_checksum_is_rejected_or_round_trips() {
        let valid = (1..9u64).prop_map(|incarnation| {
            let has_replica_numbers = incarnation % 2 == 0;
            NodeIdentity { cluster: Some(CLUSTER), node: NODE, incarnation, has_replica_numbers }.encode()
        });
        let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/corpus/identity");
        rivermark_fuzz::decoder(corpus, valid, |bytes| {
            let mut sealed = bytes.to_vec();
            sealed.resize(LENGTH - 4, 0);
            sealed.extend_from_slice(&crc32c::crc32c(&sealed).to_le_bytes());
            if let Ok(identity) = NodeIdentity::decode(Path::new("identity"), &sealed) {
                assert_eq!(identity.encode(), sealed);
            }
        });
    }

    #[test]
    fn a_crash_at_any_operation_never_repeats_an_incarnation() {
        let rehearsal = SimulatedFileSystem::new();
        start(&rehearsal).unwrap();
        let first_start = rehearsal.operations();
        start(&rehearsal).unwrap();
        let second_start = rehearsal.operations();
        for cut in 1..=second_start + 1 {
            for seed in 0..20 {
                let fs = SimulatedFileSystem::new();
                fs.cut_power_at(cut);
                let handed_out =
                    [start(&fs), start(&fs)].into_iter().flatten().map(|id| id.incarnation).max();
                let after = fs.crash(CrashOptions::random(seed));
                let next = start(&after).unwrap().incarnation;
                let handed_out = handed_out.unwrap_or(0);
                assert!(next > handed_out, "cut at {cut}, seed {seed}: {next} after {handed_out}");
                assert_eq!(handed_out > 0, cut > first_start);
            }
        }
    }
}
