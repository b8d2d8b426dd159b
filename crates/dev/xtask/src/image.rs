//! `cargo xtask image` makes a container image without a base image. It holds the binary, the libraries that it needs, its
//! configuration and the CA certificates.

mod libraries;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};

use crate::compile::build_binary;
use crate::guided::{self, build_shipped};
use crate::tools::succeeds;
use crate::workspace::{release_directory, remove_directory, root, static_target, target_directory};

/// Where Debian and Fedora keep them. Backups to a bucket need them.
const CA_BUNDLES: [&str; 2] = ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];

#[derive(Args)]
pub struct ImageArguments {
    /// Name of the image.
    #[arg(long, default_value = "rivermark")]
    pub tag: String,
    /// Which binary the image gets.
    #[arg(long, value_enum, default_value = "built")]
    pub profile: ImageProfile,
    /// Use this binary.
    #[arg(long, conflicts_with = "profile")]
    pub binary: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum ImageProfile {
    /// The one that is already built: the latest optimised build, or else the latest debug build.
    Built,
    /// The fastest, as in the image of `cargo xtask package`: compiled twice.
    Guided,
    /// For production.
    #[value(alias = "release")]
    Shipped,
    /// For tests: quicker to build.
    Dev,
}

pub fn run(arguments: &ImageArguments) -> Result<()> {
    if !has_container_engine() {
        bail!("no container engine is available: `docker info` failed");
    }
    if static_target().is_none() && arguments.binary.is_none() {
        bail!(
            "this needs a binary for Linux with glibc, which this machine does not build: use `docker compose build`"
        );
    }
    let binary = match (&arguments.binary, arguments.profile) {
        (Some(binary), _) => binary.clone(),
        (None, ImageProfile::Built) => find_built()?,
        (None, ImageProfile::Guided) => guided::build()?,
        (None, ImageProfile::Shipped) => build_shipped(&target_directory(), &[])?,
        (None, ImageProfile::Dev) => build_binary()?,
    };
    build_image(&binary, &arguments.tag)?;
    println!("{}", arguments.tag);
    Ok(())
}

/// Cargo's own builds are beside those of `cargo xtask`, which name a target.
fn find_built() -> Result<PathBuf> {
    let latest = |directories: &[PathBuf]| {
        let paths = directories.iter().map(|directory| directory.join("rivermark"));
        paths.filter_map(|path| Some((path.metadata().ok()?.modified().ok()?, path))).max()
    };
    let target = target_directory();
    let found = latest(&[target.join("release"), release_directory(target.clone())])
        .or_else(|| latest(&[target.join("debug")]));
    let (modified, path) = found.context("no binary is built yet: run `cargo build --release` first")?;
    let minutes = modified.elapsed().unwrap_or_default().as_secs() / 60;
    eprintln!("using {}, built {} h {} min ago", path.display(), minutes / 60, minutes % 60);
    Ok(path)
}

pub fn has_container_engine() -> bool {
    succeeds("docker", &["info"])
}

pub fn has_compose() -> bool {
    succeeds("docker", &["compose", "version"]) || succeeds("docker-compose", &["--version"])
}

/// Lays out the image's root directory with the binary in it, and builds the image.
pub fn build_image(binary: &Path, tag: &str) -> Result<()> {
    let context = target_directory().join("image");
    remove_directory(&context)?;
    // A volume that is mounted on one of these directories takes its owner, since the node does not run as root.
    for directory in ["archive", "data", "secret", "tmp"] {
        std::fs::create_dir_all(context.join(directory))?;
    }
    let configuration = context.join("etc/rivermark");
    std::fs::create_dir_all(&configuration)?;
    std::fs::copy(root().join("deploy/image.toml"), configuration.join("rivermark.toml"))?;
    match CA_BUNDLES.iter().map(Path::new).find(|bundle| bundle.is_file()) {
        Some(bundle) => {
            std::fs::create_dir_all(context.join("etc/ssl/certs"))?;
            std::fs::copy(bundle, context.join("etc/ssl/certs/ca-certificates.crt"))?;
        }
        None => {
            eprintln!("this machine has no CA certificates, so the image cannot reach buckets over HTTPS")
        }
    }
    let copied = Command::new("strip").arg("-o").arg(context.join("rivermark")).arg(binary).status();
    if !copied.is_ok_and(|status| status.success()) {
        std::fs::copy(binary, context.join("rivermark"))
            .with_context(|| format!("cannot copy {}", binary.display()))?;
    }
    libraries::copy(binary, &context)?;
    let output = Command::new("docker")
        .args(["build", "--quiet", "--tag", tag, "--file"])
        .arg(root().join("deploy/Dockerfile.scratch"))
        .arg(&context)
        .env("DOCKER_BUILDKIT", "0")
        .output()?;
    if !output.status.success() {
        bail!("docker build failed:\n{}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deployed(name: &str) -> String {
        std::fs::read_to_string(root().join("deploy").join(name)).expect(name)
    }

    #[test]
    fn no_dockerfile_names_an_architecture() {
        for name in ["Dockerfile", "Dockerfile.scratch"] {
            let text = deployed(name);
            assert!(
                !["x86_64", "amd64", "aarch64", "arm64"].iter().any(|word| text.contains(word)),
                "{name}"
            );
        }
    }

    #[test]
    fn both_dockerfiles_describe_the_same_image() {
        let [built, copied] = ["Dockerfile", "Dockerfile.scratch"].map(deployed);
        let from_user = |text: &str| text.split_once("\nUSER ").expect("a user").1.to_owned();
        assert_eq!(from_user(&built), from_user(&copied));
    }

    #[test]
    fn cargo_accepts_the_workspace_from_which_the_dockerfile_builds_the_dependencies() {
        let dockerfile = deployed("Dockerfile");
        let removal =
            dockerfile.split("\nRUN ").nth(1).and_then(|rest| rest.split("\n\n").next()).expect("a RUN");
        let script = format!(
            r#"copy=$(mktemp -d); trap 'rm -r "$copy"' EXIT
            cp -r Cargo.toml Cargo.lock crates proto chaos tests "$copy"; cd "$copy"
            {removal}
            "$0" metadata --offline --no-deps --format-version 1"#
        );
        let output = Command::new("sh")
            .args(["-ec", &script, env!("CARGO")])
            .current_dir(root())
            .output()
            .expect("sh runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    #[test]
    fn containers_get_as_long_to_stop_as_services() {
        let unit = deployed("systemd/rivermark.service");
        let seconds = unit.lines().find_map(|line| line.strip_prefix("TimeoutStopSec=")).expect("a timeout");
        assert!(deployed("compose/docker-compose.yml").contains(&format!("stop_grace_period: {seconds}s\n")));
        assert!(deployed("../docs/operating/deployment.md").contains(&format!("--stop-timeout {seconds} ")));
    }
}
