//! Empties and replaces data directories, as operators and failing disks do. The directory itself stays, because it may
//! be a mount point.

use std::fs;
use std::io;
use std::path::Path;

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replace_restores_an_exact_copy() {
        let base = std::env::temp_dir().join(format!("rivermark-directories-{}", std::process::id()));
        let (directory, copy) = (base.join("directory"), base.join("copy"));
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
