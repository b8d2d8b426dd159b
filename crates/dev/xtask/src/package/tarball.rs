//! The tarball: unpacked into /usr/local, everything is where programs look for it.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use super::contents::{lay_out, normalize_modes, place};
use super::{Packaging, VERSION, output_of, run_tool};
use crate::workspace::root;

/// The name of the directory inside the tarball, and of the tarball itself without its extension.
pub fn name() -> String {
    format!("rivermark-{VERSION}-linux-{}", std::env::consts::ARCH)
}

pub fn build(packaging: &Packaging) -> Result<PathBuf> {
    let tree = packaging.staging.join(name());
    lay_out(&packaging.program, &tree, "share/zsh/site-functions")?;
    for file in [
        "LICENSE",
        "deploy/rivermark.toml",
        "deploy/systemd/rivermark.service",
        "deploy/systemd/rivermark-archive.service",
        "deploy/systemd/rivermark-backup.service",
        "deploy/systemd/rivermark-backup.timer",
        "deploy/systemd/rivermark-standby.service",
    ] {
        let source = root().join(file);
        let name = source.file_name().unwrap_or_default();
        place(&std::fs::read(&source)?, &tree.join("share/doc/rivermark").join(name), 0o644)?;
    }
    normalize_modes(&tree)?;
    let file = packaging.directory.join(format!("{}.tar.gz", name()));
    let files =
        output_of(Command::new("find").args([&name(), "-type", "f"]).current_dir(&packaging.staging))?;
    let mut files: Vec<&str> = files.lines().collect();
    files.sort_unstable();
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.arg(format!("--mtime=@{}", packaging.epoch)).arg("--file").arg(&file);
    // Only files: if the archive contained directories, unpacking it would change the owner and mode of existing
    // ones.
    run_tool(tar.arg("--directory").arg(&packaging.staging).args(files))?;
    Ok(file)
}
