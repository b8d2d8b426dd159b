//! What tests need beyond Rust: a real redis-server, and a Python environment with real clients. Both are
//! installed from here, so that a fresh machine needs only one command.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::plan::Plan;
use crate::timeout::succeeds_within;
use crate::workspace::target_directory;

/// A download that stalls must not block the run.
pub const INSTALL_TIMEOUT: Duration = Duration::from_secs(300);

/// Whether a program succeeds with `--version`.
pub fn has_program(name: &str) -> bool {
    succeeds(name, &["--version"])
}

/// Whether a program exists and succeeds with these arguments.
pub fn succeeds(program: &str, arguments: &[&str]) -> bool {
    let mut command = Command::new(program);
    succeeds_within(command.args(arguments).stdout(Stdio::null()).stderr(Stdio::null()), INSTALL_TIMEOUT)
}

/// Lets this process, and those it starts, open `count` files.
///
/// # Errors
/// If that is not permitted, as a sentence for the report.
pub fn allow_open_files(count: u64) -> Result<(), String> {
    let allowed = getrlimit(Resource::Nofile);
    if allowed.maximum.is_none_or(|maximum| maximum >= count) {
        return Ok(());
    }
    // Root may raise the limit.
    setrlimit(Resource::Nofile, Rlimit { maximum: Some(count), ..allowed })
        .map_err(|_| format!("a process may not open {count} files here: raise `ulimit -Hn`"))
}

/// Makes sure that a program from a Debian package exists, and installs it if this process may.
///
/// # Errors
/// Why the program is missing, as a sentence for the report.
pub fn ensure_debian_program(program: &str, package: &str) -> Result<(), String> {
    ensure_debian_package(program, package, || has_program(program))
}

/// Like [`ensure_debian_program`], for packages that contain no program: `is_installed` checks for them.
///
/// # Errors
/// Why the package is missing, as a sentence for the report.
pub fn ensure_debian_package(
    name: &str,
    package: &str,
    is_installed: impl Fn() -> bool,
) -> Result<(), String> {
    if is_installed() {
        return Ok(());
    }
    println!("{name} is missing; installing Debian's {package}");
    let is_root = rustix::process::geteuid().is_root();
    let apt = |arguments: &[&str]| {
        let mut command = if is_root { Command::new("apt-get") } else { Command::new("sudo") };
        if !is_root {
            command.args(["-n", "apt-get"]);
        }
        command.env("DEBIAN_FRONTEND", "noninteractive").args(arguments).stdout(Stdio::null());
        succeeds_within(&mut command, INSTALL_TIMEOUT)
    };
    let install = ["install", "-y", "--no-install-recommends", package];
    let installed = apt(&install) || (apt(&["update"]) && apt(&install));
    if !installed {
        return Err(format!("{name} is not installed and `apt-get install {package}` failed"));
    }
    // Debian starts the service on its default port, but tests start their own servers.
    succeeds("service", &[package, "stop"]);
    is_installed().then_some(()).ok_or_else(|| format!("{package} did not contain {name}"))
}

/// Installs the newest version of a package from conda-forge below `directory`, and returns the program that has its name.
///
/// # Errors
/// Why the program is missing, as a sentence for the report.
pub fn ensure_conda_program(directory: &Path, package: &str) -> Result<PathBuf, String> {
    ensure_conda_package(directory, package, package)
}

/// Like [`ensure_conda_program`], for a program that is not named after its package.
pub fn ensure_conda_package(directory: &Path, package: &str, program: &str) -> Result<PathBuf, String> {
    let environment = directory.join(package);
    let program = environment.join("bin").join(program);
    if !program.exists() {
        println!("installing {package} from conda-forge");
        let mut create = Command::new("micromamba");
        create.args(["create", "--quiet", "--yes", "--channel", "conda-forge", "--prefix"]);
        if !succeeds_within(create.arg(&environment).arg(package), INSTALL_TIMEOUT) {
            return Err(format!("`micromamba` is missing, or cannot install {package} from conda-forge"));
        }
    }
    Ok(program)
}

/// The newest redis-server that can be installed: conda-forge's, or else Debian's.
///
/// # Errors
/// Why there is none, as a sentence for the report.
pub fn newest_redis() -> Result<PathBuf, String> {
    ensure_conda_program(&target_directory().join("conda"), "redis-server").or_else(|reason| {
        println!("{reason}; using Debian's, which is older");
        ensure_debian_program("redis-server", "redis-server").map(|()| "redis-server".into())
    })
}

/// Tests that cannot do without one of these servers have it in their names.
pub fn add_newest_servers(command: &mut Command, plan: &Plan) {
    for (package, variable, tests) in [
        ("redis-server", "RIVERMARK_TEST_REDIS", "newest_redis"),
        ("valkey-server", "RIVERMARK_TEST_VALKEY", "valkey"),
    ] {
        match ensure_conda_program(&target_directory().join("conda"), package) {
            Ok(program) => {
                command.env(variable, program);
            }
            Err(reason) => leave_out(tests, reason, command, plan),
        }
    }
}

pub fn add_seaweedfs(command: &mut Command, plan: &Plan) {
    match ensure_conda_package(&target_directory().join("conda"), "seaweedfs", "weed") {
        Ok(program) => {
            command.env("RIVERMARK_TEST_SEAWEEDFS", program);
        }
        Err(reason) => leave_out("seaweedfs", reason, command, plan),
    }
}

/// Leaves out a test that cannot pass on this machine, and says so in the report.
pub fn leave_out(test: &str, reason: String, command: &mut Command, plan: &Plan) {
    plan.skip(test, reason);
    command.args(["--skip", test]);
}

/// The Python of a virtual environment in which the packages of `requirements` are installed.
///
/// # Errors
/// Why there is none, as a sentence for the report.
pub fn ensure_python(environment: &Path, requirements: &Path) -> Result<PathBuf, String> {
    let python = environment.join("bin/python");
    if !python.exists() {
        let made = Command::new("python3").args(["-m", "venv"]).arg(environment).status();
        if !made.is_ok_and(|status| status.success()) {
            return Err("`python3 -m venv` failed".to_owned());
        }
    }
    let mut pip = Command::new(&python);
    pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "-r"]).arg(requirements);
    if !succeeds_within(&mut pip, INSTALL_TIMEOUT) {
        return Err(format!("pip could not install {}", requirements.display()));
    }
    Ok(python)
}

pub fn npm_is_reachable() -> bool {
    has_program("npm") && succeeds("npm", &["ping", "--fetch-retries=0", "--fetch-timeout=3000"])
}
