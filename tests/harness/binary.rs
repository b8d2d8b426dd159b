//! Chooses the binary that black-box tests run.

use std::path::PathBuf;

/// `RIVERMARK_BIN`, or else the binary that cargo built with the tests.
pub fn binary() -> PathBuf {
    if let Some(given) = std::env::var_os("RIVERMARK_BIN") {
        return given.into();
    }
    // Cargo puts the binary into the directory of the profile, and tests somewhere below that.
    let this = std::env::current_exe().expect("the path of this program");
    let mut candidates = this.ancestors().map(|directory| directory.join("rivermark"));
    candidates.find(|path| path.is_file()).expect("the binary is built, or RIVERMARK_BIN names one")
}
