//! Files appear whole or not at all, and replace nothing that is needed.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::*;
use crate::backup::{CHAIN_FILES_MAX, open_parent};
use crate::destination::Destination;

#[test]
fn a_file_appears_when_it_is_complete_and_only_for_its_owner() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("a backup");
    for (replace, before, text) in [(false, None, "first"), (true, Some("first"), "second")] {
        Destination::open(&path, replace)?.write_all(b"abandoned")?;
        let mut destination = Destination::open(&path, replace)?;
        destination.write_all(text.as_bytes())?;
        assert_eq!(fs::read_to_string(&path).ok().as_deref(), before);
        destination.publish()?;
        assert_eq!(fs::read_to_string(&path)?, text);
        assert_eq!(
            (path.metadata()?.permissions().mode() & 0o777, directory.path().read_dir()?.count()),
            (0o600, 1)
        );
    }
    for (path, expected) in [
        (path, "add --replace"),
        (directory.path().into(), "is a directory"),
        (directory.path().join("a/b"), "cannot write"),
    ] {
        assert!(
            Destination::open(&path, false).is_err_and(|error| error.to_string().contains(expected)),
            "{expected}"
        );
    }
    Ok(())
}

#[test]
fn a_chain_has_a_limit_and_does_not_overwrite_itself() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let write = |position: usize| -> anyhow::Result<_> {
        let path = directory.path().join(position.to_string());
        let id = position as u64;
        fs::write(&path, finished(Writer::new(Vec::new(), id, (1..id).map(|id| (id, NOW)).collect())))?;
        Ok(path)
    };
    let new = directory.path().join("new");
    let last_but_one = write(CHAIN_FILES_MAX - 1)?;
    open_parent(&last_but_one, &new)?;
    assert!(
        open_parent(&write(CHAIN_FILES_MAX)?, &new)
            .is_err_and(|error| error.to_string().contains("make a full backup"))
    );
    assert!(
        open_parent(&last_but_one, &write(1)?)
            .is_err_and(|error| error.to_string().contains("needs another name"))
    );
    Ok(())
}
