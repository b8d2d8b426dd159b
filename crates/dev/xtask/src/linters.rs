//! Linters for Python files and Prometheus alert rules.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::plan::Plan;
use crate::prerequisites::{ensure_debian_program, ensure_python};
use crate::workspace::target_directory;

/// Checks Python files against the rules in `ruff.toml`, which lists older files as exceptions.
pub fn lint_python(root: &Path, plan: &Plan) {
    match python(root) {
        Ok(python) => {
            for (name, rule) in [("python lint", &["check"][..]), ("python format", &["format", "--check"])] {
                let mut command = Command::new(&python);
                plan.run(name, command.args(["-m", "ruff"]).args(rule).arg(".").current_dir(root));
            }
        }
        Err(reason) => plan.skip("python lint", reason),
    }
}

pub fn check_alerts(root: &Path, plan: &Plan) {
    // From Debian 13 on, promtool is a package of its own.
    let promtool = ensure_debian_program("promtool", "prometheus");
    if let Err(reason) = promtool.or_else(|_| ensure_debian_program("promtool", "promtool")) {
        plan.skip("alerts", reason);
        return;
    }
    for (action, file) in [("check", "rivermark.rules.yml"), ("test", "rivermark.rules.test.yml")] {
        let mut command = Command::new("promtool");
        command.args([action, "rules", file]).current_dir(root.join("deploy/prometheus"));
        plan.run(&format!("alerts {action}"), &mut command);
    }
}

/// The environment with the linter and the client libraries.
pub fn python(root: &Path) -> Result<PathBuf, String> {
    ensure_python(&target_directory().join("python"), &root.join("tests/clients/requirements.txt"))
}
