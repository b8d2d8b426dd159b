//! Empties and replaces data directories, as operators and failing disks do. The directory itself stays, because it may
//! be a mount point.

use std::fs;
use std::io;
use std::path::Path;

/// Removes everything in a folder.
pub fn empty(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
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
pub fn replace(folder: &Path, by: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    empty(folder)?;
    for entry in fs::read_dir(by)? {
        let entry = entry?;
        let to = folder.join(entry.file_name());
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
        let base = std::env::temp_dir().join(format!("rivermark-folders-{}", std::process::id()));
        let (folder, copy) = (base.join("folder"), base.join("copy"));
        fs::create_dir_all(folder.join("log")).expect("made");
        fs::write(folder.join("log/1"), "old").expect("written");
        replace(&copy, &folder).expect("copied");
        fs::write(folder.join("log/1"), "new").expect("written");
        fs::write(folder.join("more"), "new").expect("written");
        replace(&folder, &copy).expect("restored");
        assert_eq!(fs::read(folder.join("log/1")).expect("there"), b"old");
        assert!(!folder.join("more").exists());
        fs::remove_dir_all(base).expect("removed");
    }
}
