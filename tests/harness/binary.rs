//! Chooses the binary that black-box tests run.

use std::path::PathBuf;

/// `RIVERMARK_BIN`, or else the binary that cargo built with the tests.
pub fn binary() -> PathBuf {
    if let Some(given) = std::env::var_os("RIVERMARK_BIN") {
        return given.into();
    }
    let mut directory = std::env::current_exe().expect("the path of this program").with_file_name("");
    if directory.ends_with("deps") {
        directory.pop();
    }
    directory.join("rivermark")
}
