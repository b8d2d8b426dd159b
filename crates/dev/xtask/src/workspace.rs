//! Paths in the workspace, and how its programs are built.
//!
//! Every step builds for one target with one set of features, so that each dependency is compiled once. A
//! package built by itself, or without the tests, would get other features, and its dependencies would be
//! compiled again.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail};
use clap::ValueEnum;

use crate::compile::build_and_lint;

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Profile {
    /// For production.
    Release,
    /// For tests: quicker to build.
    Dev,
}

/// The `getrandom` crate has to call the C library's function directly, because the simulation replaces that
/// function. By default it looks the function up at run time, which fails in a statically linked program.
const STATIC_FLAGS: [&str; 4] =
    ["-C", "target-feature=+crt-static", "--cfg", "getrandom_backend=\"linux_getrandom\""];
/// Separates the flags in `CARGO_ENCODED_RUSTFLAGS`, so that a flag may contain blanks.
const FLAG_SEPARATOR: &str = "\x1f";

pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../..")
        .canonicalize()
        .expect("the workspace is there: it was built")
}

pub fn target_directory() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// Removes a directory and its contents, if it exists.
pub fn remove_directory(directory: &Path) -> Result<()> {
    if directory.exists() {
        std::fs::remove_dir_all(directory)?;
    }
    Ok(())
}

/// Cargo, run in the repository's root. On Linux it links the C library statically, so that tests run the
/// same kind of program as an image holds.
pub fn cargo(root: &Path) -> Command {
    cargo_with_flags(root, &[])
}

/// Like [`cargo`], with more flags for the compiler.
pub fn cargo_with_flags(root: &Path, more: &[&str]) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(root);
    // Cargo describes this package to this program in variables. Build scripts that watch the same variables
    // would run again.
    let is_package_variable = |name: &OsString| {
        name.to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
    };
    std::env::vars_os().map(|(name, _)| name).filter(is_package_variable).for_each(|name| {
        command.env_remove(name);
    });
    let mut flags = Vec::new();
    if let Some(target) = static_target() {
        // With an explicit target, the flag does not apply to build scripts and procedural macros, which do
        // not work with it.
        command.env("CARGO_BUILD_TARGET", target);
        flags.extend(STATIC_FLAGS);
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

/// Builds the workspace's programs and returns the path of one of them.
pub fn build(profile: Profile, program: &str) -> Result<PathBuf> {
    match profile {
        Profile::Release => {
            if !cargo(&root()).args(["build", "--release", "--bin", "rivermark"]).status()?.success() {
                bail!("cannot build {program}");
            }
        }
        // As `cargo xtask test` does: naming a test gives dependencies the same features as there.
        Profile::Dev => drop(build_and_lint(&root(), &["--workspace", "--bins", "--test", "tidy"])?),
    }
    Ok(built(profile, program))
}

/// The path of a program after a build.
pub fn built(profile: Profile, program: &str) -> PathBuf {
    built_in(target_directory(), profile, program)
}

/// Like [`built`], with another directory for cargo's output.
pub fn built_in(mut path: PathBuf, profile: Profile, program: &str) -> PathBuf {
    let directory = match profile {
        Profile::Release => "release",
        Profile::Dev => "debug",
    };
    path.extend(static_target());
    path.join(directory).join(program)
}
