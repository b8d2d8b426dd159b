//! Installs packages in containers that cannot reach the network, and tests each installation with a client.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};

use super::{output_of, run_tool, tarball};
use crate::tools::{DEBIAN_IMAGE, require, succeeds};
use crate::workspace::root;

/// An image of Debian with systemd and redis-cli, removed when this value is dropped.
pub struct DebianImage(Image);

struct Image(String);

/// Removed when this value is dropped.
struct Container(String);

/// An isolated network, removed when this value is dropped.
struct Network(String);

impl DebianImage {
    /// Makes the image from a root filesystem, or from packages that this machine has.
    pub fn make(root_filesystem: Option<&Path>, staging: &Path) -> Result<Self> {
        let made = staging.join("debian-root.tar");
        if root_filesystem.is_none() {
            require(&DEBIAN_IMAGE)?;
            let script = root().join("tests/package/debian-root.sh");
            run_tool(
                Command::new("sh").arg(script).arg(&made).args(DEBIAN_IMAGE.map(|package| package.name)),
            )?;
        }
        Image::import(root_filesystem.unwrap_or(&made), "debian").map(Self)
    }
}

impl Image {
    fn import(root_filesystem: &Path, purpose: &str) -> Result<Self> {
        let image = Self(name(purpose));
        run_tool(quiet(Command::new("docker").arg("import").arg(root_filesystem).arg(&image.0)))?;
        Ok(image)
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        succeeds("docker", &["rmi", "--force", &self.0]);
    }
}

impl Container {
    fn start(purpose: &str, arguments: &[&str]) -> Result<Self> {
        let container = Self(name(purpose));
        let mut run = Command::new("docker");
        run.args(["run", "--detach", "--name", &container.0]).args(arguments);
        run_tool(quiet(&mut run))?;
        Ok(container)
    }

    fn run(&self, command: &[&str]) -> Result<()> {
        run_tool(quiet(Command::new("docker").args(["exec", &self.0]).args(command)))
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        succeeds("docker", &["rm", "--force", "--volumes", &self.0]);
    }
}

impl Network {
    fn create() -> Result<Self> {
        let network = Self(name("network"));
        run_tool(quiet(Command::new("docker").args(["network", "create", "--internal", &network.0])))?;
        Ok(network)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        succeeds("docker", &["network", "rm", &self.0]);
    }
}

/// Lets several runs at the same time use different names.
fn name(purpose: &str) -> String {
    format!("rivermark-package-{purpose}-{}", std::process::id())
}

fn quiet(command: &mut Command) -> &mut Command {
    command.stdout(Stdio::null())
}

/// The commands of the README's example that call one of these programs, as a shell script that fails unless one returns the entry.
fn readme_example(programs: &[&str]) -> Result<String> {
    let readme = std::fs::read_to_string(root().join("README.md"))?.replace("target/debug/", "");
    let mut commands: Vec<&str> = readme.lines().filter_map(|line| line.strip_prefix("$ ")).collect();
    commands.retain(|command| programs.iter().any(|program| command.starts_with(program)));
    ensure!(!commands.is_empty(), "the README has no example whose lines begin with `$ `");
    Ok(format!(
        "({}) >/tmp/replies; ran=$?; cat /tmp/replies >&2; test $ran = 0 && grep -qx ann /tmp/replies",
        commands.join(" && ")
    ))
}

/// The output of a command that runs in this network.
fn run_client(client: &DebianImage, network: &str, command: &[&str]) -> Result<String> {
    let mut run = Command::new("docker");
    run.args(["run", "--rm", "--network", network, &client.0.0]).args(command);
    Ok(output_of(&mut run)?.trim().to_owned())
}

/// Takes a Debian package through an operator's usual steps, on a machine with systemd.
pub fn debian(file: &Path, debian: &DebianImage) -> Result<PathBuf> {
    let package = format!("{}:/package.deb:ro", file.display());
    let script = format!("{}:/trial.sh:ro", root().join("tests/package/debian.sh").display());
    let machine = Container::start(
        "machine",
        &[
            "--network=none",
            // systemd starts only if the container looks like a machine.
            "--cap-add=SYS_ADMIN",
            "--tmpfs=/run",
            "--tmpfs=/tmp",
            "--volume=/sys/fs/cgroup:/sys/fs/cgroup:ro",
            "--env=container=docker",
            "--volume",
            &package,
            "--volume",
            &script,
            &debian.0.0,
            "/lib/systemd/systemd",
        ],
    )?;
    // The output matters only if the script fails.
    output_of(Command::new("docker").args([
        "exec",
        &machine.0,
        "sh",
        "/trial.sh",
        &readme_example(&["redis-cli", "rivermark"])?,
    ]))?;
    Ok(file.to_owned())
}

/// Runs a cluster from an unpacked tarball, with nothing else in the filesystem.
pub fn tarball(file: &Path, client: &DebianImage) -> Result<PathBuf> {
    let image = Image::import(file, "tarball")?;
    let program = format!("/{}/bin/rivermark", tarball::name());
    let dev = ["--network=none", &image.0, &program, "dev", "--data-dir", "/data"];
    let container = Container::start("tarball", &dev)?;
    run_readme_example(&container, &program, client)?;
    Ok(file.to_owned())
}

/// Loads an image from its file and runs a cluster in it. Then starts a single node without any options, and
/// connects to it from another container.
pub fn image(file: &Path, tag: &str, client: &DebianImage) -> Result<PathBuf> {
    run_tool(quiet(Command::new("docker").args(["rmi", "--force", tag])))?;
    run_tool(quiet(Command::new("docker").args(["load", "--input"]).arg(file)))?;
    let dev = ["--network=none", "--read-only", tag, "dev", "--data-dir", "/data"];
    run_readme_example(&Container::start("image", &dev)?, "/rivermark", client)?;

    let network = Network::create()?;
    let node = Container::start("node", &["--network", &network.0, tag])?;
    node.run(&["/rivermark", "health", "--wait-seconds", "60"])?;
    run_client(
        client,
        &network.0,
        &["redis-cli", "-e", "-h", &node.0, "XADD", "orders", "*", "item", "book"],
    )?;
    Ok(file.to_owned())
}

fn run_readme_example(cluster: &Container, program: &str, client: &DebianImage) -> Result<()> {
    for address in ["127.0.0.1:8379", "127.0.0.1:8380", "127.0.0.1:8381"] {
        cluster.run(&[program, "health", "--wait-seconds", "60", "--address", address])?;
    }
    let network = format!("container:{}", cluster.0);
    run_client(client, &network, &["sh", "-c", &readme_example(&["redis-cli"])?])?;
    let entries =
        run_client(client, &network, &["redis-cli", "-e", "-p", "6381", "XRANGE", "signups", "-", "+"])?;
    ensure!(
        entries.ends_with("name\nann"),
        "the example's entry is missing on the third node, which returned: {entries}"
    );
    Ok(())
}
