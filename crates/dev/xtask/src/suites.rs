//! `cargo xtask clients` runs the test suites of client libraries against a cluster. What runs, and what cannot
//! pass, is in `tests/clients/suites`. The suites themselves are downloaded.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, anyhow, ensure};
use clap::Args;

use crate::prerequisites::{INSTALL_TIMEOUT, ensure_python};
use crate::timeout::succeeds_within;
use crate::workspace::{Profile, build, remove_directory, root, target_directory};

#[derive(Args)]
pub struct ClientsArguments {
    /// The program to test; by default, it is built for tests.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Run only the tests that are part of `cargo xtask test`.
    #[arg(long)]
    quick: bool,
    /// Run only the suites of these libraries: redis-py, coredis, redis-rs, fred.
    #[arg(value_name = "LIBRARY", conflicts_with = "quick")]
    libraries: Vec<String>,
}

/// Runs the suites and prints for each library how many tests passed, failed, and were left out.
///
/// # Errors
/// If a test failed that should pass, or passed that is listed as one that cannot.
pub fn run(arguments: &ClientsArguments) -> Result<()> {
    let binary = match &arguments.binary {
        Some(binary) => binary.canonicalize()?,
        None => build(Profile::Dev, "rivermark")?,
    };
    let mut command = prepare(&binary).map_err(|reason| anyhow!(reason))?;
    if arguments.quick {
        command.arg("--quick");
    } else {
        let (list, directory) =
            (root().join("tests/clients/suites/more-sources.txt"), downloads().join("more-sources"));
        let fetch = ["download", "--no-deps", "--no-binary", "coredis", "--dest"];
        download(Path::new(command.get_program()), &list, &directory, |pip| pip.args(fetch).arg(&directory))
            .map_err(|reason| anyhow!(reason))?;
        command.args(arguments.libraries.iter().map(|library| format!("--library={library}")));
    }
    ensure!(command.status()?.success(), "the test suites of the client libraries had unexpected results");
    Ok(())
}

fn downloads() -> PathBuf {
    target_directory().join("suites")
}

/// Downloads what the quick part needs, and returns the command that runs suites.
///
/// # Errors
/// Why they cannot run, as a sentence for the report.
pub fn prepare(binary: &Path) -> Result<Command, String> {
    let clients = root().join("tests/clients");
    let suites = clients.join("suites");
    let python = ensure_python(&target_directory().join("python"), &clients.join("requirements.txt"))?;
    let downloads = downloads();
    let (packages, sources) = (downloads.join("packages"), downloads.join("sources"));
    // A directory of their own keeps their pytest plugins away from our own tests.
    let install = ["install", "--no-deps", "--target"];
    download(&python, &suites.join("requirements.txt"), &packages, |pip| pip.args(install).arg(&packages))?;
    let fetch = ["download", "--no-deps", "--no-binary", ":all:", "--no-build-isolation", "--dest"];
    download(&python, &suites.join("sources.txt"), &sources, |pip| {
        pip.env("PYTHONPATH", &packages).args(fetch).arg(&sources)
    })?;
    let mut command = Command::new(python);
    command.arg(suites.join("run.py")).arg(&downloads);
    command.env("RIVERMARK_BIN", binary).env("PYTHONPATH", &packages).env("PYTHONDONTWRITEBYTECODE", "1");
    Ok(command)
}

/// Fills a directory with the packages of a list, unless an earlier run did so with the same list.
fn download(
    python: &Path,
    list: &Path,
    directory: &Path,
    task: impl FnOnce(&mut Command) -> &mut Command,
) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("cannot download into {}: {error}", directory.display());
    let wanted = std::fs::read(list).map_err(failed)?;
    // Written last, so that an interrupted download starts over.
    let done = directory.join("list.txt");
    if std::fs::read(&done).is_ok_and(|present| present == wanted) {
        return Ok(());
    }
    remove_directory(directory).map_err(|error| error.to_string())?;
    std::fs::create_dir_all(directory).map_err(failed)?;
    let mut pip = Command::new(python);
    task(pip.args(["-m", "pip", "--quiet", "--disable-pip-version-check"]));
    if !succeeds_within(pip.args(["--require-hashes", "-r"]).arg(list), INSTALL_TIMEOUT) {
        return Err(format!("pip could not download {}", list.display()));
    }
    std::fs::write(done, wanted).map_err(failed)
}
