//! `cargo xtask proto` generates the code of the messages between nodes from their `.proto` files.

use anyhow::{Result, bail};

use crate::workspace::{cargo, root, target_directory};

/// Builds the generator, which is a workspace of its own, and runs it.
pub fn run() -> Result<()> {
    let mut command = cargo(&root());
    command.args(["run", "--quiet", "--manifest-path", "proto/generator/Cargo.toml", "--target-dir"]);
    if !command.arg(target_directory().join("proto")).status()?.success() {
        bail!("the protobuf code generator failed");
    }
    Ok(())
}
