//! The container image as a file for `docker load`, for engines that cannot reach a registry.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use super::{Packaging, VERSION, run_tool};
use crate::image::build_image;

pub fn build(packaging: &Packaging) -> Result<PathBuf> {
    build_image(&packaging.program, &packaging.image)?;
    let archive =
        packaging.directory.join(format!("rivermark-{VERSION}-image-{}.tar", std::env::consts::ARCH));
    run_tool(Command::new("docker").args(["save", &packaging.image, "--output"]).arg(&archive))?;
    run_tool(Command::new("gzip").arg("--no-name").arg(&archive))?;
    let file = archive.with_extension("tar.gz");
    // The engine makes the file readable by its caller only.
    std::fs::set_permissions(&file, Permissions::from_mode(0o644))?;
    Ok(file)
}
