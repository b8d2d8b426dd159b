//! Empties, replaces and damages the data directory of a node that is not running, as operators and failing disks do.
//! The directory itself stays, because it may be a mount point.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};

/// How old a directory's copy must be when it is restored, for the other nodes to have newer ack watermarks for its node.
pub const COPY_AGE: Duration = Duration::from_secs(4);
const PAGE_BYTES: usize = 4096;

/// Removes everything in a directory.
pub fn empty(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Replaces the contents of a directory with a copy of another one's.
pub fn replace(directory: &Path, by: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    empty(directory)?;
    for entry in fs::read_dir(by)? {
        let entry = entry?;
        let to = directory.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            replace(&to, &entry.path())?;
        } else {
            fs::copy(entry.path(), to)?;
        }
    }
    Ok(())
}

/// Flips a bit in some file or, now and then, truncates a file. Every kind of file is equally likely. Returns a
/// description of the damage.
pub fn damage(directory: &Path, random: &mut StdRng) -> io::Result<String> {
    let mut by_kind: BTreeMap<_, Vec<PathBuf>> = BTreeMap::new();
    for name in files(directory, Path::new(""))? {
        by_kind.entry(kind(&name)).or_default().push(name);
    }
    let name = by_kind.values().choose(random).and_then(|names| names.choose(random));
    let name = name.ok_or_else(|| io::Error::other("the data directory is empty"))?;
    let path = directory.join(name);
    let name = name.display();
    let file = File::options().write(true).open(&path)?;
    let bytes = fs::read(&path)?;
    if random.random_bool(0.15) {
        let length = random.random_range(0..bytes.len());
        file.set_len(length as u64)?;
        return Ok(format!("{name} truncated from {} to {length} bytes", bytes.len()));
    }
    let at = choose_offset(&bytes, random);
    let bit = random.random_range(0..8);
    file.write_all_at(&[bytes[at] ^ (1 << bit)], at as u64)?;
    Ok(format!("{name} byte {at} bit {bit}"))
}

/// Chooses a position, usually where something is written, because log files are mostly zeros.
fn choose_offset(bytes: &[u8], random: &mut StdRng) -> usize {
    let used: Vec<usize> = (0..bytes.len())
        .step_by(PAGE_BYTES)
        .filter(|start| bytes[*start..bytes.len().min(start + PAGE_BYTES)].iter().any(|byte| *byte != 0))
        .collect();
    let is_used = random.random_bool(0.9);
    match used.choose(random).filter(|_| is_used) {
        Some(start) => {
            let end = bytes.len().min(start + PAGE_BYTES);
            let last = bytes[*start..end].iter().rposition(|byte| *byte != 0).unwrap_or(0);
            start + random.random_range(0..=last)
        }
        None => random.random_range(0..bytes.len()),
    }
}

/// The files below `inside` that are not empty, sorted, and relative to `directory`.
fn files(directory: &Path, inside: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory.join(inside))? {
        let entry = entry?;
        let name = inside.join(entry.file_name());
        let metadata = entry.metadata()?;
        if metadata.is_dir() {
            found.extend(files(directory, &name)?);
        } else if metadata.len() > 0 {
            found.push(name);
        }
    }
    found.sort();
    Ok(found)
}

/// The top directory, and the file's extension or, without one, its name.
fn kind(name: &Path) -> [Option<OsString>; 2] {
    [name.iter().next(), name.extension().or(name.file_name())].map(|part| part.map(ToOwned::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replace_restores_an_exact_copy() {
        let base = std::env::temp_dir().join(format!("rivermark-directories-{}", std::process::id()));
        let directory = base.join("directory");
        let copy = base.join("copy");
        fs::create_dir_all(directory.join("log")).expect("made");
        fs::write(directory.join("log/1"), "old").expect("written");
        replace(&copy, &directory).expect("copied");
        fs::write(directory.join("log/1"), "new").expect("written");
        fs::write(directory.join("more"), "new").expect("written");
        replace(&directory, &copy).expect("restored");
        assert_eq!(fs::read(directory.join("log/1")).expect("there"), b"old");
        assert!(!directory.join("more").exists());
        fs::remove_dir_all(base).expect("removed");
    }
}
