//! The Debian package: services for one node or several, a system user for them, and configuration that
//! upgrades keep.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail};

use super::contents::{lay_out, normalize_modes, place};
use super::{Packaging, VERSION, output_of, run_tool};
use crate::workspace::root;

/// Configuration files for the nodes of a cluster on one machine.
const NODES: [&str; 3] = ["node-1.toml", "node-2.toml", "node-3.toml"];
const SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];

pub fn build(packaging: &Packaging) -> Result<PathBuf> {
    let tree = packaging.staging.join("debian");
    lay_out(&packaging.program, &tree.join("usr"), "share/zsh/vendor-completions")?;
    place_services(&tree)?;
    let copyright = std::fs::read(root().join("deploy/debian/copyright"))?;
    place(&copyright, &tree.join("usr/share/doc/rivermark/copyright"), 0o644)?;
    place_changelog(&tree, VERSION)?;
    std::fs::create_dir_all(tree.join("var/lib/rivermark"))?;
    let architecture = output_of(Command::new("dpkg").arg("--print-architecture"))?.trim().to_owned();
    place_control(&tree, &architecture)?;
    normalize_modes(&tree)?;
    let file = packaging.directory.join(format!("rivermark_{}_{architecture}.deb", version(VERSION)));
    let mut pack = Command::new("dpkg-deb");
    // With as many threads as cores, the compressed file would differ from machine to machine.
    pack.args(["--root-owner-group", "--threads-max=1", "-Zxz"]).arg(format!("-z{}", packaging.effort));
    pack.arg("--build").arg(&tree).arg(&file);
    run_tool(pack.env("SOURCE_DATE_EPOCH", &packaging.epoch).stdout(std::process::Stdio::null()))?;
    Ok(file)
}

/// Debian Policy 12.7 requires it, under this name for a package whose version has no Debian revision.
fn place_changelog(tree: &Path, release: &str) -> Result<()> {
    let changelog = std::fs::read_to_string(root().join("deploy/debian/changelog"))?;
    if !changelog.starts_with(&format!("rivermark ({}) ", version(release))) {
        bail!(
            "deploy/debian/changelog does not begin with version {}: add an entry for it",
            version(release)
        );
    }
    let path = tree.join("usr/share/doc/rivermark/changelog");
    place(changelog.as_bytes(), &path, 0o644)?;
    run_tool(Command::new("gzip").args(["--best", "--no-name"]).arg(&path))
}

fn place_services(tree: &Path) -> Result<()> {
    let source = |name: &str| std::fs::read_to_string(root().join("deploy").join(name));
    let unit = source("systemd/rivermark.service")?;
    let units = tree.join("usr/lib/systemd/system");
    place(unit.as_bytes(), &units.join("rivermark.service"), 0o644)?;
    for name in [
        "rivermark-archive.service",
        "rivermark-backup.service",
        "rivermark-backup.timer",
        "rivermark-standby.service",
    ] {
        place(source(&format!("systemd/{name}"))?.as_bytes(), &units.join(name), 0o644)?;
    }
    place(template_unit(&unit)?.as_bytes(), &units.join("rivermark@.service"), 0o644)?;
    let configuration = tree.join("etc/rivermark");
    let sample = service_configuration(&source("rivermark.toml")?)?;
    place(sample.as_bytes(), &configuration.join("rivermark.toml"), 0o644)?;
    for node in NODES {
        place(source(&format!("systemd/{node}"))?.as_bytes(), &configuration.join(node), 0o644)?;
    }
    Ok(())
}

fn place_control(tree: &Path, architecture: &str) -> Result<()> {
    let control = tree.join("DEBIAN");
    let scripts = root().join("deploy/debian");
    let size = output_of(Command::new("du").args(["--apparent-size", "--summarize", "-k"]).arg(tree))?;
    let fields = std::fs::read_to_string(scripts.join("control"))?
        .replace("@VERSION@", &version(VERSION))
        .replace("@ARCHITECTURE@", architecture)
        .replace("@INSTALLED_SIZE@", size.split_whitespace().next().unwrap_or_default());
    place(fields.as_bytes(), &control.join("control"), 0o644)?;
    let mut conffiles = vec!["/etc/rivermark/rivermark.toml".to_owned()];
    conffiles.extend(NODES.map(|node| format!("/etc/rivermark/{node}")));
    place(format!("{}\n", conffiles.join("\n")).as_bytes(), &control.join("conffiles"), 0o644)?;
    let sums = "find usr -type f -print0 | sort -z | xargs -0 md5sum";
    let sums = output_of(Command::new("sh").args(["-c", sums]).current_dir(tree))?;
    place(sums.as_bytes(), &control.join("md5sums"), 0o644)?;
    for script in SCRIPTS {
        place(&std::fs::read(scripts.join(script))?, &control.join(script), 0o755)?;
    }
    Ok(())
}

/// Debian sorts 1.0~rc.1 before 1.0, but 1.0-rc.1 after it.
fn version(version: &str) -> String {
    version.replace('-', "~")
}

/// The template unit for `rivermark@1` and the like, made from the unit for a single node.
fn template_unit(unit: &str) -> Result<String> {
    let unit = replace_once(unit, "Rivermark stream broker", "Rivermark stream broker, node %i")?;
    replace_once(&unit, "/etc/rivermark/rivermark.toml", "/etc/rivermark/node-%i.toml")
}

/// The sample configuration, with the service's data directory and the secret that the package generates.
fn service_configuration(sample: &str) -> Result<String> {
    let sample =
        replace_once(sample, "\ndata-dir = \"rivermark-data\"\n", "\ndata-dir = \"/var/lib/rivermark\"\n")?;
    let secret = "\ncluster-secret-file = \"/etc/rivermark/cluster-secret\"\n";
    replace_once(&sample, "\ncluster-secret-file = \"\"\n", secret)
}

fn replace_once(text: &str, old: &str, new: &str) -> Result<String> {
    match text.matches(old).count() {
        1 => Ok(text.replace(old, new)),
        count => bail!("{old:?} occurs {count} times, not once"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_candidate_is_older_than_the_release() {
        assert_eq!(version("1.0.0-rc.1"), "1.0.0~rc.1");
    }

    #[test]
    fn the_changelog_is_packaged_and_begins_with_this_version() {
        let tree = std::env::temp_dir().join(format!("rivermark-changelog-{}", std::process::id()));
        place_changelog(&tree, "99.0.0").expect_err("no such entry");
        place_changelog(&tree, VERSION).expect("an entry for this version");
        let is_packaged = tree.join("usr/share/doc/rivermark/changelog.gz").is_file();
        std::fs::remove_dir_all(tree).expect("removed");
        assert!(is_packaged);
    }

    #[test]
    fn postinst_does_not_chown_files_of_root() {
        if !rustix::process::geteuid().is_root() {
            return eprintln!("skipped: changing owners needs root");
        }
        let mut test = Command::new("sh");
        test.arg(root().join("tests/package/postinst.sh")).arg(root().join("deploy/debian/postinst"));
        output_of(&mut test).expect("the script passes");
    }

    #[test]
    fn patched_source_files_contain_the_text_to_replace() {
        let source = |name: &str| std::fs::read_to_string(root().join("deploy").join(name)).expect(name);
        let unit = template_unit(&source("systemd/rivermark.service")).expect("the unit names both");
        assert!(unit.contains("--config /etc/rivermark/node-%i.toml\n"), "{unit}");
        service_configuration(&source("rivermark.toml")).expect("the sample names its directory");
        replace_once("a a", "a", "b").expect_err("twice");
    }
}
