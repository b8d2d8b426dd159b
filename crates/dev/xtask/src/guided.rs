//! `cargo xtask build-guided` compiles the program twice, the second time with a profile that the first build recorded
//! under load (profile-guided optimisation). Most of the code that a small command runs is not in the CPU caches. Once
//! the compiler knows which code that is, it lays it out contiguously.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, bail};

use crate::compile::{Artifacts, Kind};
use crate::measure::servers::{rivermark_target, start_rivermark};
use crate::workspace::{remove_directory, root, static_cargo, target_directory};

/// The loads that the first build serves, as arguments of `rivermark bench`.
const LOADS: [&str; 9] = [
    "--workload write --seconds 10",
    "--workload group --shape 16x16 --seconds 5",
    "--workload range --shape 16x4 --seconds 2",
    "--workload mixed --seconds 2",
    "--workload stages --seconds 2",
    "--workload request-reply --seconds 2",
    "--workload list-queue --seconds 2",
    "--workload script-queue --seconds 2",
    "--workload rate-limiter --seconds 2",
];

/// Splits off the code that the load never reached, so that the rest takes fewer pages. By default LLVM would also split off code
/// that seldom ran, and that is what an idle node runs.
const SPLIT_FUNCTIONS: &[&str] = if cfg!(target_arch = "x86_64") {
    &["-Cllvm-args=-enable-split-machine-functions", "-Cllvm-args=-mfs-psi-cutoff=0"]
} else {
    &[]
};

/// Makes the guided build and prints the program's path.
pub fn run() -> Result<()> {
    println!("{}", build()?.display());
    Ok(())
}

/// Makes the guided build and returns the program's path.
///
/// # Errors
/// If a build or the load fails, or the tools that merge profiles are missing.
pub fn build() -> Result<PathBuf> {
    let directory = target_directory().join("guided");
    build_with_profile(
        &directory,
        |flag| build_shipped(&directory, &[&[flag], SPLIT_FUNCTIONS].concat()),
        |instrumented| serve_loads(instrumented, &directory.join("data")),
    )
}

/// Builds an instrumented program with `compile`, runs it with `train`, and builds it again with the recorded profile.
pub fn build_with_profile(
    directory: &Path,
    compile: impl Fn(&str) -> Result<PathBuf>,
    train: impl Fn(&Path) -> Result<()>,
) -> Result<PathBuf> {
    let merger = profile_merger()?;
    let raw_profiles = directory.join("counts");
    let profile = directory.join("profile");
    remove_directory(&raw_profiles)?;
    train(&compile(&format!("-Cprofile-generate={}", raw_profiles.display()))?)?;
    if !Command::new(merger).arg("merge").arg("-o").arg(&profile).arg(&raw_profiles).status()?.success() {
        bail!("llvm-profdata could not merge the profiles");
    }
    compile(&format!("-Cprofile-use={}", profile.display()))
}

/// Builds the program with the profile of everything that is shipped, and with more flags for the compiler.
/// Returns its path.
pub fn build_shipped(directory: &Path, flags: &[&str]) -> Result<PathBuf> {
    let built = build_as_shipped(&["--package", "rivermark", "--bin", "rivermark"], directory, flags)?;
    Ok(built.find(Kind::Binary, "rivermark")?.path.clone())
}

/// Like [`build_shipped`], for the targets that cargo's arguments name.
pub fn build_as_shipped(targets: &[&str], directory: &Path, flags: &[&str]) -> Result<Artifacts> {
    let mut command = static_cargo(&root(), flags);
    Artifacts::of(
        command.args(["build", "--profile", "shipped"]).args(targets).arg("--target-dir").arg(directory),
    )
}

/// Runs the loads on a cluster. Its nodes write their profiles as they exit.
fn serve_loads(program: &Path, data: &Path) -> Result<()> {
    remove_directory(data)?;
    let _cluster = start_rivermark(program, data, 3, 3)?;
    let target = rivermark_target(3);
    for load in LOADS {
        let mut bench = Command::new(program);
        bench.args(["bench", "--rounds", "1", "--target", &target]);
        if !bench.args(load.split(' ')).stdout(Stdio::null()).status()?.success() {
            bail!("the load `{load}` failed");
        }
    }
    Ok(())
}

/// The compiler's own llvm-profdata, since profiles of another version of LLVM cannot be read. Where rustup cannot
/// fetch it, `LLVM_PROFDATA` names one of the same version.
fn profile_merger() -> Result<PathBuf> {
    if let Some(merger) = std::env::var_os("LLVM_PROFDATA") {
        return Ok(merger.into());
    }
    let libraries = Command::new("rustc").args(["--print", "target-libdir"]).current_dir(root()).output()?;
    let libraries = PathBuf::from(String::from_utf8(libraries.stdout)?.trim());
    let merger = libraries.with_file_name("bin").join("llvm-profdata");
    if !merger.exists() {
        bail!(
            "{} is missing: run `rustup component add llvm-tools`, or set LLVM_PROFDATA to an llvm-profdata of \
             the LLVM version that `rustc -vV` names",
            merger.display()
        );
    }
    Ok(merger)
}
