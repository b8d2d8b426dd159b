//! `cargo xtask package` makes everything that is shipped, from one binary. Each package is then installed in
//! an otherwise empty environment, where it has to bring up a cluster that runs the README's example.

mod contents;
mod debian;
mod image_archive;
mod tarball;
mod trial;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};

use crate::guided;
use crate::image::has_container_engine;
use crate::tools::succeeds;
use crate::workspace::{remove_directory, root, target_directory};

use self::trial::DebianImage;

#[derive(Args)]
pub struct PackageArguments {
    /// Make only these packages
    #[arg(value_enum, value_name = "PACKAGE")]
    only: Vec<Package>,
    /// Use this binary instead of making a guided build; it must be statically linked
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Only test the packages: keep none, and leave target/package and the image of this version alone
    #[arg(long)]
    trial: bool,
    /// Test the Debian package in this root filesystem, made by debootstrap or mmdebstrap with systemd and
    /// redis-tools. By default, one is made from this machine's own Debian packages
    #[arg(long, value_name = "TAR")]
    debian_root: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Package {
    /// For Debian, Ubuntu and their derivatives, with systemd services.
    Debian,
    /// For every other Linux.
    Tarball,
    /// For container engines.
    Image,
}

/// The inputs and directories that all packages of one run share.
struct Packaging {
    /// The stripped binary.
    program: PathBuf,
    /// Where packages are laid out before packing.
    staging: PathBuf,
    /// Where the finished packages go.
    directory: PathBuf,
    /// The image's name once it is loaded.
    image: String,
    /// The compression level, from 0 to 9. Trials use a low one to save time.
    effort: u8,
    /// The modification time of all packaged files, in seconds since 1970. It makes the same commit give the
    /// same packages.
    epoch: String,
}

/// The version of everything in the workspace.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Makes the packages and tests them.
///
/// # Errors
/// If one cannot be made, or does not work once installed.
pub fn run(arguments: &PackageArguments) -> Result<()> {
    if !has_container_engine() {
        bail!("testing the packages needs a container engine, but `docker info` failed");
    }
    let binary = arguments.binary.clone().map_or_else(guided::build, Ok)?;
    ensure_statically_linked(&binary)?;
    let packaging = Packaging::begin(&binary, arguments.trial)?;
    let debian = DebianImage::make(arguments.debian_root.as_deref(), &packaging.staging)?;
    for package in Package::value_variants() {
        if !arguments.only.is_empty() && !arguments.only.contains(package) {
            continue;
        }
        let file = match package {
            Package::Debian => debian::build(&packaging).and_then(|file| trial::debian(&file, &debian)),
            Package::Tarball => tarball::build(&packaging).and_then(|file| trial::tarball(&file, &debian)),
            Package::Image => image_archive::build(&packaging)
                .and_then(|file| trial::image(&file, &packaging.image, &debian)),
        };
        println!("{}: installed and tested", file.with_context(|| format!("{package:?}"))?.display());
    }
    packaging.write_checksums()?;
    if arguments.trial {
        succeeds("docker", &["rmi", "--force", &packaging.image]);
    }
    remove_directory(&packaging.staging)
}

impl Packaging {
    fn begin(binary: &Path, is_trial: bool) -> Result<Self> {
        let staging = target_directory().join("packaging");
        let (directory, image, effort) = if is_trial {
            (staging.join("package"), "rivermark-trial".to_owned(), 1)
        } else {
            (target_directory().join("package"), format!("rivermark:{VERSION}"), 6)
        };
        for directory in [&staging, &directory] {
            remove_directory(directory)?;
            std::fs::create_dir_all(directory)?;
        }
        let program = staging.join("rivermark");
        run_tool(Command::new("strip").arg("-o").arg(&program).arg(binary))?;
        let epoch = std::env::var("SOURCE_DATE_EPOCH").or_else(|_| {
            output_of(Command::new("git").args(["log", "-1", "--format=%ct"]).current_dir(root()))
        })?;
        Ok(Self { program, staging, directory, image, effort, epoch: epoch.trim().to_owned() })
    }

    fn write_checksums(&self) -> Result<()> {
        let mut names: Vec<_> =
            std::fs::read_dir(&self.directory)?.map(|entry| Ok(entry?.file_name())).collect::<Result<_>>()?;
        names.sort();
        let sums = output_of(Command::new("sha256sum").args(names).current_dir(&self.directory))?;
        Ok(std::fs::write(self.directory.join("SHA256SUMS"), sums)?)
    }
}

/// A dynamically linked binary would not start with an older C library, nor in an empty image.
fn ensure_statically_linked(binary: &Path) -> Result<()> {
    let needed = output_of(Command::new("ldd").arg(binary)).unwrap_or_default();
    if needed.contains("=>") {
        bail!("{} is dynamically linked; `cargo xtask` builds static binaries", binary.display());
    }
    Ok(())
}

fn run_tool(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("starting {:?}", command.get_program()))?;
    if !status.success() {
        bail!("{command:?} failed");
    }
    Ok(())
}

fn output_of(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("starting {:?}", command.get_program()))?;
    if !output.status.success() {
        bail!("{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(String::from_utf8(output.stdout)?)
}
