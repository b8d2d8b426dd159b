//! Chooses the binary that black-box tests run.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// `RIVERMARK_BIN`; or else the release build, if it is up to date; or else the slower one that cargo built with the tests.
pub fn binary() -> PathBuf {
    static CHOSEN: OnceLock<PathBuf> = OnceLock::new();
    CHOSEN.get_or_init(choose).clone()
}

fn choose() -> PathBuf {
    if let Some(given) = std::env::var_os("RIVERMARK_BIN") {
        return given.into();
    }
    let mut directory = std::env::current_exe().expect("the path of this program").with_file_name("");
    if directory.ends_with("deps") {
        directory.pop();
    }
    let release = directory.with_file_name("release").join("rivermark");
    if is_up_to_date(&release) { release } else { directory.join("rivermark") }
}

/// Cargo lists a program's sources in a file beside it, in the syntax of make.
fn is_up_to_date(program: &Path) -> bool {
    let modified = |path: &Path| fs::metadata(path).and_then(|metadata| metadata.modified());
    let Ok(built) = modified(program) else { return false };
    let rule = fs::read_to_string(program.with_extension("d")).unwrap_or_default();
    let Some((_, sources)) = rule.split_once(": ") else { return false };
    let mut inputs = sources.split_whitespace().chain(["Cargo.toml", "Cargo.lock"]);
    inputs.all(|input| modified(&crate::root().join(input)).is_ok_and(|changed| changed <= built))
}
