//! `cargo xtask setup` installs what other commands need. Debian's packages go onto the machine, with their services stopped and
//! disabled. Everything else goes into `target/tools`.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;

use crate::timeout::succeeds_within;
use crate::tools::{self, PYTHON, SUITE_PACKAGES, Source, Tool};
use crate::workspace::{remove_directory, root};

/// A download that stalls must not block the run.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(20 * 60);
const APT_INSTALL: &str = "crates/dev/xtask/src/setup/apt-install.sh";
const PIP: [&str; 4] = ["-m", "pip", "--quiet", "--disable-pip-version-check"];

#[derive(Args)]
pub struct SetupArguments {
    /// Install these tools, instead of those that `cargo xtask test` needs.
    #[arg(value_name = "TOOL")]
    only: Vec<String>,
    /// Leave out this tool.
    #[arg(long, value_name = "TOOL")]
    skip: Vec<String>,
    /// Only list what would be installed.
    #[arg(long)]
    dry_run: bool,
}

impl SetupArguments {
    fn tools(&self) -> Result<Vec<Tool>> {
        let all = [tools::for_tests(), tools::others()].concat();
        let names: Vec<&str> = all.iter().map(|tool| tool.name).collect();
        if let Some(unknown) = self.only.iter().chain(&self.skip).find(|name| !names.contains(&name.as_str()))
        {
            bail!("there is no tool {unknown}; the tools are {}", names.join(", "));
        }
        let is_in = |names: &[String], tool: &Tool| names.iter().any(|name| name == tool.name);
        let mut wanted = if self.only.is_empty() { tools::for_tests() } else { all };
        wanted.retain(|tool| (self.only.is_empty() || is_in(&self.only, tool)) && !is_in(&self.skip, tool));
        Ok(wanted)
    }
}

/// # Errors
/// If a tool could not be installed. The others are installed all the same.
pub fn run(arguments: &SetupArguments) -> Result<()> {
    let mut missing = arguments.tools()?;
    missing.retain(|tool| !tool.is_installed());
    if missing.is_empty() {
        println!("everything is installed");
        return Ok(());
    }
    println!("to install:");
    for tool in &missing {
        println!("  {:34} {}", tool.name, origin(*tool));
    }
    if arguments.dry_run {
        return Ok(());
    }
    let (debian, others): (Vec<Tool>, Vec<Tool>) =
        missing.iter().partition(|tool| matches!(tool.source, Source::Debian { .. }));
    let mut errors = Vec::from_iter(install_debian(&debian).err());
    errors.extend(others.into_iter().filter_map(|tool| install(tool).context(tool.name).err()));
    for error in &errors {
        eprintln!("{error:#}");
    }
    missing.retain(|tool| !tool.is_installed());
    let names: Vec<&str> = missing.iter().map(|tool| tool.name).collect();
    ensure!(names.is_empty(), "could not install {}; `--skip TOOL` leaves a tool out", names.join(", "));
    ensure!(errors.is_empty(), "an installer has failed; its messages are above");
    println!("everything is installed");
    Ok(())
}

fn origin(tool: Tool) -> String {
    let directory = tool.directory();
    let directory = directory.strip_prefix(root()).unwrap_or(&directory).display();
    match tool.source {
        Source::Debian { .. } => {
            "Debian's package, as root; its services stay stopped and disabled".to_owned()
        }
        Source::Conda { packages, .. } => {
            format!("{} from conda-forge, into {directory}", packages.join(", "))
        }
        Source::Python { requirements } | Source::Pip { requirements, .. } => {
            format!("{requirements}, into {directory}")
        }
        Source::Npm { lock_file } => format!("{lock_file}, into node_modules beside it"),
        Source::Maven { pom } => format!("the dependencies of {pom}, into {directory}"),
    }
}

fn install_debian(packages: &[Tool]) -> Result<()> {
    if packages.is_empty() {
        return Ok(());
    }
    let is_root = rustix::process::geteuid().is_root();
    let mut command = Command::new(if is_root { "sh" } else { "sudo" });
    command.args((!is_root).then_some("sh")).arg(root().join(APT_INSTALL));
    // Without a timeout, because sudo may ask for a password, and dpkg must not be killed.
    let status = command.args(packages.iter().map(|tool| tool.name)).status();
    ensure!(
        status.is_ok_and(|status| status.success()),
        "cannot install Debian's packages, which needs apt-get, and root or sudo. On another system, install the same programs by hand"
    );
    Ok(())
}

fn install(tool: Tool) -> Result<()> {
    println!("installing {}", tool.name);
    let directory = tool.directory();
    remove_directory(&directory)?;
    match tool.source {
        Source::Debian { .. } => install_debian(&[tool])?,
        Source::Conda { packages, .. } => {
            let mut create = Command::new("micromamba");
            create.args(["create", "--quiet", "--yes", "--channel", "conda-forge", "--prefix"]);
            run_installer(create.arg(&directory).args(packages))?;
        }
        Source::Python { requirements } => {
            run_installer(Command::new("python3").args(["-m", "venv"]).arg(&directory))?;
            run_installer(Command::new(tool.path()).args(PIP).args(["install", "-r", requirements]))?;
        }
        Source::Pip { requirements, arguments } => {
            let mut pip = Command::new(PYTHON.find()?);
            pip.args(PIP).args(arguments.split(' ')).arg(&directory);
            pip.args(["--no-deps", "--require-hashes", "-r", requirements]);
            // Reading the metadata of a source distribution needs its build system, which is there.
            run_installer(pip.env("PYTHONPATH", SUITE_PACKAGES.directory()))?;
        }
        Source::Npm { lock_file } => {
            let package = root().join(lock_file).with_file_name("");
            run_installer(Command::new("npm").args(["ci", "--fetch-retries=0", "--prefix"]).arg(package))?;
        }
        Source::Maven { pom } => {
            let mut maven = Command::new("mvn");
            maven.args(["--batch-mode", "--quiet", "--file", pom, "dependency:copy-dependencies"]);
            maven.arg(format!("-Dmaven.repo.local={}", directory.join("repository").display()));
            run_installer(maven.arg(format!("-DoutputDirectory={}", directory.display())))?;
        }
    }
    // Last, so that an interrupted installation starts over.
    if let Some((wanted, installed)) = tool.lock_files() {
        fs::create_dir_all(&directory)?;
        fs::copy(wanted, &installed).with_context(|| format!("cannot write {}", installed.display()))?;
    }
    Ok(())
}

fn run_installer(command: &mut Command) -> Result<()> {
    let succeeded = succeeds_within(command.current_dir(root()), INSTALL_TIMEOUT);
    ensure!(succeeded, "{} is missing or has failed", command.get_program().display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// Does what the scripts of a package with a service do.
    const APT_GET: &str = r#"
        case "$*" in *install*) ;; *) exit 0 ;; esac
        PATH=${3#DPkg::Path=}
        ln -s /lib/new.service "$ETC/systemd/multi-user.target.wants/new.service"
        ln -s /lib/new.service "$ETC/systemd/alias.service"
        ln -s ../init.d/new "$ETC/rc2.d/S01new"
        invoke-rc.d new start && deb-systemd-invoke start new.service
        exit "$APT_EXIT"
    "#;

    #[test]
    fn no_service_is_started_or_left_enabled_even_if_the_installation_fails() {
        for exit in ["0", "100"] {
            let etc = std::env::temp_dir().join(format!("rivermark-setup-{}", std::process::id()));
            let wants = etc.join("systemd/multi-user.target.wants");
            for directory in [&wants, &etc.join("rc2.d")] {
                fs::create_dir_all(directory).expect("created");
            }
            std::os::unix::fs::symlink("/lib/old.service", wants.join("old.service")).expect("a link");
            let log = r#"echo "${0##*/} $*" >>"$ETC/calls""#;
            // This command disables the service in systemd too.
            let update = format!("{log}; rm -f {}/new.service", wants.display());
            let programs = [
                ("apt-get", APT_GET),
                ("update-rc.d", &update),
                ("invoke-rc.d", log),
                ("deb-systemd-invoke", log),
            ];
            for (name, script) in programs {
                fs::write(etc.join(name), format!("#!/bin/sh\n{script}")).expect("written");
                fs::set_permissions(etc.join(name), fs::Permissions::from_mode(0o755)).expect("ours");
            }
            let mut install = Command::new("sh");
            install.arg(root().join(APT_INSTALL)).arg("new").env("ETC", &etc).env("APT_EXIT", exit);
            let status = install.env("PATH", format!("{}:/usr/bin:/bin", etc.display())).status();
            assert_eq!(status.expect("sh runs").code(), exit.parse().ok());
            let enabled = fs::read_dir(&wants).expect("listed").map(|link| link.expect("read").file_name());
            assert_eq!(enabled.collect::<Vec<_>>(), ["old.service"]);
            assert!(!etc.join("systemd/alias.service").is_symlink());
            assert_eq!(fs::read_to_string(etc.join("calls")).expect("a call"), "update-rc.d new disable\n");
            fs::remove_dir_all(etc).expect("removed");
        }
    }

    #[test]
    fn tools_are_chosen_by_name_and_a_typo_is_refused() {
        let chosen = |only: &[&str], skip: &[&str]| {
            let [only, skip] = [only, skip].map(|names| names.iter().map(ToString::to_string).collect());
            SetupArguments { only, skip, dry_run: true }.tools()
        };
        assert_eq!(chosen(&["cargo-deny", "python"], &[]).expect("known"), [PYTHON, tools::CARGO_DENY]);
        let usual = chosen(&[], &["ioredis", "jedis"]).expect("known");
        assert!(!usual.contains(&tools::JEDIS) && chosen(&[], &[]).expect("known").contains(&tools::JEDIS));
        assert!(
            usual.contains(&PYTHON)
                && !usual.contains(&tools::IOREDIS)
                && !usual.contains(&tools::CARGO_DENY)
        );
        let error = chosen(&[], &["iordis"]).expect_err("unknown").to_string();
        assert!(error.starts_with("there is no tool iordis") && error.contains("ioredis"), "{error}");
    }
}
