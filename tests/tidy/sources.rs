//! The source files the rules look at.

use std::fs;
use std::path::{Path, PathBuf};

use rivermark_tests::root;

/// A text file of the repository.
pub struct Source {
    /// Path from the repository's root, with forward slashes.
    pub path: String,
    pub text: String,
}

impl Source {
    /// Whether the whole file is test code.
    pub fn is_test(&self) -> bool {
        self.path.starts_with("tests/") || self.path.contains("/tests/") || self.path.ends_with("/tests.rs")
    }

    /// The text before the file's unit tests.
    pub fn without_tests(&self) -> &str {
        self.text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default()
    }
}

/// Every Rust file below a directory of the repository, sorted.
pub fn rust_files(directory: &str) -> Vec<Source> {
    files(directory, "rs")
}

/// Every Rust file that was written by hand.
pub fn all_rust_files() -> Vec<Source> {
    ["crates", "tests", "chaos"].into_iter().flat_map(rust_files).collect()
}

/// Every file with this extension below a directory of the repository, sorted.
pub fn files(directory: &str, extension: &str) -> Vec<Source> {
    let root = root();
    let mut found = Vec::new();
    collect(&root.join(directory), extension, &mut found);
    found.sort();
    found
        .into_iter()
        .map(|path| Source {
            text: fs::read_to_string(&path).expect("a listed file is readable"),
            path: path.strip_prefix(root).expect("below the root").to_string_lossy().into_owned(),
        })
        .collect()
}

fn collect(directory: &Path, extension: &str, found: &mut Vec<PathBuf>) {
    let Ok(entries) = fs::read_dir(directory) else { return };
    for path in entries.map(|entry| entry.expect("a readable directory").path()) {
        if path.is_dir() && path.file_name().is_none_or(|name| name != "target") {
            collect(&path, extension, found);
        } else if path.extension().is_some_and(|own| own == extension) {
            found.push(path);
        }
    }
}
