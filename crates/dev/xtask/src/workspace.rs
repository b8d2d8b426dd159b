//! Paths in the workspace, and how cargo is run in it.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail};

/// Separates the flags in `CARGO_ENCODED_RUSTFLAGS`, so that a flag may contain blanks.
const FLAG_SEPARATOR: &str = "\x1f";

pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../..")
        .canonicalize()
        .expect("the workspace is there: it was built")
}

pub fn target_directory() -> PathBuf {
    // Joined, because commands run in other directories and the variable may be relative.
    root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// Removes a directory and its contents, if it exists.
pub fn remove_directory(directory: &Path) -> Result<()> {
    if directory.exists() {
        std::fs::remove_dir_all(directory)?;
    }
    Ok(())
}

/// Cargo, run in a directory.
pub fn cargo(root: &Path) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(root);
    // Cargo describes this package to this program in variables. Build scripts that watch the same variables
    // would run again.
    let is_package_variable = |name: &OsString| {
        name.to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
    };
    for name in std::env::vars_os().map(|(name, _)| name).filter(is_package_variable) {
        command.env_remove(name);
    }
    command
}

/// Like [`cargo`], with more flags for the compiler. On Linux it links the C library statically, as images need it.
pub fn static_cargo(root: &Path, more: &[&str]) -> Command {
    let mut command = cargo(root);
    let mut flags = Vec::new();
    if let Some(target) = static_target() {
        // With an explicit target, the flag does not apply to build scripts and procedural macros, which do
        // not work with it.
        command.env("CARGO_BUILD_TARGET", target);
        flags.push("-Ctarget-feature=+crt-static");
    }
    flags.extend(more);
    if !flags.is_empty() {
        command.env("CARGO_ENCODED_RUSTFLAGS", flags.join(FLAG_SEPARATOR));
    }
    command
}

/// The target for which the C library can be linked statically without installing another toolchain.
pub fn static_target() -> Option<String> {
    cfg!(all(target_os = "linux", target_env = "gnu"))
        .then(|| format!("{}-unknown-linux-gnu", std::env::consts::ARCH))
}

/// Makes an optimised, static build and returns the binary's path.
pub fn build_release() -> Result<PathBuf> {
    if !static_cargo(&root(), &[]).args(["build", "--release", "--bin", "rivermark"]).status()?.success() {
        bail!("cannot build rivermark");
    }
    Ok(release_directory(target_directory()).join("rivermark"))
}

/// Where [`static_cargo`] puts optimised programs, below a directory for its output.
pub fn release_directory(mut target: PathBuf) -> PathBuf {
    target.extend(static_target());
    target.join("release")
}
