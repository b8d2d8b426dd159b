//! The changes of names on a simulated disk, which a power cut keeps or loses one by one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub(super) type InodeId = u64;

#[derive(Debug)]
pub(super) enum NameChange {
    Set { path: PathBuf, inode: InodeId },
    Remove { path: PathBuf },
    Rename { from: PathBuf, to: PathBuf, inode: InodeId },
}

impl NameChange {
    pub(super) fn apply(&self, names: &mut BTreeMap<PathBuf, InodeId>) {
        match self {
            Self::Set { path, inode } => {
                names.insert(path.clone(), *inode);
            }
            Self::Remove { path } => {
                names.remove(path);
            }
            Self::Rename { from, to, inode } => {
                if names.get(from) == Some(inode) {
                    names.remove(from);
                }
                names.insert(to.clone(), *inode);
            }
        }
    }

    pub(super) fn is_in(&self, directory: &Path) -> bool {
        match self {
            Self::Set { path, .. } | Self::Remove { path } => path.parent() == Some(directory),
            Self::Rename { to, .. } => to.parent() == Some(directory),
        }
    }
}
