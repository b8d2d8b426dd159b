//! `cargo xtask release-check` runs the checks that a release must pass in addition to the tests. They are not among the tests,
//! because the first checks every dependency once more, and the result of the second changes without any commit.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use crate::plan::Plan;
use crate::tools::{CARGO_DENY, succeeds};
use crate::workspace::{cargo, root, target_directory};

const TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// # Errors
/// If a check failed, or could not run. Nothing is skipped.
pub fn run() -> Result<()> {
    let plan = Plan::new(target_directory().join("steps"), TIMEOUT);
    let mut doc = cargo(&root());
    doc.args(["doc", "--workspace", "--no-deps", "--document-private-items", "--keep-going"]);
    // The documentation is for those who work on the code, so it includes private items and may link to them.
    plan.run("doc", doc.env("RUSTDOCFLAGS", "--deny warnings --allow rustdoc::private-intra-doc-links"));
    let deny =
        if succeeds("cargo-deny", &["--version"]) { "cargo-deny".into() } else { CARGO_DENY.find()? };
    for check in ["licenses", "bans", "sources", "advisories"] {
        plan.run(&format!("deny {check}"), Command::new(&deny).args(["check", check]).current_dir(root()));
    }
    plan.finish(&mut std::io::stdout(), |_| "cargo xtask release-check".to_owned())
}
