//! The crates of the workspace, each in the directory of its group: `crates/GROUP/NAME`.

use std::fs;
use std::path::Path;

use rivermark_tests::root;

/// A crate below `crates/`.
pub struct Crate {
    pub group: String,
    pub name: String,
}

impl Crate {
    /// The crate's directory, from the repository's root.
    pub fn directory(&self) -> String {
        format!("crates/{}/{}", self.group, self.name)
    }
}

pub fn crates() -> Vec<Crate> {
    let of_group = |group: String| {
        let names = names_in(&root().join("crates").join(&group));
        names.into_iter().map(move |name| Crate { group: group.clone(), name })
    };
    names_in(&root().join("crates")).into_iter().flat_map(of_group).collect()
}

pub fn crate_named(name: &str) -> Crate {
    crates()
        .into_iter()
        .find(|found| found.name == name)
        .unwrap_or_else(|| panic!("there is no crate {name}"))
}

fn names_in(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
    entries.map(|entry| entry.expect("readable").file_name().to_string_lossy().into_owned()).collect()
}
