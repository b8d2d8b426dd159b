//! The files that every package contains, laid out as below /usr.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::{output_of, run_tool};
use crate::workspace::root;

/// Writes the program, its manual pages, shell completions, alert rules and dashboard below a prefix.
/// Distributions differ in where zsh looks for completions.
pub fn lay_out(program: &Path, prefix: &Path, zsh_directory: &str) -> Result<()> {
    place(&std::fs::read(program)?, &prefix.join("bin/rivermark"), 0o755)?;
    let manual = prefix.join("share/man/man1");
    run_tool(Command::new(program).arg("man-pages").arg(&manual))?;
    run_tool(Command::new("gzip").args(["--best", "--no-name", "--recursive"]).arg(&manual))?;
    for (shell, path) in [
        ("bash", "share/bash-completion/completions/rivermark"),
        ("fish", "share/fish/vendor_completions.d/rivermark.fish"),
        ("zsh", &format!("{zsh_directory}/_rivermark")),
    ] {
        let script = output_of(Command::new(program).args(["completions", shell]))?;
        place(script.as_bytes(), &prefix.join(path), 0o644)?;
    }
    for (source, name) in [
        ("deploy/prometheus/rivermark.rules.yml", "rivermark.rules.yml"),
        ("deploy/compose/grafana/dashboards/rivermark.json", "dashboard.json"),
    ] {
        place(&std::fs::read(root().join(source))?, &prefix.join("share/rivermark").join(name), 0o644)?;
    }
    Ok(())
}

/// Writes a file and the directories above it.
pub fn place(content: &[u8], path: &Path, mode: u32) -> Result<()> {
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory)?;
    }
    std::fs::write(path, content)?;
    Ok(std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))?)
}

/// Makes the modes of files and directories independent of the packager's umask.
pub fn normalize_modes(tree: &Path) -> Result<()> {
    run_tool(Command::new("chmod").args(["--recursive", "u=rwX,go=rX"]).arg(tree))
}
